// A client's calls that only wait for earlier calls on their key do not hold up its calls on other keys.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { RawClient, clientOf, listening } from '../../support/endpoint.ts'
import { holder } from '../../support/lock-holder.ts'
import { fileNode, temporary } from '../../support/node.ts'

/** More than a client's window holds, and more than a node runs for one client. */
const BURST = 5100

type Waiting = Store & { readonly gate: { pass(): Promise<unknown> } }

/** Its operation `gate.pass` holds the key 'k' until `opened` resolves. */
const gateOf = (opened: Promise<void>) =>
  definePlugin({
    name: 'gate',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => ({}),
    operations: (operation) => ({
      'gate.pass': operation({
        summary: 'Wait at the gate',
        access: 'store',
        effect: 'write',
        touches: () => [{ key: 'k' }],
        run: () => opened,
      }),
    }),
  })

for (const [kind, call] of Object.entries({
  operations: (db: Waiting) => db.gate.pass(),
  puts: (db: Waiting) => db.put('k', new Uint8Array(2000)),
  'conditional writes': (db: Waiting) => db.deleteIf('k', { condition: () => true }),
})) {
  test(`a put does not wait for a burst of ${kind} that wait for another key`, async (t) => {
    stopSystemClock(t)
    const dir = await temporary(t)
    const gate = Promise.withResolvers<void>()
    await fileNode(t, dir, { use: [gateOf(gate.promise)], plugins: { gate: true } as never })
    const db = (await clientOf(t, join(dir, 'data'))) as unknown as Waiting
    const calls = [db.gate.pass(), ...Array.from({ length: BURST }, () => call(db)), db.put('k', 'last')]
    await db.put('other', 1)
    assert.equal(await db.get('k'), undefined)
    gate.resolve()
    await Promise.all(calls)
    assert.equal(await db.get('k'), 'last')
  })
}

test('a node parks only as many requests as it has memory for, and gets that memory back', async (t) => {
  stopSystemClock(t)
  t.mock.method(process, 'constrainedMemory', () => 128 * 2 ** 20)
  const { node, endpoint } = await listening(t)
  const client = new RawClient(t, endpoint.path)
  await client.sendHello()
  let lastId = 0
  const send = (method: string, fields: object, value?: unknown): number => {
    client.send({ id: ++lastId, head: { method, key: 'k', ...fields }, values: [value] })
    return lastId
  }
  const answerTo = (id: number) => client.message((each) => each.id === id && each.kind === KIND.answer)
  for (const round of [1, 2]) {
    const { done, end } = await holder(node, 'k')
    send('deleteIf', { expected: 0 }, 1)
    for (let count = 0; count < 20; count++) send('put', { value: 0 }, new Uint8Array(100_000))
    const lastWrite = send('delete', {}, null)
    await answerTo(send('put', { key: 'other', value: 0 }, 1))
    // There are 8 MiB for them, and a value counts eight times. The small delete still fits.
    assert.equal(client.messages.filter(({ kind }) => kind === KIND.page).length, round * 11)
    end()
    await Promise.all([done, answerTo(lastWrite)])
  }
})
