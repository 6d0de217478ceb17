// What `concord fsck` reads: a whole directory, offline, with all damage found in one pass and nothing
// changed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { join } from 'node:path'

import { type DirectoryContents, readDirectory } from '../../../runtime/storage/file/check.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { settled } from '../../support/clock.ts'
import { contentsOf, removeFile, replaceFile } from '../../support/disk-files.ts'
import { command, DIR, metaAt, recoverOn, takeSnapshot } from './fixtures.ts'

async function check(disk: CrashDisk): Promise<DirectoryContents> {
  const journal = (disk.journal = [] as string[])
  const found = await readDirectory(DIR, disk)
  const changes = journal.filter((step) => !/^(open read|read|size|list|close)/.test(step))
  assert.deepEqual(changes, [], 'fsck changes nothing')
  return found
}

async function someData(clean: boolean): Promise<CrashDisk> {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  for (let index = 1; index <= 12; index++) {
    await storage.log.append({
      entries: [command(index, 1, Buffer.alloc(5000, `${index} `))],
      mustSync: false,
    })
  }
  await takeSnapshot(storage, metaAt(4, 1), Buffer.alloc(100_000, 'state'))
  await settled()
  if (clean) await storage.close(true)
  return disk
}

test('a sound directory has no problems, and its contents are reported', async () => {
  const { problems, content, snapshots, log, readable, halfWritten } = await check(await someData(true))
  assert.deepEqual([problems, readable, halfWritten], [[], [], []])
  assert.equal(content?.identity.name, 'n1')
  assert.deepEqual(
    snapshots.map(({ meta: { index, term }, bytes }) => [index, term, bytes]),
    [[4, 1, 100_000]],
  )
  assert.deepEqual([log?.image.entries.at(-1)?.index, log?.cleanStop], [12, true])
  assert.equal(log!.usedTo, log!.last.end, 'there is no torn tail')
})

test('reports damage with file, offset and the readable part', async () => {
  const disk = await someData(true)
  for (const [file, text] of [
    [/segment-0+1\.log/, '3 3 3 '],
    [/\.snap$/, 'state'],
  ] as const) {
    const path = [...disk.names.keys()].find((name) => file.test(name))!
    const bytes = contentsOf(disk, path)
    bytes[bytes.indexOf(text)]! ^= 4
    replaceFile(disk, path, bytes)
  }
  const { problems, readable, log, snapshots } = await check(disk)
  assert.deepEqual(
    problems.map(({ code }) => code),
    ['CORRUPTED', 'CORRUPTED'],
  )
  for (const { details } of problems) {
    assert.ok((details!['file'] as string).startsWith(join(DIR)))
    assert.equal(typeof details!['offset'], 'number')
  }
  assert.deepEqual([log, snapshots], [undefined, []])
  assert.equal(readable[0]?.lastIndex, 2)
})

test('each damaged segment is reported once, also behind the first one', async () => {
  const disk = await someData(true)
  const segments = [...disk.names.keys()].filter((name) => name.includes('/segment-')).sort()
  assert.ok(segments.length > 1)
  for (const path of [segments[0]!, segments.at(-1)!]) {
    const bytes = contentsOf(disk, path)
    bytes[0]! ^= 4
    replaceFile(disk, path, bytes)
  }
  const { problems, readable } = await check(disk)
  assert.deepEqual(
    problems.map(({ details }) => details!['file']),
    [join(segments[0]!), join(segments.at(-1)!)],
  )
  assert.equal(readable.length, segments.length - 2)
})

test('a torn tail is not reported as damage', async () => {
  const disk = await someData(false)
  const path = [...disk.names.keys()]
    .filter((name) => name.includes('/segment-'))
    .sort()
    .at(-1)!
  const bytes = contentsOf(disk, path)
  const end = bytes.findLastIndex((byte) => byte !== 0)
  bytes.write('torn', end + 9)
  replaceFile(disk, path, bytes)
  const { problems, log } = await check(disk)
  assert.deepEqual(problems, [])
  assert.ok(log!.usedTo > log!.last.end)
})

test('a missing identity and a half-written file are reported', async () => {
  const disk = await someData(true)
  removeFile(disk, `${DIR}/identity.json`)
  replaceFile(disk, `${DIR}/identity.json.tmp`, Buffer.from('{'))
  const { problems, halfWritten } = await check(disk)
  assert.match(problems[0]!.message, /identity\.json, offset 0: the file is missing/)
  assert.deepEqual(halfWritten, [join(DIR, 'identity.json.tmp')])
})
