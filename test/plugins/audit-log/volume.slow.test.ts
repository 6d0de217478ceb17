// The audit log and the store on one small, real volume.

import assert from 'node:assert/strict'
import { readdirSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { suite, test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { canMount, mounted } from '../../support/mount.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { reopened } from './log.ts'

const MIB = 1024 * 1024
const rotateBytes = MIB / 4

/** Adds a quarter of a MiB to the log, and returns its trouble. */
async function grow(db: Concord): Promise<string> {
  const entry = { operation: 'filler', metadata: 'x'.repeat(16_000) }
  await Promise.all(Array.from({ length: 16 }, () => db.audit.log(entry)))
  await db.audit.query({ limit: 1 }).toArray()
  return (await db.audit.stats()).trouble ?? ''
}

const recovered = (db: Concord): Promise<unknown> =>
  until('the trouble has ended', async () => (await db.audit.stats()).trouble === null)

suite('a small volume', { skip: !canMount() && 'needs root and tmpfs' }, () => {
  for (const failClosed of [false, true]) {
    test(`the log warns, stops before the volume is full, and goes on after a prune; failClosed: ${failClosed}`, async (t) => {
      const { path } = await mounted(t, 32)
      const { db } = await reopened(t, path, { rotateBytes, failClosed })
      assert.match(await until('the log warns', () => grow(db)), /three quarters/)
      await db.put('warned', 1)
      await until('the log stops', async () => (await grow(db)).includes('kept for the store'))
      const { bavail, bsize } = statfsSync(path)
      assert.ok(bavail * bsize > 16 * MIB)
      if (failClosed) await assert.rejects(db.put('waiting', 1), { code: 'NOT_READY' })
      else await db.put('waiting', 1)
      assert.deepEqual(await db.audit.cleanup(), { removed: [] })

      await db.audit.prune({ maxBytes: MIB })
      await recovered(db)
      await db.put('later', 1)
      assert.equal((await db.audit.query({ key: 'waiting' }).toArray()).length, 1)
      assert.equal((await db.audit.verify()).result, 'intact')
    })
  }

  test('the log goes on by itself when space returns', async (t) => {
    const { path } = await mounted(t, 32)
    writeFileSync(join(path, 'other'), Buffer.alloc(20 * MIB))
    const { db } = await reopened(t, path, { failClosed: true })
    await until('the log stops', async () => (await grow(db)).includes('kept for the store'))
    writeFileSync(join(path, 'other'), '')
    await recovered(db)
    await db.put('later', 1)
  })

  test('the store goes on with less room than the Raft log that it usually keeps', async (t) => {
    const { path } = await mounted(t, 16)
    const { db } = await reopened(t, path)
    await until('the log stops', async () => (await grow(db)).includes('kept for the store'))
    const put = (): Promise<unknown> =>
      db.put('page', 'x'.repeat(MIB / 16)).catch(({ code }) => assert.equal(code, 'STORAGE_FULL'))
    for (let n = 0; n < 320; n++) await until('the store has room', put)
  })

  test('the log may fill a volume of its own, and its only file can be pruned', async (t) => {
    const { path } = await mounted(t, 4)
    const { db } = await reopened(t, await temporary(t), { dir: path })
    assert.match(await until('the log warns', () => grow(db)), /three quarters/)
    await until('the volume is full', async () => (await grow(db)).includes('ENOSPC'))
    await db.audit.prune({ maxBytes: 0 })
    await recovered(db)
    assert.equal((await db.audit.verify()).result, 'intact')
  })

  test('the command frees a full volume, with the node running and stopped', async (t) => {
    const volume = await mounted(t, 32)
    const options = { rotateBytes, failClosed: true, key: 'sixteen or more characters' }
    const configure = (given: object): void =>
      writeFileSync(
        join(volume.path, 'concord.config.json'),
        JSON.stringify({ plugins: { 'audit-log': given } }),
      )
    configure({})
    const run = commands(t, volume.path)
    const { db, log } = await reopened(t, volume.path, options)
    for (let n = 0; n < 20; n++) await grow(db)
    volume.fill()
    assert.notEqual(await grow(db), '')
    assert.match((await run(['audit', 'prune', '0', '--yes', '--dir', log])).stderr, /DIRECTORY_LOCKED/)
    const running = await run(['audit', 'prune', String(3 * MIB), '--yes'])
    assert.equal(running.code, 0, running.stderr)
    assert.equal((await db.audit.verify()).result, 'intact')
    await db.close()

    assert.match((await run(['audit', 'prune', '0', '--yes'])).stderr, /expected the key that signed/)
    configure(options)
    volume.fill()
    const stopped = await run(['audit', 'prune', '0', '--yes'])
    assert.equal(stopped.code, 0, stopped.stderr)
    const { db: again } = await reopened(t, volume.path, options)
    await again.put('later', 1)
    assert.equal((await again.audit.verify()).result, 'intact')
  })
})

test('the command leaves the directory of another program as it is', async (t) => {
  const dir = await temporary(t)
  writeFileSync(join(dir, 'audit_2020-01-01.jsonl'), '{}\n')
  const { stderr } = await commands(t, dir)(['audit', 'prune', '0', '--yes', '--dir', dir])
  assert.match(stderr, /found no entries/)
  assert.deepEqual(readdirSync(dir), ['audit_2020-01-01.jsonl'])
})
