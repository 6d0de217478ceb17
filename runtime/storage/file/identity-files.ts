/**
 * The identity of a node is stored in two files. Tools that watch a project restart its application when a `.json` file
 * changes, and every start of a node changes the identity. Changes are therefore written to `identity`. `identity.json`, the
 * only file that earlier versions know, changes only if such a version could do harm with the old one. COMPAT(data, b806cff)
 *
 * `identity` contains the checksum of the `identity.json` that it belongs to. If an earlier version has run since, it has
 * written another `identity.json`, which then counts.
 */
import { dirname } from 'node:path'

import { type Disk, syncFile, unlessMissing, writeAll } from './disk.ts'
import { corrupted } from './errors.ts'
import { checksumIn, decodeIdentity, encodeIdentity, type IdentityFile } from './identity.ts'
import { identityPath, latestIdentityPath, temporary } from './layout.ts'

const MAX_BYTES = 16 * 1024 * 1024

/**
 * Prefix of the run id in `identity.json`. Members refuse a node that starts from an old copy of its data, which they detect
 * by run ids. The prefix prevents an earlier version from continuing a run that has successors. COMPAT(data, b806cff)
 */
const MARK = '~'

/** Undefined if there is none. Throws `CORRUPTED`. */
export async function readIdentity(disk: Disk, dir: string): Promise<IdentityFile | undefined> {
  const base = await readFile(disk, identityPath(dir))
  if (base === undefined) return undefined
  const content = decodeIdentity(base, identityPath(dir))
  const latest = await readFile(disk, latestIdentityPath(dir))
  if (latest !== undefined) {
    const { follows, ...current } = decodeIdentity(latest, latestIdentityPath(dir))
    if (follows === checksumIn(base)) return current
  }
  const { run } = content
  return run?.id.startsWith(MARK) === true
    ? { ...content, run: { ...run, id: run.id.slice(MARK.length) } }
    : content
}

/** Resolves when the identity is durable. */
export async function writeIdentity(disk: Disk, dir: string, content: IdentityFile): Promise<void> {
  let base = await readFile(disk, identityPath(dir))
  if (base === undefined || !suffices(decodeIdentity(base, identityPath(dir)), content)) {
    const { run } = content
    base = encodeIdentity({ ...content, run: run && { ...run, id: `${MARK}${run.id}`, closed: false } })
    await replaceFile(disk, identityPath(dir), base)
  }
  await replaceFile(disk, latestIdentityPath(dir), encodeIdentity({ ...content, follows: checksumIn(base) }))
}

/**
 * Whether an earlier version that starts with the existing `identity.json` behaves correctly with regard to
 * `content`. COMPAT(data, b806cff)
 */
function suffices(base: IdentityFile, content: IdentityFile): boolean {
  const { promisedMs = 0 } = content.identity
  return (
    JSON.stringify(lasting(base)) === JSON.stringify(lasting(content)) &&
    (base.identity.promisedMs ?? 0) >= promisedMs &&
    (base.run === null || base.run.id.startsWith(MARK))
  )
}

/**
 * The fields that must be up to date. With an old boot id, a node only doubts its log unnecessarily; the other omitted fields
 * are informative, upper bounds, or unknown to such a version.
 */
const lasting = ({ identity, run, hasLog, dirtyRelaxed }: IdentityFile): unknown => {
  const {
    failure: _failure,
    promisedMs: _promisedMs,
    history: _history,
    endTerm: _endTerm,
    ...rest
  } = identity
  const sorted = Object.entries(rest).sort(([a], [b]) => (a < b ? -1 : 1))
  return [sorted, run?.fsync, hasLog, dirtyRelaxed]
}

async function readFile(disk: Disk, path: string): Promise<Buffer | undefined> {
  try {
    const file = await disk.open(path, 'read')
    try {
      const size = await file.size()
      if (size > MAX_BYTES) {
        const problem = `${size} bytes are too many for an identity`
        throw corrupted({ file: path, offset: MAX_BYTES, problem })
      }
      const bytes = Buffer.alloc(size)
      await file.read(bytes, 0)
      return bytes
    } finally {
      await file.close()
    }
  } catch (error) {
    return unlessMissing(error)
  }
}

async function replaceFile(disk: Disk, path: string, bytes: Buffer): Promise<void> {
  const temp = temporary(path)
  const file = await disk.open(temp, 'create')
  try {
    await writeAll(file, bytes, 0)
    await syncFile(file)
  } finally {
    await file.close()
  }
  await disk.rename(temp, path)
  await disk.syncDir(dirname(path))
}
