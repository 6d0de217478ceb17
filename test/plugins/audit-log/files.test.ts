// The files: their names, their rotation and removal, and what happens on a full disk.

import assert from 'node:assert/strict'
import fs, { existsSync, writeSync } from 'node:fs'
import {
  appendFile,
  type FileHandle,
  open,
  readFile,
  readdir,
  rename,
  rm,
  stat,
  writeFile,
} from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { CSV_HEADER, csvOf } from '../../../plugins/audit-log/reader/csv.ts'
import { tail } from '../../../plugins/audit-log/reader/follow.ts'
import type { AuditEntry } from '../../../plugins/audit-log/methods.ts'
import { Pseudonyms, openPseudonyms } from '../../../plugins/audit-log/pseudonyms.ts'
import { newestFirst, oldestFirst } from '../../../plugins/audit-log/reader/read-log.ts'
import { verify } from '../../../plugins/audit-log/chain/verify.ts'
import { WriterHandler } from '../../../plugins/audit-log/writer/writer-handler.ts'
import type { WriterStart } from '../../../plugins/audit-log/writer/writer-messages.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { all, inWords } from './log.ts'
import { DAY_MS, NOON, batchOf, puts, writerFor } from './written.ts'
import { needs } from '../../support/features.ts'

async function* nothing(): AsyncGenerator<never> {}

const logsIn = async (dir: string): Promise<string[]> =>
  (await readdir(dir)).filter((name) => name.endsWith('.jsonl')).sort()

