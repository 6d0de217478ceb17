// The large writes of all clients share one limit, so that their bursts fit into a small container.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { connect } from '../../../runtime/index.ts'
import { listening } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** Overtakes other calls, as the renewal of a lock does. */
const renew = operation({
  summary: 'renew nothing',
  input: {},
  access: 'store',
  effect: 'write',
  passes: 'all',
  run: () => 'renewed',
})

type Renewing = { renew(input: object): Promise<string> }

/** The config of a node in 256 MiB whose puts wait for `gate`. */
function holdingWrites(t: TestContext) {
  t.mock.method(process, 'constrainedMemory', () => 256 * 2 ** 20)
  const gate = Promise.withResolvers<void>()
  const started: string[] = []
  const holder = definePlugin({
    name: 'holder',
    version: '1.0.0',
    apiVersion: 1,
    operations: { renew },
    setup: (ctx) =>
      ctx.hooks.write.tap(async ({ writes }) => {
        for (const write of writes) if (write.op === 'put') started.push(write.key)
        await gate.promise
      }),
  })
  const config = { use: [holder], plugins: { holder: true }, timeoutMs: 60_000 } as never
  return { config, gate, started }
}

test("in 256 MiB, a client's second large write waits while another client has 6 MiB running", async (t) => {
  const { config, gate, started } = holdingWrites(t)
  const node = await listening(t, { config, frameBytes: 64 * 2 ** 20 })
  const [busy, other] = [await node.client(), await node.client()]
  const call = { timeoutMs: 60_000 }
  const puts = Array.from({ length: 7 }, (_, at) => busy.put(`busy/${at}`, new Uint8Array(900_000), call))
  await until('the busy client has reached the limit', () => started.length === 7)
  puts.push(...['first', 'second'].map((key) => other.put(key, new Uint8Array(100_000), call)))
  await until('the first write has started', () => started.includes('first'))
  // A later read waits behind the second write.
  await assert.rejects(other.get('other', { timeoutMs: 200 }), { code: 'TIMEOUT' })
  assert.equal(started.includes('second'), false)
  gate.resolve()
  await Promise.all(puts)
})

test('in 256 MiB, the bursts of four clients do not keep the node from reading their renewals', async (t) => {
  const { config, gate, started } = holdingWrites(t)
  const dir = await temporary(t)
  await fileNode(t, dir, config)
  const clients = await Promise.all([1, 2, 3, 4].map(() => connect(join(dir, 'data'))))
  for (const db of clients) atEnd(t, () => db.close())
  const value = new Uint8Array(900_000)
  const puts = clients.flatMap((db, at) => Array.from({ length: 8 }, (_, n) => db.put(`${at}/${n}`, value)))
  try {
    await until('the clients have reached the limit', () => started.length >= 7)
    for (const db of clients) assert.equal(await (db as unknown as Renewing).renew({}), 'renewed')
  } finally {
    gate.resolve()
  }
  await Promise.all(puts)
})
