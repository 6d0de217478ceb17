// The large writes of all clients share one limit, so that their bursts fit into a small container.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { listening } from '../../support/endpoint.ts'
import { until } from '../../support/until.ts'

test("in 256 MiB, a client's second large write waits while another client has 6 MiB running", async (t) => {
  t.mock.method(process, 'constrainedMemory', () => 256 * 2 ** 20)
  const gate = Promise.withResolvers<void>()
  const started: string[] = []
  const holder = definePlugin({
    name: 'holder',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) =>
      ctx.hooks.write.tap(async ({ writes }) => {
        for (const write of writes) if (write.op === 'put') started.push(write.key)
        await gate.promise
      }),
  })
  const config = { use: [holder], plugins: { holder: true } } as never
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
