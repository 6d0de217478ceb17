// Operations of plugins that are under way over REST when their node closes in order.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'

import { definePlugin, operation } from '../../../engine/plugin.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { api } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'

test('a closing node finishes short operations, and ends waits', async (t) => {
  const clock = stopSystemClock(t)
  const gate = Promise.withResolvers<void>()
  let begun = 0
  const waits = {
    summary: 'wait',
    access: 'public',
    effect: 'read',
    run: ({ signal }: { readonly signal: AbortSignal }) => (begun++, once(signal, 'abort')),
  } as const
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      'slow.write': operation({
        summary: 'write twice',
        access: 'store',
        effect: 'write',
        touches: () => [{ key: 'count' }],
        async run({ store }) {
          await store.increment('count')
          begun++
          await gate.promise
          await store.increment('count')
          return 'done'
        },
      }),
      'slow.declared': operation({ ...waits, timeoutMs: 600_000 }),
      'slow.undeclared': operation(waits),
    },
    setup() {},
  })
  const { db, call } = await api(
    t,
    {},
    { use: [slow], plugins: { slow: true, coordination: true } as object },
  )
  const acquire = (waitMs: number) => call('POST', '/api/v1/locks/acquire', { body: { name: 'job', waitMs } })
  assert.equal((await acquire(0)).status, 200)
  const { revision } = await db.status()
  const lock = acquire(60_000)
  await until('the waiter has its place', async () => (await db.status()).revision > revision)
  const write = call('POST', '/api/v1/slow/write')
  const declared = call('GET', '/api/v1/slow/declared')
  const undeclared = call('GET', '/api/v1/slow/undeclared?timeout_ms=600000')
  await until('all run', () => begun === 3)
  const closed = db.close()
  assert.deepEqual([(await lock).status, (await declared).status], [503, 503])
  gate.resolve()
  assert.deepEqual((await write).body, { status: 'ok', data: 'done' })
  await clock.advance(2000)
  assert.equal((await undeclared).status, 503)
  await closed
})
