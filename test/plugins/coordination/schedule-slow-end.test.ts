// The end of a run waits for its process's earlier writes, and the run is not lost meanwhile.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { ScheduledRun } from '../../../plugins/coordination/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

type WithSlow = { readonly slow: { write(options: object): Promise<unknown> } }

for (const waitMs of [3000, 12_000]) {
  test(`a run with a TTL of 1 s succeeds, although its end waits ${waitMs} ms for an operation`, async (t) => {
    const gate = Promise.withResolvers<void>()
    const slow = definePlugin({
      name: 'slow',
      version: '1.0.0',
      apiVersion: 1,
      setup: () => ({}),
      operations: (operation) => ({
        'slow.write': operation({
          summary: 'Hold a key',
          access: 'store',
          effect: 'write',
          touches: () => [{ key: 'k' }],
          run: () => gate.promise,
        }),
      }),
    })
    const plugins = { coordination: true, slow: true } as never
    const cluster = await testCluster({ nodes: 2, config: { use: [slow], plugins } })
    t.after(() => cluster.close())
    const { db } = await cluster.leader()
    const signals: AbortSignal[] = []
    const job = ({ signal }: ScheduledRun): void => {
      signals.push(signal)
      void (db as unknown as WithSlow).slow.write({ timeoutMs: 60_000 })
    }
    const options = { ttl: 1, retries: 1, onError() {} }
    await db.schedule('job', '0 3 1 1 *', job, options)
    const waiting = db.schedules.run({ name: 'job', wait: true, timeoutMs: 60_000 })
    await cluster.until(() => signals.length === 1)
    // This process would take an expired run for lost, and repeat it.
    const other = cluster.nodes.find((node) => node.db !== db)!
    await other.db.schedule('job', '0 3 1 1 *', job, options)
    await cluster.advance(waitMs)
    gate.resolve()
    assert.equal((await cluster.settle(waiting)).run?.outcome, 'ok')
    await cluster.advance(5000)
    assert.deepEqual(
      signals.map(({ aborted }) => aborted),
      [false],
    )
  })
}
