// Backups through the public API: made during writes, compared with the data, and restored.
import assert from 'node:assert/strict'
import { chmod, copyFile, mkdir, readFile, readdir, rename, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, suite, test } from 'node:test'

import { pino } from 'pino'
import { withKey } from '../../../plugins/backup/format/keyring.ts'
import { directoryPlace } from '../../../plugins/backup/targets/directory-place.ts'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { type Concord, type Config, open } from '../../../runtime/index.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { needs } from '../../support/features.ts'

/** Not passphrases, whose stretching takes time. */
const KEY = '0123456789abcdef'.repeat(4)
const OTHER_KEY = 'fedcba9876543210'.repeat(4)

async function opened(t: TestContext, dir: string, backup: object = {}, more: Config = {}): Promise<Concord> {
  const db = await open({
    storage: { dir, fsync: 'never' },
    log: { level: 'silent' },
    ...more,
    plugins: { backup, ...more.plugins },
  })
  atEnd(t, () => db.close())
  return db
}

/** A node whose clocks a test can set forward: keys expire without a wait, and none does while a machine is slow. */
async function withClock(t: TestContext, dir: string) {
  let passedMs = 0
  const { clock } = systemPorts
  const config = {
    storage: { dir, fsync: 'never' },
    log: { level: 'silent' },
    plugins: { backup: true },
  } as const
  const db = await openResolved(await resolveConfig(config, { builtins }), {
    clock: {
      ...clock,
      wallMs: () => clock.wallMs() + passedMs,
      monotonicMs: () => clock.monotonicMs() + passedMs,
    },
  })
  atEnd(t, () => db.close())
  return { db: db as Concord, pass: (ms: number) => void (passedMs += ms) }
}

async function whole(db: Concord): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {}
  for await (const { key, value } of db.entries()) found[key] = value
  return found
}

