/** A dry run refuses what the real writes would, reveals no more than they do, and reports what it has not checked. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Trial } from '../../../core/machine/index.ts'
import { ConcordError, DryRun, type SliceChange, definePlugin } from '../../../engine/plugin.ts'
import type { Value } from '../../../runtime/index.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const putOf = (key: string, value: Value) => ({ success: [{ op: 'put', key, value } as const] })

/** Refuses the value 'bad', doubles the value 'long', and has a rule against deletions below `kept/`. */
const guard = definePlugin({
  name: 'guard',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    prefix: 'kept/',
    settings: () => null,
    apply: () => undefined,
    change: (_: unknown, { type }: SliceChange) => (type === 'delete' ? 'is kept' : undefined),
  },
  setup({ hooks }) {
    hooks.write.tap(({ writes: [write] }) => {
      if (write?.op !== 'put') return undefined
      if (write.value === 'bad') throw new ConcordError('INVALID_VALUE', 'a bad value')
      return write.value === 'long' ? { writes: [{ ...write, value: 'x'.repeat(5000) }] } : undefined
    })
  },
})

const GUARDED = { use: [guard], plugins: { query: true, ['guard' as string]: true } }

test('write hooks refuse and change the values of a dry run', async (t) => {
  const db = await memoryNode(t, { ...GUARDED, limits: { valueBytes: 4096 } })
  await assert.rejects(new DryRun(db).check(putOf('k', 'bad')), { code: 'INVALID_VALUE' })
  await assert.rejects(new DryRun(db).check(putOf('k', 'long')), { code: 'VALUE_TOO_LARGE' })
})

test('the batches of a dry run count together towards the memory quota', async (t) => {
  const db = await memoryNode(t, { limits: { memoryBytes: 1024 * 1024 } })
  const value = new Uint8Array(600_000)
  const run = new DryRun(db)
  await run.check(putOf('a', value))
  await assert.rejects(run.check(putOf('b', value)), { code: 'MEMORY_FULL' })
  await db.put('a', value)
  await assert.rejects(db.put('b', value), { code: 'MEMORY_FULL' })
})

test('a dry run counts values as compressed, unless the real write would not compress them', async (t) => {
  const db = await memoryNode(t, { limits: { memoryBytes: 1024 * 1024 }, plugins: { compression: true } })
  const batches = ['a', 'b'].map((key) => putOf(key, 'x'.repeat(600_000)))
  const dry = async (run: DryRun) => {
    for (const batch of batches) await run.check(batch)
  }
  await dry(new DryRun(db))
  await assert.rejects(dry(new DryRun(db.with({ compress: false }))), { code: 'MEMORY_FULL' })
  for (const batch of batches) await db.txn(batch)
})

test('a dry run needs the permission to read what it gets or increments', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted' } } })
  const grants = [{ permissions: ['write'], prefix: '*' }] as const
  const writer = db.with({ token: (await db.tokens.create({ name: 'writer', grants })).token })
  for (const op of ['get', 'increment'] as const) {
    const request = { success: [...putOf('a', 1).success, { op, key: 'b' }] }
    await assert.rejects(writer.txn(request), { code: 'FORBIDDEN' })
    await assert.rejects(new DryRun(writer).check(request), { code: 'FORBIDDEN' })
  }
})

test('a dry run of a Buffer adds nothing to the log', async (t) => {
  const db = await memoryNode(t)
  const { appliedIndex } = await db.status()
  await new DryRun(db).check(putOf('a', Buffer.from('x')))
  assert.equal((await db.status()).appliedIndex, appliedIndex)
})

test('a unique violation does not name a key that the token may not read', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: true, query: true } })
  const admin = db.with({ token: (await db.plugin('auth').bootstrap()).token })
  await admin.indexes.create({ name: 'mail', prefix: 'u/', path: 'mail', unique: true })
  await admin.put('u/other/secret', { mail: 'same' })
  const grants = [{ permissions: ['read', 'write'], prefix: 'u/own/' }] as const
  const narrow = db.with({ token: (await admin.tokens.create({ name: 'own', grants })).token })
  const request = putOf('u/own/a', { mail: 'same' })
  const said = async (call: Promise<unknown>) => {
    const { code, message, details } = (await rejection(call)) as ConcordError
    return JSON.stringify([code, message, details])
  }
  assert.match(await said(new DryRun(admin).check(request)), /NOT_UNIQUE.*secret/)
  assert.equal(await said(new DryRun(narrow).check(request)), await said(narrow.txn(request)))
})

test('deleteWhere reports that it has not checked the rules, also in a burst', async (t) => {
  const db = await memoryNode(t, GUARDED)
  await db.put('kept/a', 1)
  const dry = () => db.deleteWhere({ prefix: 'kept/', dryRun: true })
  const holder = new DryRun(db)
  await holder.check(putOf('kept/b', 1))
  for (const { hasSkippedRules } of await Promise.all(Array.from({ length: 40 }, dry)))
    assert.equal(hasSkippedRules, true)
  await holder.end()
  await assert.rejects(dry(), { code: 'RULE_BROKEN' })
})

test('concurrent dry runs of a restore hold one copy of the state at a time', async (t) => {
  const db = await fileNode(t, await temporary(t), { plugins: { backup: true } })
  await db.put('k', 1)
  const { name } = await db.backup.create()
  const copies = t.mock.method(Trial, 'of')
  const copiesAtEnd: number[] = []
  const dry = () => db.backup.restore({ name, dryRun: true })
  const { restore } = Object.getOwnPropertyDescriptors(Trial.prototype)
  t.mock.method(Trial.prototype, 'restore', function (this: Trial, ...given: Parameters<Trial['restore']>) {
    copiesAtEnd.push(copies.mock.callCount())
    return restore.value!.apply(this, given)
  })
  await Promise.all([dry(), dry(), dry()])
  assert.deepEqual(copiesAtEnd, [1, 2, 3])
})
