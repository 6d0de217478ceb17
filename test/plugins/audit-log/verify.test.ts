// What `verify` detects: entries that were altered, removed, moved or added, and missing files; and what it
// must not report.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { appendFile, cp, mkdir, readFile, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { type Head, type Link, START, linkOf } from '../../../plugins/audit-log/chain/chain.ts'
import { Digest } from '../../../plugins/audit-log/chain/digest.ts'
import type { VerifyReferences } from '../../../plugins/audit-log/chain/verify.ts'
import { LineBuffer } from '../../../plugins/audit-log/writer/entry-json.ts'
import { verify } from '../../../plugins/audit-log/chain/verify.ts'
import { manualEntry } from '../../../plugins/audit-log/service.ts'
import { jsonOf } from '../../../plugins/audit-log/text.ts'
import { temporary } from '../../support/node.ts'
import { DAY_MS, NOON, edit, puts, writerFor } from './written.ts'

const FIRST = 'audit_2026-01-31.jsonl'
const SECOND = 'audit_2026-01-31_2.jsonl'
const THIRD = 'audit_2026-01-31_3.jsonl'
const KEY = 'a key of the tests'
const OTHER = 'another key of the tests'

/** Three files, with the entries 1 to 5, 6 to 8 and 9 to 11. */
async function threeFiles(t: TestContext, key?: string): Promise<string> {
  const dir = await temporary(t)
  const writer = writerFor(dir, { key })
  writer.append(puts(['a', 'b', 'c', 'd']))
  for (const keys of [
    ['e', 'f', 'g'],
    ['h', 'i', 'j'],
  ]) {
    writer.rotate(NOON)
    writer.append(puts(keys))
  }
  writer.close()
  return dir
}

/** The result and the problems, such as `altered 3` or `missing 6-8`. */
async function found(dir: string, keys: readonly string[] = [], known?: VerifyReferences) {
  const { result, problems } = await verify(dir, keys, known)
  return [
    result,
    ...problems.map(({ kind, seq, to }) => `${kind} ${seq ?? '-'}${to === undefined ? '' : `-${to}`}`),
  ]
}

const swap = (lines: readonly string[], a: number, b: number): string[] =>
  lines.with(a, lines[b]!).with(b, lines[a]!)

