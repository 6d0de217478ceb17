/** A watch that is resumed from any batch of a snapshot misses no key. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

for (const isCompacted of [false, true]) {
  test(`a copy that was stopped inside its snapshot is complete after resuming${isCompacted ? ', without history' : ''}`, async (t) => {
    const db = await memoryNode(t, { plugins: { 'event-stream': true } })
    await db.putMany(Array.from({ length: 500 }, (_, at) => ({ key: `k${at}`, value: 'x'.repeat(4000) })))
    if (isCompacted) await db.compactHistory()
    const copy = new Set<string>()
    let after: number | undefined
    const followUntil = async (isDone: () => boolean): Promise<void> => {
      for await (const { revision, snapshot, changes } of db.watch({ snapshot: true, after })) {
        if (snapshot === 'begin') copy.clear()
        for (const { key } of changes) copy.add(key)
        after = revision
        if (isDone()) return
      }
    }
    await followUntil(() => copy.size > 0)
    assert.ok(copy.size < 500)
    const { revision } = await db.put('last', 1)
    await followUntil(() => after === revision)
    assert.equal(copy.size, 501)
  })
}

test('a watch that is resumed from inside a snapshot gets a whole snapshot, without deleted keys', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  await db.putMany(['deleted', 'kept'].map((key) => ({ key, value: 1 })))
  await db.delete('deleted')
  const options = { snapshot: true, types: ['put'] } as const
  const interrupted = db.watch(options)
  const { revision: after } = (await interrupted.next()).value!
  const keys: string[] = []
  for await (const { snapshot, changes } of db.watch({ ...options, after })) {
    assert.notEqual(snapshot, undefined)
    keys.push(...changes.map(({ key }) => key))
    if (snapshot === 'end') break
  }
  assert.deepEqual(keys, ['kept'])
})

test('the end of the snapshot of a new store is a position from which a watch continues', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const first = db.watch({ snapshot: true, after: 0, marks: true })
  const { revision: after, mark: afterMark, snapshot } = (await first.next()).value!
  assert.equal(snapshot, undefined)
  await db.put('a', 1)
  const resumed = db.watch({ snapshot: true, after, afterMark })
  assert.equal((await resumed.next()).value!.snapshot, undefined)
})

test('the id of events is reset when a snapshot replaces the keys of a page that had a position', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true, http: { port: 0 } } })
  const { revision } = await db.put('a', 1)
  await db.put('b', 2)
  await db.compactHistory()
  const response = await fetch(`${db.plugin('http').url}/api/v1/watch?snapshot=true`, {
    headers: { accept: 'text/event-stream', 'last-event-id': String(revision) },
  })
  let text = ''
  for await (const piece of response.body!.pipeThrough(new TextDecoderStream())) {
    text += piece
    if (text.includes('"end"')) break
  }
  assert.match(text, /\nid: 0\ndata: \{"revision":0,.*"begin"/)
})
