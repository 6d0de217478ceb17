/**
 * Reads and writes the identity (identity.ts), which records who owns a data directory and how the last run went. A run
 * is one start of a node.
 *
 * Every start changes the identity. Tools such as nodemon restart an application whenever a `.json` file changes, so
 * writing a `.json` file at every start would cause an endless loop. So there are two files:
 *
 * - `identity`, called `latest` here, is written at every change.
 * - `identity.json`, called `base` here, is rewritten only if a start with its old contents could do harm. A start uses
 *   it if `identity` is missing, as in a directory of an earlier version. COMPAT(data, b806cff)
 *
 * To tell which file is current, `identity` has the field `follows`, with the checksum that `identity.json` had when
 * `identity` was written. If that checksum still matches, `identity` is current. Otherwise `identity.json` has been
 * rewritten since, and is current. That happens after a crash between the writes of the two files.
 */
import { dirname } from 'node:path'

import { type Disk, syncFile, unlessMissing, writeAll } from './disk.ts'
import { corrupted } from './errors.ts'
import { checksumIn, decodeIdentity, encodeIdentity, type IdentityFile } from './identity.ts'
import { identityPath, latestIdentityPath, temporary } from './layout.ts'

const MAX_BYTES = 16 * 1024 * 1024

/** Earlier versions put this before the run id in `identity.json`. COMPAT(data, 17513048) */
const MARK = '~'

/**
 * Returns the current identity, or undefined if `identity.json` does not exist. Throws `CORRUPTED` for a damaged file,
 * and `UNSUPPORTED` for a newer format.
 */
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
    // `closed: true` would say that the Raft log ends where this run ended. That would become wrong, because later runs
    // append to the log without rewriting this file.
    base = encodeIdentity({ ...content, run: run && { ...run, closed: false } })
    await replaceFile(disk, identityPath(dir), base)
  }
  await replaceFile(disk, latestIdentityPath(dir), encodeIdentity({ ...content, follows: checksumIn(base) }))
}

/**
 * Whether `identity.json`, which contains `base`, can stay as it is when the identity changes to `content`. It can if
 * a node that has lost `identity` would still start safely with it.
 *
 * That requires all of the following:
 *
 * - The fields that `lasting` returns are unchanged.
 * - The stored `promisedMs` is at least the new value. It is the time for which a node must grant no vote after a
 *   start, because of a promise to a leader.
 * - It does not say that the last run was closed.
 */
function suffices(base: IdentityFile, content: IdentityFile): boolean {
  const { promisedMs = 0 } = content.identity
  return (
    JSON.stringify(lasting(base)) === JSON.stringify(lasting(content)) &&
    (base.identity.promisedMs ?? 0) >= promisedMs &&
    base.run?.closed !== true
  )
}

/**
 * Returns the fields that must be up to date in `identity.json`, in a fixed order so that they can be compared as JSON.
 * Among other things, they say who owns the directory, whether a node may start on it, whether it must have a log, and
 * whether a power failure can have lost writes.
 *
 * These fields are left out:
 *
 * - `promisedMs` and `run.closed`, because `suffices` checks them separately.
 * - `run.bootId`, which tells whether the machine has been restarted since. An outdated value only makes a node suspect
 *   a power failure when there was none.
 * - The remaining fields, without which a node can start.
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

/** Replaces a file durably. It renames a temporary file, so a crash leaves either the old contents or the new ones. */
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
