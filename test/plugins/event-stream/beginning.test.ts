/** At which revision a watch begins, and what it collects before it is read. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const plugins = { 'event-stream': true } as const

test('a watch includes changes between its call and the loop', async (t) => {
  const db = await memoryNode(t, { plugins })
  const { revision } = await db.put('before', 1)
  const watch = db.watch()
  await db.put('between', 1)
  const { value: first } = await watch.next()
  assert.deepEqual([first?.revision, first?.changes], [revision, []])
  const { value: second } = await watch.next()
  assert.deepEqual(
    second?.changes.map(({ key }) => key),
    ['between'],
  )
  await watch.return?.()
})

test("a subscription's revision does not advance within a snapshot", async (t) => {
  const db = await memoryNode(t, { plugins })
  const { revision } = await db.put('a', 1)
  const seen: unknown[] = []
  const subscription = db.plugin('event-stream').subscribe(
    ({ snapshot }) => {
      seen.push([snapshot, subscription.revision])
      if (snapshot === 'end') subscription.unsubscribe()
    },
    { snapshot: true },
  )
  await subscription.ended
  assert.deepEqual(seen, [
    ['begin', undefined],
    ['part', 0],
    ['end', 0],
  ])
  assert.equal(subscription.revision, revision)
})

test('a position is valid for every selection', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.put('a/1', 1)
  const first = db.watch({ after: 0, prefix: 'a/' })
  await first.next()
  const { value } = await first.next()
  await first.return?.()
  await db.put('b/1', 1)
  const second = db.watch({ after: value!.revision, prefix: 'b/', types: ['put'] })
  await second.next()
  assert.equal((await second.next()).value?.changes[0]?.key, 'b/1')
  await second.return?.()
})

test('a future revision is refused, also with partial read access', async (t) => {
  const db = await memoryNode(t, { plugins: { ...plugins, auth: true } })
  const auth = db.plugin('auth')
  await auth.bootstrap()
  const grants = ['a/', 'b/'].map((prefix) => ({ prefix, permissions: ['read'] as const }))
  const { token } = await auth.createToken({ name: 'r', grants })
  const selections = [
    { name: 'a', prefix: 'a/' },
    { name: 'b', prefix: 'b/' },
  ]
  const error = await rejection(db.watch({ token, selections, after: 1000 }).next())
  assert.equal(error.code, 'REVISION_UNKNOWN')
  assert.match(error.message, /found 1000, expected at most the newest revision, \d+: .*snapshot: true/)
})

test('a node that is only behind is not mistaken for another store', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: { plugins } })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  const leader = await cluster.leader()
  const behind = cluster.nodes.find(({ name }) => name !== leader.name)!
  cluster.partition([behind.name])
  const { revision } = await cluster.settle(leader.db.put('a', 1))
  assert.ok((await behind.db.status()).revision < revision)
  const watch = behind.db.watch({ after: revision })
  const first = watch.next()
  await cluster.advance(100)
  cluster.heal()
  assert.equal((await cluster.settle(first)).value?.revision, revision)
  await watch.return?.()
})

test('options out of range are refused, and the error names them', async () => {
  for (const [options, text] of [
    [{ retainBytes: 1000 }, /plugins\.event-stream\.retainBytes: expected at least 65536 bytes, found 1000/],
    [{ retainMs: -1 }, /plugins\.event-stream\.retainMs: expected at least 0 milliseconds, found -1/],
    [{ watchesPerCaller: 0 }, /plugins\.event-stream\.watchesPerCaller: expected at least 1, found 0/],
  ] as const) {
    const error = await rejection(open({ storage: 'memory', plugins: { 'event-stream': options } }))
    assert.match(error.message, text)
  }
})
