/**
 * Expired keys are removed by commands of the leader: few, limited in size, and shared by all waiting reads.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { countKeys } from '../../../core/machine/index.ts'
import { c } from '../../support/machine.ts'
import { type Held, heldNode } from '../../support/held/node.ts'
import { outcome } from '../../support/outcome.ts'

/** A node with expired keys that no tick has removed yet. */
async function withDue(keys: readonly string[]): Promise<Held & { readonly committed: () => number[] }> {
  const node = await heldNode()
  const { clock, db, log } = node
  const puts = keys.map((key) => outcome(db.put(key, 1, { ttl: 0.01 })))
  await clock.settle()
  assert.ok(puts.every(({ value }) => value !== undefined))
  clock.nowMs += 20
  const before = log.batches.length
  const committed = (): number[] =>
    log.batches.slice(before).flatMap(({ entries }) => entries.map(({ data }) => data.length))
  return { ...node, committed }
}

test('H76: many reads of an expired key cause one command in the log', async () => {
  const { clock, log, db, committed } = await withDue(['k'])
  log.held = true
  const reads = Array.from({ length: 1000 }, () => outcome(db.get('k')))
  await clock.settle()
  const later = outcome(db.getMany(['k', 'other']))
  await clock.settle()
  assert.ok(
    [...reads, later].every((read) => !('value' in read)),
    'no read completes before the key is deleted',
  )
  log.letGo()
  await clock.settle()
  assert.ok(reads.every((read) => 'value' in read && read.value === undefined))
  assert.deepEqual(later.value, [undefined, undefined])
  assert.equal(committed().length, 1)
  assert.ok((committed()[0] as number) < 50, String(committed()))
})

test('H76: for reads of many expired keys the log holds one command at a time, with at most one batch of keys', async () => {
  const keys = Array.from({ length: 1200 }, (_, n) => `k${n}`)
  const { clock, log, db, committed } = await withDue(keys)
  log.held = true
  const first = outcome(db.get('k0'))
  await clock.settle()
  const rest = keys.slice(1).map((key) => outcome(db.get(key)))
  await clock.settle()
  log.letGo()
  await clock.settle()
  for (const read of [first, ...rest]) assert.ok('value' in read && read.value === undefined)
  // `limits.batch` is 500: the first command is filled up with other expired keys.
  assert.equal(committed().length, 3)
  assert.ok(committed().reduce((sum, bytes) => sum + bytes, 0) < 10 * keys.length)
  assert.equal(db.local.get('k1'), undefined)
})

test('a read that waits for an expiry has its own deadline and signal', async () => {
  const { clock, log, db } = await withDue(['k'])
  log.held = true
  const controller = new AbortController()
  const brief = outcome(db.get('k', { timeoutMs: 100 }))
  const aborted = outcome(db.get('k', { signal: controller.signal }))
  const patient = outcome(db.get('k'))
  await clock.settle()
  controller.abort(new Error('enough'))
  await clock.advance(200)
  assert.deepEqual([brief.error?.code, brief.error?.outcome], ['TIMEOUT', 'not-applied'])
  assert.equal(aborted.error?.name, 'AbortError')
  assert.deepEqual(patient, {})
  log.letGo()
  await clock.settle()
  assert.ok('value' in patient && patient.value === undefined)
})

test('a node that stops refuses reads that wait for an expiry', async () => {
  const { clock, log, db, raftNode } = await withDue(['k'])
  log.held = true
  const read = outcome(db.get('k'))
  await clock.settle()
  const stopped = raftNode.stop()
  log.letGo()
  await stopped
  await clock.settle()
  assert.equal(read.error?.code, 'STOPPED')
})

