/** Watches for which some changes are no longer kept, and how they continue. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { recoverDirectory } from '../../../runtime/cli/offline/recover-directory.ts'
import { examine } from '../../../runtime/cli/offline/examine.ts'
import { type Concord, connect, open, type Store, type WatchBatch } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { displace } from './keeping.ts'
import { config } from './store.ts'

/** Keeps so little that a few large values replace everything. */
const little = { retainBytes: 65_536, retainMs: 0 }

async function nodeWithLittle(t: Parameters<typeof atEnd>[0]): Promise<Concord> {
  const db = await open(config(await temporary(t), little))
  atEnd(t, () => db.close())
  return db
}

async function pushOut(db: Store): Promise<void> {
  for (let i = 0; i < 40; i++) await db.put(`k${i % 4}`, `${i}`.padEnd(50_000, 'x'))
  await displace(db)
}

/** The copy of a consumer that follows the documentation, and nothing else. */
class Copy {
  readonly state = new Map<string, unknown>()
  readonly #present = new Set<string>()
  begun = 0

  take({ snapshot, changes }: WatchBatch): void {
    if (snapshot === 'begin') {
      this.begun++
      this.#present.clear()
    }
    for (const { type, key, value } of changes) {
      if (snapshot !== undefined) this.#present.add(key)
      if (type === 'put') this.state.set(key, value)
      else if (type !== 'touch') this.state.delete(key)
    }
    if (snapshot !== 'end') return
    for (const key of this.state.keys()) if (!this.#present.has(key)) this.state.delete(key)
  }

  async readTo(watch: AsyncIterable<WatchBatch>, key: string): Promise<void> {
    for await (const batch of watch) {
      this.take(batch)
      if (this.state.has(key) && batch.snapshot !== 'part') return
    }
  }
}

async function stateOf(db: Store): Promise<Map<string, unknown>> {
  const state = new Map<string, unknown>()
  for await (const { key, value } of db.entries()) state.set(key, value)
  return state
}

test('a watch that falls behind the kept changes continues with another snapshot', async (t) => {
  const db = await nodeWithLittle(t)
  await db.put('old', 1)
  const copy = new Copy()
  const watch = db.watch({ snapshot: true })
  while (!copy.state.has('old')) copy.take((await watch.next()).value!)
  copy.take((await watch.next()).value!)
  await db.put('first', 1)
  copy.take((await watch.next()).value!)
  await db.delete('old')
  await pushOut(db)
  await db.put('end', 1)
  await copy.readTo(watch, 'end')
  assert.equal(copy.begun, 2)
  assert.deepEqual(copy.state, await stateOf(db), 'what was deleted in the gap is gone')
})

test('following the advice in COMPACTED recovers the state', async (t) => {
  const db = await nodeWithLittle(t)
  const copy = new Copy()
  let { revision } = await db.put('old', 1)
  const watch = db.watch({ after: 0 })
  for (let i = 0; i < 2; i++) copy.take((await watch.next()).value!)
  await db.delete('old')
  await pushOut(db)
  const error = await rejection(
    (async () => {
      for await (const batch of watch) {
        copy.take(batch)
        ;({ revision } = batch)
      }
    })(),
  )
  const { code, message, details } = error as Error & {
    readonly code: string
    readonly details: { readonly after: number; readonly oldest: number }
  }
  assert.deepEqual([code, details.after], ['COMPACTED', revision])
  assert.ok(details.oldest > revision)
  const [, way] = /Watch with (snapshot: true)/.exec(message) ?? assert.fail(message)
  await db.put('end', 1)
  const [option = ''] = way!.split(':')
  await copy.readTo(db.watch({ after: details.after, [option]: true }), 'end')
  assert.deepEqual(copy.state, await stateOf(db))
})

test('an oversized batch is replaced by a snapshot', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const copy = new Copy()
  const watch = db.watch({ snapshot: true, maxBatchBytes: 10_000 })
  const plain = db.watch({ maxBatchBytes: 10_000 })
  const other = db.watch({ maxBatchBytes: 10_000, prefix: 'small' })
  copy.take((await watch.next()).value!)
  copy.take((await watch.next()).value!)
  await db.put('before', 1)
  const items = Array.from({ length: 12 }, (_, i) => ({ key: `k${i}`, value: `${i}`.padEnd(1000, 'x') }))
  await db.putMany([...items, { key: 'small', value: 1 }])
  const { revision } = await db.status()
  await db.put('end', 1)
  await copy.readTo(watch, 'end')
  assert.equal(copy.begun, 2)
  assert.deepEqual(copy.state, await stateOf(db))

  for (let i = 0; i < 2; i++) await plain.next()
  const error = (await rejection(plain.next())) as Error & { readonly details: { readonly oldest: number } }
  assert.match(
    error.message,
    /^revision \d+ changed 12\d\d\d bytes at once, more than maxBatchBytes \(10000\)/,
  )
  assert.equal(error.details.oldest, revision)
  const next = db.watch({ after: error.details.oldest })
  for (let i = 0; i < 2; i++) copy.take((await next.next()).value!)
  assert.equal(copy.state.get('end'), 1)
  await next.return?.()

  await other.next()
  assert.equal((await other.next()).value?.changes[0]?.key, 'small', 'of another prefix it is small')
  await other.return?.()
})

