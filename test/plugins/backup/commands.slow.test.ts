// The verbs `concord backup …`: their output, the errors for files of the user, and progress.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readFile, readdir, realpath, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { suite, test, type TestContext } from 'node:test'

import { progress, withProgress } from '../../../plugins/backup/cli/progress.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { commands, launch, type Ran } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

interface Home {
  readonly db: Concord
  readonly dir: string
  readonly run: (...words: string[]) => Promise<Ran>
}

async function home(t: TestContext, plugins: object = {}): Promise<Home> {
  const dir = await temporary(t)
  const data = join(dir, 'data')
  const db = await open({
    storage: { dir: data, fsync: 'never' },
    log: { level: 'silent' },
    plugins: { backup: true, ...plugins },
  })
  atEnd(t, () => db.close())
  await writeFile(join(dir, 'concord.config.mjs'), 'export default { plugins: { backup: true } }')
  const run = commands(t, dir)
  return { db, dir, run: (...words) => run(['--data', data, 'backup', ...words]) }
}

suite('the command line of backups', () => {
  test('prints a record for each backup, and the names of deleted ones', async (t) => {
    const { db, run } = await home(t)
    const made = [await db.backup.create(), await db.backup.create(), await db.backup.create()]
    const lines = (await run('list', '-o', 'jsonl')).stdout.trim().split('\n')
    assert.deepEqual(
      lines.map((line) => JSON.parse(line)),
      made.toReversed(),
    )
    const deleted = await run('cleanup', '--keep-count', '1', '--keep-days', '0', '-o', 'table')
    assert.equal(deleted.stdout, `✓ Deleted 2 old backup(s)\n  ${made[1]!.name}\n  ${made[0]!.name}\n`)
  })

  test('a preview says that no key would change, and which schedules would be resumed or paused', async (t) => {
    const { db, run } = await home(t, { coordination: true, 'audit-log': { plainKeys: true } })
    await db.schedule('report', '0 3 1 1 *', () => undefined)
    await db.schedule('mail', '0 3 1 1 *', () => undefined)
    await db.schedules.pause({ name: 'mail' })
    const { name } = await db.backup.create()
    await db.schedules.resume({ name: 'mail' })
    await db.schedule('later', '0 3 1 1 *', () => undefined)
    for (const schedule of ['report', 'later']) await db.schedules.pause({ name: schedule })

    const { resumedSchedules, pausedSchedules } = await db.backup.restore({ name, dryRun: true })
    assert.deepEqual([resumedSchedules, pausedSchedules], [['later', 'report'], ['mail']])
    const restore = async (...flags: string[]) => (await run('restore', name, '-o', 'table', ...flags)).stdout
    assert.match(await restore('--dry-run'), /resume the paused schedule report\n.*pause the schedule mail/)
    assert.match(await restore('--dry-run', '--prefix', 'typo/'), /would change no key\.\n.*--prefix.*\n$/)
    assert.match(await restore('--yes', '--prefix', 'typo/'), /^The restore has changed no key/)
    const entries = await db.audit.query({ operation: 'backup.restore', key: 'typo/' }).toArray()
    assert.deepEqual(
      entries.map((entry) => entry.dry_run),
      [undefined, true],
    )
  })

  test('a download leaves a partial file of another program alone', async (t) => {
    const { db, dir, run } = await home(t)
    const { name } = await db.backup.create()
    await writeFile(join(dir, 'copy.backup.part'), 'of a browser')
    assert.equal((await run('download', name, 'copy.backup')).code, 0)
    assert.equal(await readFile(join(dir, 'copy.backup.part'), 'utf8'), 'of a browser')
  })

  test('refuses wrong files and names with a short error, and leaves no files', async (t) => {
    const { db, dir, run } = await home(t)
    const { name } = await db.backup.create()
    await writeFile(join(dir, 'with space.backup'), 'x')
    await mkdir(join(dir, 'folder'))
    const before = (await readdir(dir)).toSorted()
    const refused: readonly (readonly [readonly string[], RegExp])[] = [
      [['download', name, 'with space.backup'], /file: with space\.backup: it exists already/],
      [['download', name, 'folder'], /file: folder: it is a directory, expected the path of a new file/],
      [['download', name, 'none/copy.backup'], /file: none\/copy\.backup\S*: ENOENT/],
      [['download', 'none.backup', 'copy.backup'], /name: found "none\.backup", expected a backup in/],
      [['upload', 'none.backup'], /file: none\.backup: ENOENT/],
      [['upload', 'folder', 'new.backup'], /file: folder: it is not a regular file/],
      [
        ['upload', 'with space.backup'],
        /cannot have the name "with space\.backup"\. Write another name after the file/,
      ],
      [['upload', 'none'], /file: none: ENOENT/],
      [['restore', name, '--prefix', '', '--yes'], /--prefix: found ""/],
    ]
    for (const [words, message] of refused) {
      const { code, stderr } = await run(...words)
      assert.match(stderr, message)
      assert.deepEqual([code, stderr.trim().split('\n').length], [2, 1], stderr)
    }
    assert.deepEqual((await readdir(dir)).toSorted(), before)
  })

  test('creates, lists, verifies, restores and deletes files of the user, and leaves none on the node', async (t) => {
    const { db, dir, run } = await home(t)
    await db.put('k', 1)
    const older = JSON.parse((await run('create', '--path', 'my files', '--compress')).stdout)
    const made = JSON.parse((await run('create', '-p', 'my files')).stdout)
    assert.equal(made.path, join(await realpath(dir), 'my files', made.name))
    assert.deepEqual(JSON.parse((await run('list', '--path', 'my files')).stdout), [made, older])
    assert.equal(JSON.parse((await run('verify', made.path)).stdout).isValid, true)
    await db.put('k', 2)
    assert.match((await run('restore', made.path)).stderr, /^NOT_CONFIRMED/)
    assert.equal(JSON.parse((await run('restore', made.path, '--dry-run')).stdout).changed, 1)
    const restored = await run('restore', made.name, '--path', 'my files', '--force')
    assert.deepEqual([JSON.parse(restored.stdout).name, await db.get('k')], [made.name, 1])
    for (const rule of [
      ['--keep-count', '1'],
      ['--keep-days', '0'],
    ])
      assert.deepEqual(JSON.parse((await run('cleanup', '--path', 'my files', ...rule)).stdout), {
        removed: [],
      })
    const cleaned = await run('cleanup', '--path', 'my files', '--keep-count', '1', '--keep-days', '0')
    assert.deepEqual(JSON.parse(cleaned.stdout), { removed: [older.name] })
    assert.deepEqual([await db.backup.list(), await readdir(join(dir, 'data', 'backup'))], [[], []])
    await assert.rejects(db.backup.restore({ name: made.path }), { code: 'INVALID_ARGUMENT' })
  })

  test('lists, verifies and restores an encrypted backup with no node running', async (t) => {
    const dir = await temporary(t)
    const key = 'ab'.repeat(32)
    const opened = (data: string) =>
      open({ storage: { dir: join(dir, data) }, log: { level: 'silent' }, plugins: { backup: { key } } })
    const first = await opened('data')
    await first.put('k', 1)
    const { name } = await first.backup.create()
    await first.putMany([
      { key: 'k', value: 2 },
      { key: 'later', value: 2 },
    ])
    await first.close()
    const command = commands(t, dir)
    // The node of a restore serves no HTTP, even for the console: with this host it would refuse to start.
    const http = {
      CONCORD_PLUGINS_CONSOLE: 'true',
      CONCORD_PLUGINS_HTTP: 'true',
      CONCORD_HTTP_HOST: '0.0.0.0',
    }
    const env = { CONCORD_BACKUP_KEY: key, ...http }
    const run = (...words: string[]) => command(['backup', ...words], { env })
    const file = join('data', 'backups', name)
    assert.equal(JSON.parse((await run('list')).stdout)[0].keys, 1)
    const mistyped = await run('list', '--data', 'mistyped')
    assert.equal(mistyped.code, 5)
    assert.match(mistyped.stderr, /^No backups here: .*mistyped.backups does not exist/)
    assert.equal((await run('verify', name)).code, 0)
    assert.match((await command(['backup', 'verify', file])).stderr, /is encrypted with the key/)
    const withoutKey = await command(['backup', 'restore', file, '-f', '--data', 'new'])
    assert.match(withoutKey.stderr, /set CONCORD_BACKUP_KEY_FILE.*is encrypted with the key/s)
    assert.match((await command(['help', 'backup', 'restore'])).stdout, /--keep-ttl/)
    assert.equal((await command(['help', 'cluster', 'status'])).code, 2)

    await writeFile(join(dir, 'cut.backup'), (await readFile(join(dir, file))).subarray(0, -9))
    assert.equal((await run('verify', 'cut.backup')).code, 9)
    assert.match(
      (await run('restore', 'cut.backup', '-f', '--data', 'new')).stderr,
      /^Acting on .*\nCORRUPTED/,
    )
    assert.equal(JSON.parse((await run('restore', file, '--dry-run', '--data', 'new')).stdout).added, 1)
    await mkdir(join(dir, 'unreadable', 'identity.json'), { recursive: true })
    const unreadable = await run('restore', file, '--dry-run', '--data', 'unreadable')
    assert.match(unreadable.stderr, /EISDIR/, 'a store that cannot be read is not an empty one')
    await writeFile(
      join(dir, 'member.json'),
      JSON.stringify({
        cluster: { name: 'shop', secret: key, members: { a: '127.0.0.1:1' } },
        node: { id: 'a' },
      }),
    )
    const member = await run('restore', file, '-f', '--data', 'new', '--config', 'member.json')
    assert.match(member.stderr, /would contradict the others. Nothing was changed. Try: start the members/)
    assert.equal(existsSync(join(dir, 'new')), false)
    await writeFile(join(dir, 'broken.json'), '{')
    assert.equal((await run('verify', file, '--config', 'broken.json')).code, 0, 'a file needs no config')

    for (const data of ['data', 'new']) {
      const { code, stderr } = await run('restore', file, '--force', '--data', data)
      assert.equal(code, 0, stderr)
      const db = await opened(data)
      const values = await db.getMany(['k', 'later'])
      await db.close()
      assert.deepEqual(values, [1, undefined])
    }
  })

  test('reports an unknown outcome when the node is killed meanwhile', async (t) => {
    const dir = await temporary(t)
    // Its backups are never stored.
    const config = `
      import { writeFileSync } from 'node:fs'
      const none = async () => []
      const write = () => new Promise(() => writeFileSync('begun', ''))
      const place = () => ({ name: 'slow', list: none, read: none, write, remove: none })
      export default { storage: { dir: 'data', fsync: 'never' }, plugins: { backup: { place } } }`
    await writeFile(join(dir, 'concord.config.mjs'), config)
    const node = launch(t, ['start'], { cwd: dir })
    await node.ready
    const creating = commands(t, dir)(['backup', 'create'])
    await until('the command has begun', () => existsSync(join(dir, 'begun')))
    node.child.kill('SIGKILL')
    const { code, stderr } = await creating
    assert.match(stderr, /^CONNECTION_LOST: the node was lost before the result of "backup create" arrived/)
    assert.equal(code, 8)
  })

  test('shows a progress bar', async (t) => {
    assert.equal(progress({ bytes: 3_145_728.25 }), '[#####---------------]  25 %  3.00 MB')
    assert.equal(progress({ bytes: 0 }), '[--------------------]   0 %  0 B')
    assert.equal(progress({ name: 'x', bytes: 1 }), undefined, 'this is the result')
    const end = Promise.withResolvers<object>()
    const reports = withProgress(
      async () => {},
      (tell) => {
        tell(1000, 1)
        return end.promise
      },
    )
    assert.deepEqual((await reports.next()).value, { bytes: 1000.999 })
    end.resolve({ keys: 1 })
    let last: unknown
    for await (last of reports);
    assert.deepEqual(last, { keys: 1 })

    const { db } = await home(t)
    const service = db.plugin('backup')
    const { signal } = new AbortController()
    for (let i = 0; i < 50; i++) await db.put(`k/${i}`, randomBytes(50_000))
    const created: number[] = []
    const { name } = await service.create({ signal, progress: (_, share) => void created.push(share) })
    const restored: number[] = []
    await service.restore({ name }, db, { signal, progress: (_, share) => void restored.push(share) })
    for (const shares of [created, restored]) {
      assert.ok(shares.length > 3)
      assert.deepEqual(
        shares,
        shares.toSorted((a, b) => a - b),
      )
      assert.ok(shares[0]! < 0.5 && shares.at(-1)! > 0.9 && shares.at(-1)! <= 1, shares.join())
    }
  })
})
