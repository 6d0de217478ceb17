// The store also has the head of the chain, which reveals changes that the files alone do not show.

import assert from 'node:assert/strict'
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Context } from '../../../engine/plugin.ts'
import { Anchors } from '../../../plugins/audit-log/chain/anchors.ts'
import type { Concord } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { reopened } from './log.ts'
import { edit } from './written.ts'

interface Report {
  readonly file: string
  readonly head: { readonly seq: number }
  readonly anchored: number | null
  readonly isCut: boolean
}

const reportOf = async (db: Concord): Promise<Report> => (await db.status()).reports['audit-log'] as Report

test('truncation is reported at each start until accepted', async (t) => {
  const dir = await temporary(t)
  const options = { anchorMs: 10, plainKeys: true }
  const { db, log } = await reopened(t, dir, options)
  for (const key of ['a', 'b', 'c']) await db.put(key, 1)
  const { head } = await db.audit.verify()
  await until('the head is anchored', async () => (await reportOf(db)).anchored === head.seq)
  const { file } = await reportOf(db)
  await db.close()

  const again = await reopened(t, dir, options)
  await until('a later entry is anchored', async () => ((await reportOf(again.db)).anchored ?? 0) > head.seq)
  assert.equal((await reportOf(again.db)).isCut, false)
  assert.equal((await again.db.audit.verify()).result, 'intact')
  await again.db.close()

  // The remaining lines are a valid chain, and the node continues it.
  await edit(log, file, (lines) => lines.slice(0, 2))
  const cut = await reopened(t, dir, options)
  await until('the cut is reported', async () => (await reportOf(cut.db)).isCut)
  for (const key of ['d', 'e', 'f', 'g']) await cut.db.put(key, 1)
  assert.equal((await cut.db.audit.verify()).result, 'altered')
  assert.equal((await reportOf(cut.db)).anchored, null)
  await cut.db.audit.accept()
  assert.deepEqual([(await reportOf(cut.db)).isCut, (await cut.db.audit.verify()).result], [false, 'intact'])
})

test('a running node detects that its newest file, or the whole log, was removed', async (t) => {
  const { db, log } = await reopened(t, await temporary(t))
  await db.put('a', 1)
  await db.audit.rotate()
  const { head } = await db.audit.verify()
  for (const names of [[(await reportOf(db)).file], await readdir(log)]) {
    for (const name of names) await rm(join(log, name), { force: true })
    const { result, problems } = await db.audit.verify()
    assert.equal(result, 'altered')
    assert.equal(problems.at(-1)!.to, head.seq)
  }
})

test('a restore does not change the anchor, and the log is still intact', async (t) => {
  const dir = await temporary(t)
  const options = { anchorMs: 10, plainKeys: true, key: 'a key of the tests' }
  const config = { plugins: { backup: true } }
  const { db } = await reopened(t, dir, options, config)
  await db.put('a', 1)
  const { head: before } = await db.audit.verify()
  await until('the head is anchored', async () => (await reportOf(db)).anchored === before.seq)
  const { name } = await db.backup.create()
  await db.put('a', 2)
  const { head } = await db.audit.verify()
  await until('the head is anchored', async () => (await reportOf(db)).anchored === head.seq)
  await db.backup.restore({ name })
  assert.equal(await db.get('a'), 1)
  assert.equal((await db.audit.verify()).result, 'intact')
  await db.close()
  const again = await reopened(t, dir, options, config)
  await until('a later entry is anchored', async () => ((await reportOf(again.db)).anchored ?? 0) > head.seq)
  assert.equal((await reportOf(again.db)).isCut, false)
  assert.equal((await again.db.audit.verify()).result, 'intact')
})

test('truncation of the open log blocks the next anchor', async (t) => {
  const { db, log } = await reopened(t, await temporary(t), { anchorMs: 10, plainKeys: true })
  await db.put('a', 1)
  const { head } = await db.audit.verify()
  await until('the head is anchored', async () => (await reportOf(db)).anchored === head.seq)
  const { file, isCut } = await reportOf(db)
  assert.equal(isCut, false)
  await edit(log, file, (lines) => lines.slice(0, -1))
  await until('the cut is reported', async () => (await reportOf(db)).isCut)
  assert.equal((await db.audit.verify()).result, 'altered')
})

test('closing cancels the retry of an anchor read', async () => {
  const ctx = {
    signal: AbortSignal.abort(),
    clock: { after: () => assert.fail('a timer that nothing ends') },
  }
  const stopped = (): Promise<never> => Promise.reject(new Error('stopped'))
  const log = { dir: '', end: stopped, sync: stopped }
  await new Anchors(ctx as unknown as Context, log, { read: stopped, write: stopped }, 10).begin()
})