describe('the files of the log', () => {
  test('are not read through if they are long after the period of a search', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    writer.append(puts(['wanted']))
    const keys = Array.from({ length: 20_000 }, (_, at) => `later/${at}`)
    writer.append(puts(keys, NOON + 5 * DAY_MS))
    writer.close()
    const handle = await open(join(dir, (await logsIn(dir))[0]!))
    await handle.close()
    const read = t.mock.method(Object.getPrototypeOf(handle) as FileHandle, 'read')
    const found = await all(newestFirst(dir, { to: new Date(NOON + 1000), operation: 'put' }, 10))
    assert.deepEqual(inWords(found, 'key'), ['wanted'])
    assert.ok(read.mock.callCount() <= 4, `${read.mock.callCount()} reads`)
  })

  test('are named by UTC date and never renamed', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    const midnight = NOON + DAY_MS / 2
    writer.append([...puts(['a', 'b'], midnight - 1), ...puts(['c'], midnight)])
    const { ino } = await stat(join(dir, 'audit_2026-01-31.jsonl'))
    // A clock that was set back does not lead to an older file.
    writer.append(puts(['d'], NOON))
    assert.deepEqual(await logsIn(dir), ['audit_2026-01-31.jsonl', 'audit_2026-02-01.jsonl'])
    writer.rotate(NOON)
    writer.append(puts(['e'], NOON))
    writer.close()
    assert.deepEqual(await logsIn(dir), [
      'audit_2026-01-31.jsonl',
      'audit_2026-02-01.jsonl',
      'audit_2026-02-01_2.jsonl',
    ])
    assert.equal((await stat(join(dir, 'audit_2026-01-31.jsonl'))).ino, ino)
    assert.deepEqual(
      (await all(newestFirst(dir, { operation: 'put' }, 9))).map(({ key }) => key),
      ['e', 'd', 'c', 'b', 'a'],
    )
    assert.equal((await verify(dir, [])).result, 'intact')
  })

  test('are rotated by size, also more than nine times a day', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir, { rotateBytes: 4096 })
    const keys = Array.from({ length: 200 }, (_, at) => `key ${at}`)
    writer.append(puts(keys))
    writer.close()
    const names = await logsIn(dir)
    assert.ok(names.length > 10)
    for (const name of names) assert.ok((await stat(join(dir, name))).size < 4096 + 1024)
    const found = await all(newestFirst(dir, { operation: 'put' }, 1000))
    assert.deepEqual(
      found.map(({ key }) => key),
      keys.toReversed(),
    )
    assert.equal((await verify(dir, [])).result, 'intact')
  })

  test('are accessible only to their owner', needs('file modes'), async (t) => {
    const dir = join(await temporary(t), 'log')
    const writer = writerFor(dir, { plainKeys: false })
    writer.append(puts(['a']))
    writer.close()
    assert.equal((await stat(dir)).mode & 0o777, 0o700)
    for (const name of await readdir(dir))
      assert.equal((await stat(join(dir, name))).mode & 0o777, 0o600, name)
  })

  test('give each entry a UUID of its own', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    const keys = Array.from({ length: 300 }, (_, at) => `key ${at}`)
    for (let batch = 0; batch < 3; batch++) writer.append(puts(keys))
    writer.close()
    const ids = (await all(newestFirst(dir, { operation: 'put' }, 1000))).map(({ event_id: id }) => id)
    assert.equal(new Set(ids).size, 900)
    for (const id of ids) assert.match(id, /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/)
  })

  test('are read in pieces, from both ends, whatever the length of a line', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    const keys = Array.from({ length: 300 }, (_, at) => (at % 50 === 7 ? 'ü'.repeat(200_000) : `key ${at}`))
    writer.append(puts(keys))
    writer.close()
    await appendFile(join(dir, 'audit_2026-01-31.jsonl'), '{"v":1,"seq":302,')
    const back = await all(newestFirst(dir, { operation: 'put' }, 1000))
    assert.deepEqual(
      back.map(({ key }) => key),
      keys.toReversed(),
    )
    const forth = (await all(oldestFirst(dir, { operation: 'put' }))).flat()
    assert.deepEqual(
      forth.map(({ entry }) => entry.key),
      keys,
    )
    const text = await readFile(join(dir, 'audit_2026-01-31.jsonl'), 'utf8')
    assert.ok(forth.every(({ line }) => text.includes(line)))
  })

  test('get a batch atomically, and later if the disk is full', async (t) => {
    const dir = await temporary(t)
    let left = Infinity
    const write = ((fd: number, bytes: Buffer, at: number, length: number): number => {
      if (left <= 0) throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' })
      const count = Math.min(length, left)
      left -= count
      return writeSync(fd, bytes, at, count)
    }) as typeof writeSync
    const writer = writerFor(dir, {}, write)
    writer.append(puts(['a']))
    left = 100
    assert.throws(() => writer.append(puts(['b', 'c'])), /no space/)
    assert.throws(() => writer.append(puts(['d'])), /no space/)
    assert.equal((await verify(dir, [])).result, 'intact')
    left = Infinity
    writer.append(puts(['e']))
    assert.deepEqual(
      (await all(newestFirst(dir, { operation: 'put' }, 9))).map(({ key }) => key),
      ['e', 'd', 'c', 'b', 'a'],
    )
    writer.close()
  })

  test('keep no torn batch, even if truncation fails at first', async (t) => {
    const dir = await temporary(t)
    let isBroken = false
    const write = ((fd: number, bytes: Buffer, at: number, length: number): number => {
      if (!isBroken) return writeSync(fd, bytes, at, length)
      if (at > 0) throw new Error('i/o error')
      return writeSync(fd, bytes, at, 100)
    }) as typeof writeSync
    const { ftruncateSync } = fs
    const truncate = t.mock.method(fs, 'ftruncateSync', (fd: number, length: number) => {
      if (isBroken) throw new Error('i/o error')
      ftruncateSync(fd, length)
    })
    syncBuiltinESMExports()
    t.after(() => {
      truncate.mock.restore()
      syncBuiltinESMExports()
    })
    const writer = writerFor(dir, {}, write)
    writer.append(puts(['a']))
    isBroken = true
    for (const key of ['b', 'c']) assert.throws(() => writer.append(puts([key])), /i\/o error/)
    isBroken = false
    writer.append(puts(['d']))
    writer.close()
    assert.deepEqual(await logsIn(dir), ['audit_2026-01-31.jsonl'])
    const { result, entries } = await verify(dir, [])
    assert.deepEqual([result, entries], ['intact', 5])
  })

  test('are abandoned with advice when another process writes to them', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    writer.append(puts(['a']))
    const other = writerFor(dir, { node: 'n2' })
    other.append(puts(['b']))
    assert.throws(
      () => writer.append(puts(['c'])),
      /audit_2026-01-31.jsonl was changed, moved or removed by another process; if/,
    )
    writer.append(puts(['d']))
    assert.deepEqual(await logsIn(dir), ['audit_2026-01-31.jsonl', 'audit_2026-01-31_2.jsonl'])
    const found = (await all(oldestFirst(dir, { operation: 'put' }))).flat()
    assert.deepEqual(
      found.map(({ entry }) => `${entry.key} ${entry.node}`),
      ['a n1', 'b n2', 'c n1', 'd n1'],
    )
    writer.close()
    other.close()
  })

  test(
    'are followed into the next one, also when one is missing',
    needs('deletion of open files'),
    async (t) => {
      const dir = await temporary(t)
      const writer = writerFor(dir)
      for (const key of ['a', 'b', 'c']) {
        writer.append(puts([key]))
        writer.rotate(NOON)
      }
      const ended = new AbortController()
      const heard = new Set<string>()
      const following = (async () => {
        const call = { options: { follow: true }, signal: ended.signal }
        for await (const { key } of tail(dir, { operation: 'put' }, nothing(), call)) heard.add(key!)
      })()
      await until('the writer takes entries again', () => {
        writer.append(puts(['d']))
        return heard.has('d')
      })
      await rm(join(dir, 'audit_2026-01-31_4.jsonl'))
      assert.throws(() => writer.append(puts(['e'])), /was changed, moved or removed/)
      writer.append()
      await until('the last entry is reported', () => heard.has('e'))
      ended.abort()
      await following
      assert.deepEqual([...heard], ['d', 'e'], 'and not what is in the oldest')
      writer.close()
    },
  )

  test('are followed without a gap after the newest entries', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir)
    writer.append(puts(['a']))
    const newest = async function* () {
      const [found] = await all(newestFirst(dir, {}, 1))
      writer.append(puts(['b'])) // while the newest ones are being printed
      yield found!
    }
    const ended = new AbortController()
    const heard: unknown[] = []
    for await (const { key } of tail(dir, {}, newest(), {
      options: { follow: true },
      signal: ended.signal,
    })) {
      heard.push(key)
      if (key === 'b') ended.abort()
    }
    assert.deepEqual(heard, ['a', 'b'])
    writer.close()
  })

  test('keep a valid key of the pseudonyms, and replace an incomplete one', async (t) => {
    const dir = await temporary(t)
    const path = join(dir, 'pseudonyms.key')
    const key = 'ab'.repeat(32)
    await writeFile(path, `${key}\r\n`)
    assert.equal(openPseudonyms(dir).of('a'), new Pseudonyms(key).of('a'))
    await writeFile(path, `key=${key}\n`)
    assert.throws(() => openPseudonyms(dir), /pseudonyms.key: found no key, expected 64 hexadecimal digits/)
    await writeFile(path, key.slice(0, 9))
    openPseudonyms(dir)
    assert.match(await readFile(path, 'utf8'), /^[0-9a-f]{64}\n$/)
  })

  test('have the same pseudonym for a key, however many other keys are in use', () => {
    const pseudonyms = new Pseudonyms('ab'.repeat(32))
    const keys = Array.from({ length: 40_000 }, (_, at) => `key ${at}`)
    const first = keys.map((key) => pseudonyms.of(key))
    assert.equal(new Set(first).size, keys.length)
    for (const [at, key] of keys.entries()) assert.equal(pseudonyms.of(key), first[at])
  })

  test('are replaced by new ones after a move or removal', needs('deletion of open files'), async (t) => {
    const dir = join(await temporary(t), 'log')
    const writer = writerFor(dir, { plainKeys: false })
    writer.append(puts(['a']))
    await rename(join(dir, 'audit_2026-01-31.jsonl'), join(dir, 'old'))
    assert.throws(() => writer.append(puts(['b'])), /was changed, moved or removed/)
    writer.append()
    assert.deepEqual(await logsIn(dir), ['audit_2026-01-31_2.jsonl'])
    await rm(dir, { recursive: true })
    assert.throws(() => writer.append(puts(['c'])), /was changed, moved or removed/)
    writer.append(puts(['d']))
    writer.close()
    // The key of the pseudonyms is a new one, next to them.
    assert.equal((await all(newestFirst(dir, { key: 'c' }, 9))).length, 1)
    const { result, problems, head } = await verify(dir, [])
    assert.deepEqual([result, head.seq], ['altered', 5])
    assert.deepEqual(
      problems.map(({ kind, seq, to }) => [kind, seq, to]),
      [['missing', 1, 3]],
    )
  })

  test(
    'leave neither empty files nor descriptors behind while the directory cannot be synced',
    needs('fsync of directories'),
    async (t) => {
      const dir = await temporary(t)
      const writer = writerFor(dir)
      let isBroken = true
      const { fsyncSync } = fs
      const mocked = [
        t.mock.method(fs, 'openSync'),
        t.mock.method(fs, 'closeSync'),
        t.mock.method(fs, 'fsyncSync', (fd: number) => {
          if (isBroken) throw Object.assign(new Error('i/o error'), { code: 'EIO' })
          fsyncSync(fd)
        }),
      ] as const
      syncBuiltinESMExports()
      t.after(() => {
        for (const { mock } of mocked) mock.restore()
        syncBuiltinESMExports()
      })
      const [opened, closed] = mocked
      for (let n = 0; n < 3; n++) assert.throws(() => writer.append(), /i\/o error/)
      assert.deepEqual(await logsIn(dir), [])
      assert.equal(opened.mock.callCount(), closed.mock.callCount())
      isBroken = false
      writer.append(puts(['a']))
      writer.close()
      assert.deepEqual(await logsIn(dir), ['audit_2026-01-31.jsonl'])
      assert.equal((await verify(dir, [])).result, 'intact')
    },
  )

  test('are synced as configured', async (t) => {
    const synced = t.mock.method(fs, 'fdatasyncSync')
    syncBuiltinESMExports()
    t.after(() => {
      synced.mock.restore()
      syncBuiltinESMExports()
    })
    const syncsAt = async (sync: WriterStart['sync']) => {
      const dir = await temporary(t)
      let atAnswer = -1
      const before = synced.mock.callCount()
      const start = { dir, node: 'n1', rotateBytes: 1e9, retentionDays: 90, plainKeys: true, key: undefined }
      const handler = new WriterHandler({ ...start, nowMs: NOON, sync }, ({ error }) => {
        assert.equal(error, undefined)
        atAnswer = synced.mock.callCount() - before
      })
      handler.handle({ kind: 'entries', id: 1, batch: batchOf(puts(['a'])), isBehind: false })
      const soon = atAnswer
      if (sync === 1) await until('the file is synced', () => synced.mock.callCount() - before === 1)
      handler.handle({ kind: 'close', id: 2 })
      return [soon, atAnswer]
    }
    assert.deepEqual(await syncsAt('always'), [1, 1])
    assert.deepEqual(await syncsAt(1), [0, 1])
    assert.deepEqual(await syncsAt(0), [0, 1], 'with the closing of the file')
  })

  test('are written with pauses unless the writer is behind', async (t) => {
    const dir = await temporary(t)
    const start = { dir, node: 'n1', rotateBytes: 1e9, retentionDays: 90, plainKeys: true, key: undefined }
    let pauses = 0
    const handler = new WriterHandler(
      { ...start, nowMs: NOON, sync: 0 },
      ({ error }) => assert.equal(error, undefined),
      () => pauses++,
    )
    const batch = batchOf(puts(Array.from({ length: 200 }, (_, at) => `k${at}`)))
    handler.handle({ kind: 'entries', id: 1, batch, isBehind: false })
    assert.equal(pauses, 3)
    handler.handle({ kind: 'entries', id: 2, batch, isBehind: true })
    assert.equal(pauses, 3)
    handler.handle({ kind: 'close', id: 3 })
  })

  test('are removed on a full disk before the removal is logged', async (t) => {
    const dir = await temporary(t)
    const old = join(dir, 'audit_2026-01-31.jsonl')
    const later = NOON + 3 * DAY_MS
    let isFull = false
    const write = ((fd: number, bytes: Buffer, at: number, length: number): number => {
      if (isFull && existsSync(old)) throw Object.assign(new Error('no space left'), { code: 'ENOSPC' })
      return writeSync(fd, bytes, at, length)
    }) as typeof writeSync
    const writer = writerFor(dir, { retentionDays: 2 }, write)
    writer.append(puts(['a']))
    writer.append(puts(['between'], NOON + DAY_MS))
    writer.append(puts(['b'], later))
    isFull = true
    assert.throws(() => writer.append(puts(['c'], later)), /no space/)
    assert.deepEqual(writer.cleanup(later).removed, ['audit_2026-01-31.jsonl'])
    assert.deepEqual(inWords(await all(newestFirst(dir, {}, 9)), 'operation', 'key'), [
      'audit.removed -',
      'put c',
      'put b',
      'put between',
    ])
    assert.equal((await verify(dir, [])).result, 'intact')
    writer.close()
  })

  test('expire oldest first, after an entry records it', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir, { retentionDays: 2 })
    for (const day of [0, 1, 2, 3]) writer.append(puts([`day ${day}`], NOON + day * DAY_MS))
    assert.deepEqual(writer.cleanup(NOON + 3 * DAY_MS).removed, ['audit_2026-01-31.jsonl'])
    assert.deepEqual(writer.cleanup(NOON + 3 * DAY_MS).removed, [])
    const [removed] = await all(newestFirst(dir, { operation: 'audit.removed' }, 9))
    assert.deepEqual(removed!.metadata!['files'], ['audit_2026-01-31.jsonl'])
    assert.equal(removed!.metadata!['through_seq'], 2)
    writer.close()
    assert.equal((await verify(dir, [])).result, 'intact')
  })
})