suite('a backup', () => {
  test('contains one consistent state, and restores it in the same store and in an empty one', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, join(dir, 'one'), { dir: join(dir, 'backups') })
    for (let i = 0; i < 300; i++) await db.put(`k/${i}`, { i, text: 'é'.repeat(i), at: new Date(i) })
    const before = await whole(db)
    const made = await db.backup.create()
    assert.equal(made.keys, 300)
    assert.deepEqual(await db.backup.list(), [made])
    assert.deepEqual(await db.backup.verify({ name: made.name }), {
      ...{ name: made.name, isValid: true, problem: null },
      keys: 300,
    })
    await db.put('k/1', 'changed')
    await db.delete('k/2')
    const { revision } = await db.put('new', 1)
    const { name } = made
    const plan = await db.backup.restore({ name, dryRun: true })
    assert.deepEqual(plan, {
      ...{ name, dryRun: true, restored: 300, expired: 0, revision: null },
      ...{ added: 1, changed: 1, removed: 1 },
    })
    assert.equal(await db.get('new'), 1)
    const done = await db.backup.restore({ name })
    assert.ok(done.revision! > revision)
    assert.deepEqual(await whole(db), before)
    const other = await opened(t, join(dir, 'two'), { dir: join(dir, 'backups') })
    await other.backup.restore({ name })
    assert.deepEqual(await whole(other), before)
  })

  test('is restored in part when asked to, and with tokens only on request', async (t) => {
    const dir = await temporary(t)
    const plugins = { auth: { embedded: 'trusted' } } as const
    const db = await opened(t, dir, {}, { plugins })
    await db.put('a/1', 1)
    await db.put('b/1', 1)
    const first = await db.tokens.create({ name: 'first', roles: ['admin'] })
    const { name } = await db.backup.create()
    const second = await db.tokens.create({ name: 'second' })
    await db.put('a/1', 2)
    await db.put('b/1', 2)
    await db.backup.restore({ name, prefix: 'a/' })
    assert.deepEqual(await whole(db), { 'a/1': 1, 'b/1': 2 })
    await assert.rejects(db.backup.restore({ name, prefix: 'a/', withAuth: true }), {
      ...{ code: 'INVALID_ARGUMENT', message: /withAuth: found true together with a prefix/ },
    })
    const ids = async () => (await db.tokens.list()).map(({ id }) => id).toSorted()
    await db.backup.restore({ name })
    assert.deepEqual(await ids(), [first.id, second.id].toSorted())
    const ending = [{ id: second.id, name: 'second' }]
    const plan = await db.backup.restore({ name, withAuth: true, dryRun: true })
    assert.deepEqual(plan.endedTokens, ending)
    assert.deepEqual((await db.backup.restore({ name, withAuth: true })).endedTokens, ending)
    assert.deepEqual(await ids(), [first.id])
    assert.equal(await db.with({ token: first.token }).get('b/1'), 1)
  })

  test('restored tokens must include an administrator, and a token whose secret has changed ends', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir, {}, { plugins: { auth: { embedded: 'trusted' } } })
    const short = await db.tokens.create({ name: 'short', roles: ['admin'], ttl: 1000 })
    const { name } = await db.backup.create()
    const lasting = await db.tokens.create({ name: 'lasting', roles: ['admin'] })
    const refused = { code: 'CHANGE_REFUSED', message: /no token with the permission admin/ }
    await assert.rejects(db.backup.restore({ name, withAuth: true, dryRun: true }), refused)
    await assert.rejects(db.backup.restore({ name, withAuth: true }), refused)
    assert.equal((await db.tokens.list()).length, 2)
    const later = await db.backup.create()
    await db.tokens.rotate({ id: lasting.id })
    const done = await db.backup.restore({ name: later.name, withAuth: true })
    assert.deepEqual(done.endedTokens, [{ id: lasting.id, name: 'lasting' }])
    assert.equal(await db.with({ token: short.token }).get('a'), undefined)
    assert.equal(await db.with({ token: lasting.token }).get('a'), undefined)
  })

  test('H80: one that is damaged, truncated or encrypted with another key is refused before anything changes', async (t) => {
    const dir = await temporary(t)
    const places = join(dir, 'backups')
    const db = await opened(t, join(dir, 'one'), { dir: places, key: KEY })
    for (let i = 0; i < 2000; i++) void db.put(`k/${i}`, `value ${Math.sin(i)}`)
    await db.put('last', 1)
    const { name, isEncrypted } = await db.backup.create()
    assert.ok(isEncrypted)
    await db.put('last', 2)
    const file = join(places, name)
    const bytes = await readFile(file)
    assert.equal(bytes.includes('last'), false)
    const middle = [10, 120, 300, Math.floor(bytes.length / 2), bytes.length - 60, bytes.length - 4]
    const damaged = [
      ...middle.map((at) => Buffer.from(bytes.map((byte, i) => (i === at ? byte ^ 1 : byte)))),
      ...[0, 1, 100, 5000, bytes.length - 1, bytes.length - 90].map((end) => bytes.subarray(0, end)),
      Buffer.concat([bytes, Buffer.from('x')]),
    ]
    for (const [at, content] of damaged.entries()) {
      await writeFile(file, content)
      await assert.rejects(db.backup.restore({ name }), /damaged|cut short|key/, `damage ${at}`)
      assert.equal((await db.backup.verify({ name }).catch(() => ({ isValid: false }))).isValid, false)
      const [listed] = await db.backup.list()
      if (content.length < bytes.length) assert.notEqual(listed!.problem, null, `cut at ${content.length}`)
    }
    assert.equal(await db.get('last'), 2)
    await writeFile(file, bytes)
    const other = await opened(t, join(dir, 'two'), { dir: places, key: OTHER_KEY })
    const [listed] = await other.backup.list()
    assert.match(listed!.problem!, /encrypted with the key [0-9a-f]{16}/)
    await assert.rejects(other.backup.restore({ name }), { code: 'INVALID_ARGUMENT', message: /oldKeys/ })
    const third = await opened(t, join(dir, 'three'), {
      dir: places,
      key: OTHER_KEY,
      oldKeys: [KEY],
    })
    await third.backup.restore({ name })
    assert.equal(await third.get('last'), 1)
  })

  test('is encrypted with a key from a file', async (t) => {
    const dir = await temporary(t)
    const keyFile = join(dir, 'key')
    await writeFile(keyFile, `${KEY}\n`, { mode: 0o600 })
    const places = { dir: join(dir, 'backups'), keyFile }
    const db = await opened(t, join(dir, 'one'), places)
    await db.put('a', 1)
    const { name } = await db.backup.create()
    const other = await opened(t, join(dir, 'two'), { dir: join(dir, 'backups'), key: KEY })
    await other.backup.restore({ name })
    assert.equal(await other.get('a'), 1)
    // The same key, saved by another editor.
    await writeFile(keyFile, `\ufeff${KEY}\r\n`, 'utf16le')
    const saved = await opened(t, join(dir, 'saved'), { dir: join(dir, 'backups'), keyFile })
    assert.deepEqual(
      (await saved.plugin('backup').list()).map(({ problem }) => problem),
      [null],
    )
    await writeFile(keyFile, 'short\n')
    const message = /keyFile: .* contains 5 characters, expected at least 16/
    await assert.rejects(opened(t, join(dir, 'three'), { keyFile }), { code: 'CONFIG_INVALID', message })
    await writeFile(keyFile, ' '.repeat(20))
    await assert.rejects(opened(t, join(dir, 'four'), { keyFile }), { code: 'CONFIG_INVALID' })
  })

  test('gets the same key from a key file as in every earlier version', async (t) => {
    const keyFile = join(await temporary(t), 'key')
    const text = 'sixteen or more: ü'
    const utf16 = Buffer.from(`\ufeff${text}`, 'utf16le')
    const binaries = [
      Buffer.from(text, 'latin1'),
      Buffer.from('no byte order mark', 'utf16le'),
      utf16.subarray(0, -1),
    ]
    const texts = [Buffer.from(`\ufeff${text}`), utf16, Buffer.from(utf16).swap16()]
    for (const bytes of [...texts, ...binaries]) {
      await writeFile(keyFile, bytes)
      const { key } = await withKey({ keyFile, oldKeys: [] } as never, { warn: () => undefined })
      assert.equal(key, texts.includes(bytes) ? text : bytes.toString('latin1'))
    }
  })

  test('is readable whatever whitespace surrounds the key', async (t) => {
    const dir = await temporary(t)
    const places = join(dir, 'backups')
    const files = [KEY, ` ${KEY}\r\n\r\n`, `\n ${KEY} \n`]
    const nodes = await Promise.all(
      files.map(async (text, at) => {
        await writeFile(join(dir, `${at}.key`), text, { mode: 0o600 })
        return opened(t, join(dir, `${at}`), { dir: places, keyFile: join(dir, `${at}.key`) })
      }),
    )
    for (const db of nodes) await db.backup.create()
    // Earlier versions removed one newline at the end, and nothing else.
    const earlier = await opened(t, join(dir, 'earlier'), { dir: places, key: files[1]!.slice(0, -2) })
    await earlier.backup.create()
    const problems = async (db: Concord) => (await db.backup.list()).map(({ problem }) => problem)
    assert.deepEqual(await problems(nodes[1]!), [null, null, null, null])
    assert.deepEqual((await problems(nodes[0]!)).slice(1), [null, null, null])
  })

  test(
    'warns about a key file that every user may read, not about one of a group, as Kubernetes makes it',
    needs('file modes'),
    async (t) => {
      const dir = await temporary(t)
      const keyFile = join(dir, 'key')
      await writeFile(keyFile, `${KEY}\n`)
      for (const [mode, isWarned] of [
        [0o400, false],
        [0o440, false],
        [0o600, false],
        [0o640, false],
        [0o644, true],
        [0o604, true],
      ] as const) {
        await chmod(keyFile, mode)
        const lines: string[] = []
        const logger = pino({ level: 'warn' }, { write: (line: string) => void lines.push(line) })
        const db = await opened(t, join(dir, `${mode}`), { keyFile }, { log: { logger } })
        await db.close()
        const warned = lines.filter((line) => line.includes('keyFile'))
        assert.equal(warned.length, isWarned ? 1 : 0, `${mode.toString(8)}: ${lines.join('')}`)
        if (isWarned) assert.match(warned[0]!, /has mode 6.4: every user of this machine may read the key/)
      }
    },
  )

  test('TTLs continue while it is stored, or start again on request', async (t) => {
    const { db, pass } = await withClock(t, join(await temporary(t), 'data'))
    await db.put('short', 1, { ttl: 600 })
    await db.put('long', 1, { ttl: 6000 })
    const { name } = await db.backup.create()
    pass(601_000)
    await until('the key expires', async () => (await db.get('short')) === undefined)
    const plan = await db.backup.restore({ name, dryRun: true })
    assert.equal(plan.expired, 1)
    await db.backup.restore({ name })
    assert.deepEqual(await whole(db), { long: 1 })
    assert.ok((await db.ttl('long'))! < 5400)
    await db.backup.restore({ name, keepTtl: true })
    assert.equal(await db.get('short'), 1)
  })

  test('fails where its directory cannot be created', { skip: process.platform !== 'linux' }, async (t) => {
    const db = await opened(t, await temporary(t), { dir: '/proc/concord/backups' })
    await assert.rejects(db.backup.create(), { code: 'STORAGE_FAILED', message: /mkdir '\/proc\/concord/ })
  })

  test('an unknown backup is named, and other files in the directory do no harm', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir)
    await assert.rejects(db.backup.restore({ name: 'x' }), {
      message: /expected a backup in .*: there is none/,
    })
    assert.deepEqual(await db.backup.list(), [])
    await mkdir(join(dir, 'backups'), { recursive: true })
    await writeFile(join(dir, 'backups', 'notes.txt'), 'x')
    await writeFile(join(dir, 'backups', 'other.backup'), 'x')
    const [odd] = await db.backup.list()
    assert.equal(odd!.problem, 'its first line is not the header of a backup')
    const path = {
      code: 'INVALID_ARGUMENT',
      message: /local file, upload it first: `npx --no-install concord-kv backup upload FILE`/,
    }
    for (const name of ['../log', 'copy.backup']) await assert.rejects(db.backup.restore({ name }), path)
  })

  test('a node does not start empty in a directory with a backup, and the error says how to restore it', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, join(dir, 'one'))
    await db.put('a', 1)
    const { name } = await db.backup.create()
    for (const place of ['', 'log', 'snapshots']) {
      const data = join(dir, `data${place}`)
      await mkdir(join(data, place), { recursive: true, mode: 0o700 })
      await copyFile(join(dir, 'one', 'backups', name), join(data, place, name))
      const message = new RegExp(`Move it to ${join(data, 'backups')}.*concord-kv backup restore ${name}`)
      await assert.rejects(opened(t, data), { code: 'INVALID_OPTION', message })
    }
    const data = join(dir, 'data')
    await mkdir(join(data, 'backups'))
    await rename(join(data, name), join(data, 'backups', name))
    const other = await opened(t, data)
    await other.backup.restore({ name })
    assert.equal(await other.get('a'), 1)
  })

  test('temporary files of a killed run are removed at the next start, and no others', async (t) => {
    const dir = await temporary(t)
    const spool = join(dir, 'backup')
    for (const name of ['backup-a1B2c3', 'backup-weekly']) await mkdir(join(spool, name), { recursive: true })
    const foreign = ['backup-2026.backup', join('backup-weekly', 'notes')]
    for (const name of [join('backup-a1B2c3', 'content'), ...foreign]) await writeFile(join(spool, name), 'x')
    const db = await opened(t, dir, { dir: spool })
    const { name } = await db.backup.create()
    const left = await readdir(spool, { recursive: true })
    assert.deepEqual(left.toSorted(), [...foreign, 'backup-weekly', name].toSorted())
  })

  test('the partial file of a failed run is removed after a restart, and no other', async (t) => {
    const dir = await temporary(t)
    const places = join(dir, 'backups')
    const first = await opened(t, join(dir, 'data'), { dir: places })
    const other = await opened(t, join(dir, 'other'))
    const bytes = await readFile(join(dir, 'other', 'backups', (await other.backup.create()).name))
    const upload = { name: 'copy.backup', at: 0, bytes, isLast: true }
    const { place } = first.plugin('backup')
    // Like a process that is killed while it writes.
    place.write = async (name) => {
      await writeFile(join(places, `${name}.concord.part`), 'x')
      throw new Error('killed')
    }
    await mkdir(places)
    await assert.rejects(first.backup.create(), /killed/)
    await assert.rejects(first.backup.upload(upload), /killed/)
    await first.close()
    // An upload begins with its record.
    assert.match((await readdir(places)).join(), /^concord_upload_[\w.]+\.concord\.part$/)
    const foreign = ['concord_backup_20200101T000000.000Z.backup.concord.part', 'dump.tar.001.part']
    for (const name of foreign) {
      await writeFile(join(places, name), 'x')
      await utimes(join(places, name), 0, 0)
    }
    const db = await opened(t, join(dir, 'data'), { dir: places })
    await db.ready()
    const { name } = await db.backup.create()
    assert.deepEqual((await readdir(places)).toSorted(), [...foreign, name].toSorted())
  })

  test('never replaces a file of the same name', async (t) => {
    const dir = await temporary(t)
    const { signal } = new AbortController()
    const files = { source: 'ours', 'a.backup': 'theirs', 'b.backup.concord.part': 'theirs' }
    for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text)
    for (const name of ['a.backup', 'b.backup'])
      await assert.rejects(directoryPlace(dir).write(name, join(dir, 'source'), signal), { code: 'CONFLICT' })
    const found = (await readdir(dir)).map(async (name) => [name, await readFile(join(dir, name), 'utf8')])
    assert.deepEqual(Object.fromEntries(await Promise.all(found)), files)
  })

  test('old ones are removed by the rules, but never the newest', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir, { keepCount: 2, keepDays: 0 })
    const made = [await db.backup.create(), await db.backup.create(), await db.backup.create()]
    assert.deepEqual(await db.backup.cleanup(), { removed: [made[0]!.name] })
    assert.deepEqual((await db.backup.cleanup({ keepCount: 1 })).removed, [made[1]!.name])
    assert.deepEqual(await readdir(join(dir, 'backups')), [made[2]!.name])
  })
})
