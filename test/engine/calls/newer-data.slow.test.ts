// Intact data of a newer version, in each format on disk: a start and `fsck` say `UNSUPPORTED`, and change no file.
import assert from 'node:assert/strict'
import { cp, readFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { crc32 } from '../../../core/codec/crc32.ts'
import { setFact } from '../../../core/machine/fact.ts'
import { type Machine, StateParser } from '../../../core/machine/index.ts'
import { examine } from '../../../runtime/cli/offline/examine.ts'
import { nodeExitCodeOf } from '../../../runtime/cli/failure.ts'
import { open } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { FIXED_HEADER_BYTES } from '../../../runtime/storage/file/file-header.ts'
import { SEGMENT_HEADER_BYTES } from '../../../runtime/storage/file/log/segment.ts'
import { type FileStorage, openFileStorage } from '../../../runtime/storage/file/storage.ts'
import { Log, c, entryData, load, snapshotBytes } from '../../support/machine.ts'
import { temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const configOf = (dir: string) =>
  ({
    storage: { dir, segmentBytes: 1 << 20 },
    log: { level: 'silent' },
    plugins: { 'event-stream': true },
  }) as const

/** Changes the last file in a directory whose name matches. */
async function patch(dir: string, name: RegExp, change: (bytes: Buffer) => Buffer): Promise<void> {
  const file = join(
    dir,
    (await readdir(dir)).findLast((one) => name.test(one))!,
  )
  await writeFile(file, change(await readFile(file)))
}

function withNewerHeader(bytes: Buffer): Buffer {
  bytes.writeUInt32LE(2, 8)
  const body = bytes.subarray(FIXED_HEADER_BYTES, FIXED_HEADER_BYTES + bytes.readUInt32LE(12))
  bytes.writeUInt32LE(crc32(body, crc32(bytes.subarray(0, 16))), 16)
  return bytes
}

function withNewerSegmentHeader(bytes: Buffer): Buffer {
  bytes.writeUInt32LE(2, 8)
  bytes.writeUInt32LE(crc32(bytes.subarray(16, SEGMENT_HEADER_BYTES), crc32(bytes.subarray(0, 12))), 12)
  return bytes
}

/** Sets a byte in the header of the first record. */
const withRecordByte = (at: number) => (bytes: Buffer) => {
  const header = bytes.subarray(SEGMENT_HEADER_BYTES, SEGMENT_HEADER_BYTES + 24)
  header[at] = 99
  header.writeUInt32LE(crc32(header.subarray(4), bytes.readUInt32LE(16)), 0)
  return bytes
}

function withNewerIdentity(bytes: Buffer): Buffer {
  const body = bytes.toString().replace(/^.*\n/, '').replace('"format": 1', '"format": 2')
  return Buffer.from(`{"crc32": "${crc32(body).toString(16).padStart(8, '0')}"}\n${body}`)
}

async function inStorage(dir: string, work: (storage: FileStorage) => Promise<void>): Promise<void> {
  const storage = await openFileStorage({ dir, name: 'n1', segmentBytes: 1 << 20, ...systemPorts })
  try {
    await work(storage)
  } finally {
    await storage.close(true)
  }
}

const withEntry = (data: Uint8Array) => (dir: string) =>
  inStorage(dir, async ({ log, snapshots }) => {
    const reader = (await snapshots.latest())!
    await reader.close()
    const last = (await log.recover(reader.meta.index)).entries.at(-1)!
    await log.append({
      truncateFrom: undefined,
      hardState: undefined,
      mustSync: true,
      entries: [{ ...last, index: last.index + 1, kind: 'commands', data }],
    })
  })

const withState = (change: (machine: Machine) => void) => (dir: string) =>
  inStorage(dir, async ({ log, snapshots }) => {
    const reader = (await snapshots.latest())!
    const chunks: Buffer[] = []
    for await (const chunk of reader.chunks()) chunks.push(Buffer.from(chunk))
    await reader.close()
    await log.recover(reader.meta.index)
    const machine = load(Buffer.concat(chunks))
    change(machine)
    const writer = await snapshots.create(reader.meta)
    await writer.write(snapshotBytes(machine))
    await writer.commit()
  })

const NEWER: Readonly<Record<string, (dir: string) => Promise<void>>> = {
  'the identity': (dir) => patch(dir, /^identity\.json$/, withNewerIdentity),
  'a segment': (dir) => patch(join(dir, 'log'), /^segment/, withNewerSegmentHeader),
  'a kind of record': (dir) => patch(join(dir, 'log'), /^segment/, withRecordByte(20)),
  'a version of records': (dir) => patch(join(dir, 'log'), /^segment/, withRecordByte(21)),
  'a snapshot file': (dir) => patch(join(dir, 'snapshots'), /^snapshot/, withNewerHeader),
  'the change log': (dir) => patch(join(dir, 'changes'), /./, withNewerHeader),
  'a kind of command': withEntry(Uint8Array.of(4, 1, 99, 0, 0)),
  'an apply version in the log': withEntry(entryData([c.settings({ applyVersion: 99 })])),
  'a kind of fact': withState((machine) => setFact(machine, 'lease/a', 1, 1)),
  'an index of a newer apply version': withState((machine) => {
    setFact(machine, 'index/query/a', 'in another shape', 1)
    setFact(machine, 'setting/applyVersion', 99, 1)
  }),
}

async function filesIn(dir: string): Promise<Record<string, number>> {
  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  const files = entries.filter((one) => one.isFile() && !/^\.?lock/.test(one.name))
  const paths = files.map(({ parentPath, name }) => join(parentPath, name))
  return Object.fromEntries(await Promise.all(paths.map(async (path) => [path, crc32(await readFile(path))])))
}

test('data of a newer version is unsupported, not damaged', async (t) => {
  const root = await temporary(t)
  const original = join(root, 'original')
  const db = await open(configOf(original))
  await db.put('a', 1)
  await db.cluster.snapshot()
  await db.put('b', 1)
  // The node allocates them in the background. If it closed before that, the next start would go on with it.
  await until('both spare files and the ballast exist', async () => {
    const names = await readdir(original, { recursive: true })
    return names.filter((name) => name.endsWith('.zeros')).length === 3
  })
  await db.close()
  for (const [what, makeNewer] of Object.entries(NEWER)) {
    await t.test(what, async () => {
      const dir = join(root, what)
      await cp(original, dir, { recursive: true })
      await makeNewer(dir)
      const before = await filesIn(dir)
      const error = await rejection(open(configOf(dir)).then((opened) => opened.close()))
      assert.deepEqual([error.code, nodeExitCodeOf(error)], ['UNSUPPORTED', 2], error.message)
      assert.match(error.message, /a newer version of Concord/)
      assert.deepEqual(await filesIn(dir), before)
      const { problems } = await examine(dir, async () => [])
      assert.deepEqual([...new Set(problems.map(({ code }) => code))], ['UNSUPPORTED'])
    })
  }
})

test('newer state formats are unsupported, in backups too', () => {
  const bytes = snapshotBytes(new Log().machine)
  const newerFormat = Buffer.from(bytes).fill(2, 9, 10)
  const newerFrame = Buffer.concat([Uint8Array.of(1, 0, 0, 0, 9), bytes])
  for (const state of [newerFormat, newerFrame]) {
    assert.throws(() => [...new StateParser().records(state)], { code: 'UNSUPPORTED' })
    assert.throws(() => load(state), { name: 'UnsupportedByThisNode' })
  }
})