test('a time without an offset is UTC', async (t) => {
  const zone = process.env['TZ']
  t.after(() => (zone === undefined ? delete process.env['TZ'] : (process.env['TZ'] = zone)))
  process.env['TZ'] = 'Asia/Tokyo'
  const dir = await temporary(t)
  const writer = writerFor(dir)
  writer.append(puts(['a']))
  writer.close()
  const keysFrom = async (from: Date | string) =>
    (await all(newestFirst(dir, { operation: 'put', from }, 9))).map(({ key }) => key)
  for (const from of ['2026-01-31', '2026-01-31T12:00', '2026-01-31 12:00:00', '2026-01-31T21:00+09:00'])
    assert.deepEqual(await keysFrom(from), ['a'], from)
  for (const from of ['2026-02-01', '2026-01-31T12:00:00.001', '2026-01-31T21:01+09:00'])
    assert.deepEqual(await keysFrom(from), [], from)
  assert.deepEqual(await keysFrom(new Date('2026-01-31T12:00Z')), ['a'])
  assert.deepEqual(await keysFrom(new Date('2026-01-31T12:00:00.001Z')), [])
  assert.equal((await all(newestFirst(dir, { operation: 'put', to: new Date(7e15) }, 9))).length, 1)
  await assert.rejects(keysFrom(new Date(NaN)), {
    message: /^from: found an invalid Date, expected a Date, or/,
  })
})