describe('verify', () => {
  test('reports no problem in an unchanged log, signed or not', async (t) => {
    const dir = await threeFiles(t)
    const { entries, from, to, head } = await verify(dir, [])
    assert.deepEqual([await found(dir), entries, head.seq], [['intact'], 11, 11])
    assert.deepEqual([from, to], ['2026-01-31T12:00:00.000Z', '2026-01-31T12:00:00.000Z'])
    assert.deepEqual(await found(await threeFiles(t, KEY), [KEY]), ['intact'])
    assert.deepEqual(await found(await temporary(t)), ['intact'])
  })

  const cases: readonly [string, (dir: string) => Promise<unknown>, readonly string[]][] = [
    [
      'a changed byte',
      (dir) => edit(dir, FIRST, (l) => l.with(2, l[2]!.replace('"b"', '"x"'))),
      ['altered 3'],
    ],
    [
      'a number in another format',
      (dir) => edit(dir, FIRST, (l) => l.with(2, l[2]!.replace(':2,', ':2.0,'))),
      ['altered 3'],
    ],
    [
      'a rewritten entry with a valid hash',
      (dir) => edit(dir, SECOND, (l) => l.with(1, forged(l[0]!))),
      ['altered 7'],
    ],
    ['a line that is no longer an entry', (dir) => edit(dir, SECOND, (l) => l.with(1, 'x')), ['altered 7']],
    [
      'a change in the last entry',
      (dir) => edit(dir, THIRD, (l) => l.with(2, l[2]!.replace('"j"', '"x"'))),
      ['altered 11'],
    ],
    ['a removed entry', (dir) => edit(dir, SECOND, (l) => l.toSpliced(1, 1)), ['missing 7-7']],
    ['two swapped entries', (dir) => edit(dir, FIRST, (l) => swap(l, 2, 3)), ['moved 3']],
    [
      'two swapped entries that are far apart',
      (dir) => edit(dir, FIRST, (l) => swap(l, 1, 4)),
      ['moved 3', 'moved 4', 'moved 2'],
    ],
    ['an added line', (dir) => edit(dir, SECOND, (l) => l.toSpliced(1, 0, 'x')), ['inserted -']],
    [
      'an added line that is longer than any entry',
      (dir) => edit(dir, THIRD, (l) => l.toSpliced(1, 0, 'x'.repeat(20_000_000))),
      ['inserted -'],
    ],
    ['a duplicate entry', (dir) => edit(dir, SECOND, (l) => l.toSpliced(1, 0, l[0]!)), ['inserted 6']],
    [
      'a forged entry',
      (dir) => edit(dir, SECOND, (l) => l.toSpliced(1, 0, forged(l[0]!))),
      ['inserted 7', 'altered 7'],
    ],
    ['a missing file', (dir) => rm(join(dir, SECOND)), ['missing 6-8']],
    ['a missing first file', (dir) => rm(join(dir, FIRST)), ['missing 1-5']],
    [
      'files with swapped names',
      async (dir) => {
        await rename(join(dir, SECOND), join(dir, 'x'))
        await rename(join(dir, THIRD), join(dir, SECOND))
        await rename(join(dir, 'x'), join(dir, THIRD))
      },
      ['moved 6', 'moved 7', 'moved 8'],
    ],
  ]
  for (const [what, change, problems] of cases) {
    test(`detects ${what}`, async (t) => {
      const dir = await threeFiles(t)
      await change(dir)
      assert.deepEqual(await found(dir), ['altered', ...problems])
    })
  }

  test('gives the file and the line of a problem', async (t) => {
    const dir = await threeFiles(t)
    await edit(dir, SECOND, (lines) => lines.with(1, lines[1]!.replace('"f"', '"x"')))
    assert.deepEqual((await verify(dir, [])).problems, [{ kind: 'altered', file: SECOND, line: 2, seq: 7 }])
  })

  test('tells a torn entry from an altered one; a restart continues', async (t) => {
    const dir = await threeFiles(t)
    const { length } = await readFile(join(dir, THIRD))
    await truncate(join(dir, THIRD), length - 30)
    const { result, incompleteAt, entries } = await verify(dir, [])
    assert.deepEqual([result, incompleteAt, entries], ['incomplete', '2026-01-31T12:00:00.000Z', 10])
    const writer = writerFor(dir)
    writer.append(puts(['k']))
    writer.close()
    assert.deepEqual(await found(dir), ['intact'])
    assert.match(await readFile(join(dir, THIRD), 'utf8'), /"operation":"audit.start".*"cut_bytes":\d+/)
    // In a file that is not the newest, a crash cannot be the cause.
    await appendFile(join(dir, FIRST), '{"v":1')
    assert.deepEqual(await found(dir), ['altered', 'inserted -'])
  })

  test('needs all keys that have signed, also old ones', async (t) => {
    const dir = await threeFiles(t, KEY)
    const writer = writerFor(dir, { key: OTHER })
    writer.append(puts(['k']))
    writer.close()
    assert.deepEqual(await found(dir, [OTHER, KEY]), ['intact'])
    assert.equal((await found(dir, [OTHER]))[1], 'unknown-key 1')
    // Without the key, hashes can be computed, but not signatures.
    await edit(dir, THIRD, (lines) => [...lines.slice(0, 2), forged(lines[1]!)])
    assert.deepEqual(await found(dir, [OTHER, KEY]), ['altered', 'unsigned 11'])
  })

  test('rejects old keys and missing signatures given the key record', async (t) => {
    const [old, current] = [KEY, OTHER].map((key) => new Digest(key).keyId!) as [string, string]
    const keyUses = [
      { keyId: old, from: 1 },
      { keyId: current, from: 12 },
    ]
    const dir = await threeFiles(t, KEY)
    const writer = writerFor(dir, { key: OTHER })
    writer.append(puts(['k']))
    writer.close()
    assert.deepEqual(await found(dir, [OTHER, KEY], { keyUses }), ['intact'])
    // The old key has leaked, and signs new entries.
    const leaked = writerFor(dir, { key: KEY })
    leaked.append(puts(['l']))
    leaked.close()
    assert.deepEqual(await found(dir, [OTHER, KEY]), ['intact'])
    assert.deepEqual(await found(dir, [OTHER, KEY], { keyUses }), ['altered', 'old-key 14', 'old-key 15'])
    // An operator may also return to the old key.
    const back = [...keyUses, { keyId: old, from: 15 }]
    assert.deepEqual(await found(dir, [KEY, OTHER], { keyUses: back }), ['intact'])
    const plain = await threeFiles(t)
    assert.deepEqual(await found(plain, [KEY]), ['intact'])
    const [result, ...problems] = await found(plain, [KEY], { keyUses })
    assert.deepEqual([result, problems.length], ['altered', 11])
  })

  test('believes only the log itself about files that retention has removed', async (t) => {
    const dir = await threeFiles(t)
    const writer = writerFor(dir)
    writer.append()
    const gone = writer.head
    writer.rotate(NOON)
    const metadata = jsonOf({ through_seq: gone.seq, through_hash: gone.hash })
    const { key: keys, ...entry } = manualEntry(
      { operation: 'audit.removed', metadata: JSON.parse(metadata) },
      'token:x',
    )
    writer.append([{ ...entry, keys, atMs: NOON, revision: 0 }])
    writer.close()
    for (const name of [FIRST, SECOND, THIRD]) await rm(join(dir, name))
    assert.deepEqual(await found(dir), ['altered', `missing 1-${gone.seq}`])
  })

  test('accepts that retention has removed files, and only these', async (t) => {
    const dir = await threeFiles(t)
    const [between, later] = [NOON + 2 * DAY_MS, NOON + 3 * DAY_MS]
    const writer = writerFor(dir, { nowMs: between, retentionDays: 2 })
    writer.append(puts(['k'], between))
    assert.deepEqual(writer.cleanup(later).removed, [FIRST, SECOND, THIRD])
    assert.deepEqual(await found(dir), ['intact'])
    assert.equal((await verify(dir, [])).from, '2026-02-02T12:00:00.000Z')
    writer.rotate(later)
    writer.append(puts(['l'], later))
    writer.close()
    for (const day of ['02', '03']) await rm(join(dir, `audit_2026-02-${day}.jsonl`))
    assert.deepEqual(await found(dir), ['altered', 'missing 1-14'])
  })

  test('detects a rewrite or truncation given an external head', async (t) => {
    const dir = await threeFiles(t)
    const { head } = await verify(dir, [])
    // An older head, which a restore of the store may bring back, is also in the log.
    const old = linkOf((await readFile(join(dir, SECOND), 'utf8')).split('\n')[0]!) as Link
    assert.deepEqual(await found(dir, [], { anchors: [old] }), ['intact'])
    await edit(dir, THIRD, (lines) => lines.slice(0, 1))
    assert.deepEqual(
      [await found(dir), await found(dir, [], { anchors: [head] })],
      [['intact'], ['altered', 'missing 10-11']],
    )
    const other = await threeFiles(t)
    assert.deepEqual(
      [await found(other), await found(other, [], { anchors: [head] })],
      [['intact'], ['altered', 'altered 11']],
    )
  })

  test('reads the lines of every released format', async (t) => {
    const dir = join(await temporary(t), 'log')
    await mkdir(dir)
    await cp(new URL('released/', import.meta.url), dir, { recursive: true })
    assert.deepEqual(await found(dir, ['the key of the released files']), ['intact'])
    await writeFile(join(dir, 'audit_2099-01-01.jsonl'), '{"v":2,"seq":9,"prev":"00","hash":"00"}\n')
    assert.deepEqual(await found(dir, ['the key of the released files']), ['altered', 'unknown-version -'])
  })

  test('uses plain SHA-256 of the line up to its hash', () => {
    const [covered, hash] = lineAfter(START, '"operation":"é"').split(',"hash":"')
    assert.equal(createHash('sha256').update(covered!).digest('hex'), hash!.slice(0, 64))
  })
})

/** An entry after the given one, forged without the key. */
function forged(before: string): string {
  const { seq, hash } = JSON.parse(before) as { seq: number; hash: string }
  const fields = '"timestamp":"2026-01-31T12:00:00.000Z","operation":"get","result":"ok"'
  return lineAfter({ seq, hash }, fields)
}

function lineAfter(head: Head, fields: string): string {
  const lines = new LineBuffer()
  lines.add(head, new Digest(), fields)
  return lines.bytes.toString().trimEnd()
}
