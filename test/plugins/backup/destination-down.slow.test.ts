// Backups in local files while the configured destination is down.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import { commands } from '../../support/cli/command.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

/** Opens a node whose destination is a file instead of a directory. */
async function withoutDestination(t: TestContext) {
  const dir = await temporary(t)
  const backup = { dir: join(dir, 'destination') }
  await writeFile(backup.dir, '')
  await writeFile(join(dir, 'concord.config.json'), JSON.stringify({ plugins: { backup } }))
  const db = await fileNode(t, dir, { plugins: { backup, prometheus: { listen: false } } })
  const command = commands(t, dir)
  const run = async (...words: string[]): Promise<string> => {
    const { code, stderr } = await command(['--data', join(dir, 'data'), 'backup', ...words])
    assert.equal(code, 0, stderr)
    return stderr
  }
  return { db, dir, run }
}

test('a backup to another path does not count for the destination', async (t) => {
  const { db, dir, run } = await withoutDestination(t)
  const report = async () => (await db.status()).reports['backup']!
  await assert.rejects(db.backup.create({ path: join(dir, 'destination', 'below') }))
  assert.ok(!('trouble' in (await report())))
  await assert.rejects(db.backup.create(), { code: 'STORAGE_FAILED' })
  await db.backup.create({ path: dir })
  await run('create', '--path', 'copies')
  const trouble = 'the last backup on this node has failed'
  assert.partialDeepStrictEqual(await report(), { made: 0, failed: 2, lastGood: null, trouble })
  assert.doesNotMatch(await db.plugin('prometheus').text(), /^concord_backup_last_success/m)
})

test('a local file is restored by its path or its name, and into a stopped node', async (t) => {
  const { db, dir, run } = await withoutDestination(t)
  await db.put('a', 1)
  const { name } = await db.backup.create({ path: dir })
  for (const file of [join(dir, name), name]) {
    await db.put('a', 2)
    assert.equal(/Using the local file/.test(await run('restore', file, '--yes')), file === name)
    assert.equal(await db.get('a'), 1)
  }
  await db.put('a', 2)
  await db.close()
  await run('restore', name, '--yes')
  assert.equal(await (await fileNode(t, dir)).get('a'), 1)
})

test('a local file is restored by its name although the destination never answers', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const place = memoryPlace()
  const db = await fileNode(t, dir, { plugins: { backup: { place: () => place } } })
  await db.put('a', 1)
  const { name } = await db.backup.create({ path: dir })
  await db.put('a', 2)
  const list = t.mock.method(place, 'list', () => new Promise(() => undefined))
  const restoring = commands(t, dir)(['--data', join(dir, 'data'), 'backup', 'restore', name, '--yes'])
  await until('the destination is asked', () => list.mock.callCount() > 0)
  await clock.advance(11_000)
  const { code, stderr } = await restoring
  assert.equal(code, 0, stderr)
  assert.match(stderr, /Using the local file/)
  assert.equal(await db.get('a'), 1)
})