test('a row for a spreadsheet contains no formula, and numbers are unchanged', () => {
  const entry = {
    seq: 7,
    revision: -1,
    operation: '=1+1',
    user: '-5',
    target: ' @SUM(A1)',
    key: 'a "b", c\n',
    node: 'n-1',
  }
  const cells = csvOf(entry as unknown as AuditEntry)
  assert.match(cells, /^,'=1\+1,,,,'-5,,,,,' @SUM\(A1\),n-1,"a ""b"", c\\u000a",,,,-1,/)
  assert.equal(cells.split('\n').length, 2)
})

test('CSV has no formula, date or boolean for spreadsheets of other locales', () => {
  const keyIn = (key: string): string => csvOf({ key } as unknown as AuditEntry).replace(/^,*|[,\r\n]*$/g, '')
  assert.equal(keyIn('a;=1+1; @b;"-c";d'), `"a;'=1+1;' @b;'""-c"";d"`)
  for (const key of ['3. Mär', '1 janvier', 'WAHR', 'faux', '2026年3月1日', '５', '5 ₹'])
    assert.equal(keyIn(key), `'${key}`)
  assert.equal(keyIn('user-5'), 'user-5')
})

test('CSV prevents number and date conversion in spreadsheets', () => {
  const keyIn = (key: string): string => csvOf({ key } as unknown as AuditEntry).replace(/^,*|[,\r\n]*$/g, '')
  // Gnumeric and Excel convert each of these.
  const converted =
    '0042 1/2 1e5 12345678901234567890 0000000012345e67 TRUE 2026-12-23 10:30 5% .5 $5 (5) 1.2.3 2026-12-23T22:52:36.558Z'
  for (const key of [...converted.split(' '), '5 PM', 'Jan 5', '5 Mar', '1 1/2', 'sept2'])
    assert.equal(keyIn(key), `'${key}`)
  for (const key of [
    'user1',
    'users/42',
    'mark5',
    'may',
    '1-a',
    'v1.2',
    '0x1F',
    'ü/日本',
    '',
    ' ',
    'e5',
    '2026-Q1',
  ])
    assert.equal(keyIn(key), key)
  assert.equal(CSV_HEADER[0], '\ufeff')
  // With a quadratic expression, this would take minutes.
  for (const long of ['1', ' ', '1e'].map((part) => part.repeat(300_000)))
    assert.equal(keyIn(`${long}x`), `${long}x`)
})
