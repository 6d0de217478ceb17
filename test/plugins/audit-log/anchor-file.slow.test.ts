// Without any option, a node keeps the head of its log in its data directory.

import assert from 'node:assert/strict'
import { copyFile, cp, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { audited, reopened } from './log.ts'
import { edit } from './written.ts'

interface Report {
  readonly file: string
  readonly anchored: number | null
  readonly isCut: boolean
}

const reportOf = async (db: Concord): Promise<Report> => (await db.status()).reports['audit-log'] as Report
const anchorIn = (dir: string): string => join(dir, 'data', 'audit.anchor')

/** Writes two entries, and closes the node. `cut` removes the second entry. */
async function closedLog(t: TestContext, options: object = {}) {
  const { db, dir, log } = await audited(t, options)
  await db.put('a', 1)
  await db.delete('a')
  await db.audit.verify()
  const { file } = await reportOf(db)
  await db.close()
  return { dir, log, cut: (logDir = log) => edit(logDir, file, (lines) => lines.slice(0, -1)) }
}

/** Starts the node again, and waits until it has compared its log with the anchor. */
async function restarted(t: TestContext, dir: string, options: object = {}) {
  const { db } = await reopened(t, dir, options)
  await until('the log is compared with its anchor', async () => {
    const { anchored, isCut } = await reportOf(db)
    return anchored !== null || isCut
  })
  return { db, finding: [(await db.audit.verify()).result, (await reportOf(db)).isCut] }
}

const INTACT = ['intact', false]
const CUT = ['altered', true]

test('an entry that is cut off a closed log is reported at each start, until that is accepted', async (t) => {
  const { dir, cut } = await closedLog(t)
  await cut()
  // A node that closes at once must not replace the anchor either.
  await (await reopened(t, dir)).db.close()
  const { db, finding } = await restarted(t, dir)
  assert.deepEqual(finding, CUT)
  await db.audit.accept()
  assert.equal((await db.audit.verify()).result, 'intact')
  await db.close()
  assert.deepEqual((await restarted(t, dir)).finding, INTACT)
})

test('the command compares the files of a stopped node with its anchor', async (t) => {
  const { dir, log, cut } = await closedLog(t)
  await writeFile(join(dir, 'concord.config.json'), '{ "plugins": { "audit-log": true } }')
  const verify = async (...flags: string[]): Promise<unknown> =>
    (await commands(t, dir)(['audit', 'verify', ...flags])).code
  assert.equal(await verify(), 0)
  await cut()
  assert.equal(await verify(), 9)
  await rm(join(dir, 'concord.config.json'))
  assert.equal(await verify('--dir', log, '--data', await temporary(t)), 9)
})

test('a deleted log is reported', async (t) => {
  const { dir, log } = await closedLog(t)
  await rm(log, { recursive: true })
  assert.deepEqual((await restarted(t, dir)).finding, CUT)
})

test('an anchor in the released format is read', async (t) => {
  const { dir } = await closedLog(t)
  await writeFile(anchorIn(dir), `{"log":"audit","seq":99,"hash":"${'0'.repeat(64)}"}\n`)
  assert.deepEqual((await restarted(t, dir)).finding, CUT)
})

test('the anchor moves with the data directory', async (t) => {
  const { dir, cut } = await closedLog(t)
  await cut()
  const elsewhere = await temporary(t)
  await rename(join(dir, 'data'), join(elsewhere, 'data'))
  assert.deepEqual((await restarted(t, elsewhere)).finding, CUT)
})

test('a log outside of the data directory is anchored too, and another directory begins another log', async (t) => {
  const options = { dir: await temporary(t) }
  const { dir, cut } = await closedLog(t, options)
  await cut(options.dir)
  const { db, finding } = await restarted(t, dir, options)
  assert.deepEqual(finding, CUT)
  await db.close()
  assert.deepEqual((await restarted(t, dir, { dir: await temporary(t) })).finding, INTACT)
})

test('a missing, damaged or older anchor is no sign of tampering', async (t) => {
  const { dir } = await closedLog(t)
  const older = join(dir, 'older.json')
  await copyFile(anchorIn(dir), older)
  for (const change of [
    () => rm(anchorIn(dir)),
    () => writeFile(anchorIn(dir), '\0\0\0'),
    () => copyFile(older, anchorIn(dir)),
  ]) {
    await change()
    const { db, finding } = await restarted(t, dir)
    assert.deepEqual(finding, INTACT)
    await db.close()
  }
})

test('removing the anchored entry by a prune is no sign of tampering', async (t) => {
  const { dir } = await closedLog(t)
  const older = await readFile(anchorIn(dir))
  const { db } = await reopened(t, dir)
  await db.audit.prune({ maxBytes: 0 })
  assert.equal((await db.audit.verify()).result, 'intact')
  await db.close()
  // After a crash, the anchor would be from before the prune.
  await writeFile(anchorIn(dir), older)
  assert.deepEqual((await restarted(t, dir)).finding, INTACT)
})

test('a node that has lost its data, or gets back an older copy of it, continues its log', async (t) => {
  const options = { dir: await temporary(t) }
  const { dir } = await closedLog(t, options)
  const [data, copy] = [join(dir, 'data'), join(dir, 'copy')]
  await rename(data, copy)
  const empty = await restarted(t, dir, options)
  assert.deepEqual(empty.finding, INTACT)
  await empty.db.close()
  await rm(data, { recursive: true })
  await cp(copy, data, { recursive: true })
  assert.deepEqual((await restarted(t, dir, options)).finding, INTACT)
})

test('saving an anchor takes no revision', async (t) => {
  const { db } = await audited(t)
  await until('the node has reported on its log', async () => {
    const { members } = (await db.status()).reports['audit-log'] as { members: object }
    return Object.keys(members).length > 0
  })
  const { revision } = await db.put('a', 1)
  await db.audit.accept()
  assert.equal((await db.put('a', 2)).revision, revision + 1)
})
