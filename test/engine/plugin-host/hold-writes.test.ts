/** The work of `call.holdWrites` passes only the writes that are held back. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { fileNode, temporary } from '../../support/node.ts'

const drop = operation({
  summary: 'delete a key',
  input: {},
  access: 'store',
  effect: 'write',
  touches: () => [{ key: 'key' }],
  order: 'pipelined',
  run: (call) => call.holdWrites(['key'], (store) => store.delete('key')),
})
const dropper = definePlugin({
  name: 'dropper',
  version: '1.0.0',
  apiVersion: 1,
  operations: { drop },
  setup() {},
})

test('it stays behind an earlier put that waits for the log', async (t) => {
  const config = { use: [dropper], plugins: { dropper: true } as never, timeoutMs: 60_000 }
  const db = await fileNode(t, await temporary(t), config)
  const dropKey = () => (db as unknown as { drop(input: object): Promise<unknown> }).drop({})
  await dropKey()
  const value = new Uint8Array(100_000)
  const burst = Array.from({ length: 200 }, () => db.put('row', value))
  await Promise.all([...burst, db.put('key', 1), dropKey()])
  assert.equal(await db.get('key'), undefined)
})