test('a read of a range ends when a restore replaces the keys that it has found expired', async () => {
  const node = await heldNode()
  const { clock, raftNode, db } = node
  const deadline = { deadlineMs: clock.nowMs + 5000 }
  const put = outcome(db.put('a', 1, { ttl: 0.01 }))
  const space = outcome(raftNode.propose<{ space: number }>(c.space('backup'), deadline))
  const rules = outcome(raftNode.propose(c.settings({ applyVersion: 2 }), deadline))
  await clock.settle()
  assert.ok(put.value !== undefined && rules.value !== undefined)
  clock.nowMs += 20
  const plan = { staged: '', parts: 0, prefix: '', spaces: {}, clusterTime: 0, elapsedMs: 0 }
  const restored = outcome(raftNode.propose(c.restore(space.value!.space, plan), deadline))
  const next = outcome(db.entries()[Symbol.asyncIterator]().next())
  const settled = clock.settle()
  for (let tries = 0; tries < 200 && next.value === undefined; tries++)
    await new Promise((resolve) => setImmediate(resolve))
  assert.ok(restored.value !== undefined)
  assert.deepEqual(next, { value: { done: true, value: undefined } })
  await settled
  await raftNode.stop()
})

const numbered = (prefix: string, length: number): string[] => Array.from({ length }, (_, n) => prefix + n)

test('a read of a small range neither waits for the expired keys outside it, nor lists them all', async () => {
  const { clock, log, db, raftNode } = await withDue([...numbered('a/', 2500), ...numbered('c/', 2500)])
  log.held = true
  const { deadlines } = raftNode.machine.users
  let listed = 0
  const get = (pages: Int32Array[], page: string): unknown => {
    listed++
    return Reflect.get(pages, page)
  }
  Object.assign(deadlines, { slots: new Proxy(deadlines.slots, { get }) })
  for (const range of [{ prefix: 'b/' }, { after: 'c/999' }]) {
    listed = 0
    const read = outcome(db.entries(range).toArray())
    await clock.settle()
    assert.deepEqual(read, { value: [] })
    assert.ok(listed < 2000, `${listed} keys were listed`)
  }
})

test('a read of a range has every expired key in it removed, ahead of the others', async () => {
  const inside = numbered('b/', 300)
  const { clock, db, raftNode } = await withDue([...numbered('a/', 10_000), ...inside])
  const { users } = raftNode.machine
  const counts = (): number[] => [countKeys(users, 'a/'), countKeys(users, 'b/')]
  const read = outcome(db.entries({ prefix: 'b/' }).next().then(counts))
  await clock.settle()
  assert.equal(read.value![1], 0)
  assert.ok(read.value![0]! > 0)
})

test('a read of a range also has expired keys removed behind many live ones, or written while it waits', async () => {
  const { clock, log, db, raftNode } = await heldNode()
  const put = (key: string, ttl?: number): unknown => outcome(db.put(key, 1, { ttl }))
  for (const key of numbered('a/', 10_000)) put(key, 0.01)
  for (const key of numbered('b/live/', 300)) put(key)
  for (const key of ['b/early', 'b/old']) put(key, 0.015)
  await clock.settle()
  log.held = true
  put('b/delayed', 0.015)
  // Without these, the leader would soon remove the keys above by itself, because they would be the last that were written.
  for (const key of numbered('c/', 10_000)) put(key, 0.01)
  await clock.settle()
  clock.nowMs += 20
  const { users } = raftNode.machine
  const counts = (): unknown[] => [countKeys(users, 'a/') > 0, countKeys(users, 'b/')]
  const read = outcome(db.entries({ prefix: 'b/' }).next().then(counts))
  await clock.settle()
  log.letGo()
  await clock.settle()
  assert.deepEqual(read, { value: [true, 300] })
})

test('commits that are slow because of the expired keys themselves do not get ever more keys', async (t) => {
  const { clock, log, db, raftNode } = await withDue(numbered('k', 10_000))
  const append = log.append.bind(log)
  let mostCommands = 0
  // As on a narrow link, each command adds the same time.
  t.mock.method(log, 'append', (batch: Parameters<typeof append>[0]) => {
    mostCommands = Math.max(mostCommands, batch.entries.length)
    clock.nowMs += 40 * batch.entries.length
    return append(batch)
  })
  outcome(db.get('k0'))
  await clock.advance(2000)
  assert.equal(raftNode.machine.users.count, 0)
  assert.equal(mostCommands, 2)
})