test('an idle snapshot releases old state and restarts', async (t) => {
  const cluster = await testCluster({
    nodes: 1,
    config: { plugins: { 'event-stream': true }, limits: { batch: 500 } },
  })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  const { db } = cluster.node('n1')
  for (let i = 0; i < 20; i++) {
    const items = Array.from({ length: 500 }, (_, at) => ({ key: `k/${i}/${at}`, value: at }))
    await cluster.settle(db.putMany(items))
  }
  const copy = new Copy()
  const watch = db.watch({ snapshot: true })
  const take = async (): Promise<WatchBatch> => {
    const { value } = await cluster.settle(watch.next())
    copy.take(value!)
    return value!
  }
  await take()
  assert.equal((await take()).snapshot, 'part')
  await cluster.settle(db.delete('k/19/499'))
  await cluster.advance(121_000)
  while ((await take()).snapshot !== 'end');
  assert.equal(copy.begun, 2)
  assert.equal(copy.state.size, 9999)
  await watch.return?.()
})

test('a position in a replaced history is COMPACTED, and never ignored', async (t) => {
  const dir = await temporary(t)
  const before = await open(config(dir))
  let revision = 0
  for (let i = 0; i < 5; i++) ({ revision } = await before.put(`a${i}`, i))
  await before.close()
  await recoverDirectory(dir, await examine(dir, async () => []))
  const db = await open(config(dir))
  atEnd(t, () => db.close())
  // Only a lost member had the last of them.
  for (const after of [1, revision, revision + 50]) {
    const error = await rejection(db.watch({ after }).next())
    assert.equal(error.code, 'COMPACTED', `after ${after}`)
    const { value } = await db.watch({ after, snapshot: true }).next()
    assert.equal(value?.snapshot, 'begin')
  }
})

test('through connect, a watch also continues with another snapshot', async (t) => {
  const dir = await temporary(t)
  const db = await open(config(dir))
  atEnd(t, () => db.close())
  const remote = await connect(dir)
  atEnd(t, () => remote.close())
  await db.put('old', 1)
  const copy = new Copy()
  const watch = remote.watch({ snapshot: true, maxBatchBytes: 10_000 })
  while (copy.begun === 0 || !copy.state.has('old')) copy.take((await watch.next()).value!)
  await db.delete('old')
  await db.putMany(Array.from({ length: 20 }, (_, i) => ({ key: `k${i}`, value: 'x'.repeat(1000) })))
  await db.put('end', 1)
  await copy.readTo(watch, 'end')
  assert.equal(copy.begun, 2)
  assert.deepEqual(copy.state, await stateOf(db))
  await db.put('later', 1)
  await copy.readTo(watch, 'later')
})
