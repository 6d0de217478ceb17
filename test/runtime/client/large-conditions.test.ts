// The entries that a node sends to a client for its conditions stay within the budget for reads.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type Plugin, definePlugin } from '../../../engine/plugin.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { RawClient, clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const KEYS = Array.from({ length: 40 }, (_, at) => `large/${at}`)
const LARGE = 'x'.repeat(500_000)
const limits = { readBytes: 2 ** 20 }

test('a client that does not read gets no more entries than the budget holds', async (t) => {
  let failed = 0
  const counter: Plugin = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ telemetry }) =>
      void telemetry.on('call.finished', ({ operation }) => void (operation === 'deleteIf' && failed++)),
  })
  const node = await fileNode(t, await temporary(t), {
    limits,
    use: [counter],
    plugins: { [counter.name]: true },
  })
  for (const key of KEYS) await node.put(key, LARGE)
  const client = new RawClient(t, (node as OpenNode)[CONTROL].socketPath!)
  await client.sendHello()
  client.socket.pause()
  client.send(
    ...KEYS.map((key, at) => ({ id: at + 1, head: { method: 'deleteIf', key, asks: true, timeoutMs: 300 } })),
  )
  await until('all calls have failed', () => failed === KEYS.length)
  client.socket.resume()
  const count = (wanted: number): number => client.messages.filter(({ kind }) => kind === wanted).length
  await until('the client has read their failures', () => count(KIND.failure) === KEYS.length)
  assert.ok(count(KIND.page) <= 6, `${count(KIND.page)} entries were sent`)
})

test('conditions on more than the budget all get their entries, also again after a conflict', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { limits })
  for (const key of KEYS) await node.put(key, LARGE)
  const db = await clientOf(t, join(dir, 'data'))
  const conflicts: Promise<unknown>[] = []
  const condition = (key: string) => (value: unknown) => {
    if (value === LARGE) conflicts.push(node.put(key, `${LARGE}!`))
    return true
  }
  const deleting = KEYS.map((key) => db.deleteIf(key, { condition: condition(key), timeoutMs: 60_000 }))
  for (const { ok } of await Promise.all(deleting)) assert.equal(ok, true)
  await Promise.all(conflicts)
})
