/**
 * Turns problems with a data directory into errors that an operator can act on. A bare system error such as `EACCES`
 * does not say what to do, so these errors name the file, and add advice where there is any.
 *
 * - `CORRUPTED`: the bytes of a file are damaged. The error names the offset.
 * - `UNSUPPORTED`: the file is intact, but a newer version of Concord has written it in a newer format.
 * - `STORAGE_FULL`: the volume had no space for a file that nothing depends on yet, so the node can continue.
 * - `STORAGE_FAILED`: any other error of the disk or the operating system.
 *
 * A failure to open the directory often comes from a wrong `storage.dir` or a missing permission. `cannotOpen`
 * therefore examines the path, to name the cause.
 */
import { lstat, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { inspect } from 'node:util'

import { inShell } from '../../../core/base/hints.ts'
import { isBusyFile } from '../../../engine/helpers/busy-files.ts'
import { MalformedError, NEEDS_NEWER_VERSION, NewerFormatError } from '../../../core/codec/bytes.ts'
import { ConcordError } from '../../../core/errors.ts'
import { isForbidden, describeOwner } from '../../system/permission.ts'
import { isDiskFull } from '../../../engine/helpers/disk-full.ts'
import { errorCode } from './disk.ts'

export interface Damage {
  readonly file: string
  /** Offset in the file of the first byte that cannot be trusted. */
  readonly offset: number
  readonly problem: string
  /** If the file belongs to the Raft log, the index of the first entry that may be missing. */
  readonly fromIndex?: number | undefined
  /** The index of the last entry that may be missing, if the rest of the log reveals it. */
  readonly toIndex?: number | undefined
}

/** Creates the error for a damaged file. It names the file, the offset and, for a log, the entries that may be lost. */
export function corrupted(damage: Damage): ConcordError {
  const { file, offset, problem, fromIndex, toIndex } = damage
  const range =
    fromIndex === undefined
      ? ''
      : `; entries from ${fromIndex}${toIndex ? ` to ${toIndex}` : ''} are affected`
  return new ConcordError('CORRUPTED', `${file}, offset ${offset}: ${problem}${range}`, {
    details: { ...damage },
  })
}

/** The error for intact data in a format of a newer version. */
export const newerFormat = (file: string, problem: string): ConcordError =>
  new ConcordError('UNSUPPORTED', `${file}: ${problem}. ${NEEDS_NEWER_VERSION}`, {
    details: { file, problem },
  })

/**
 * Converts an unexpected disk error to `STORAGE_FAILED`. The message has the file, the system's message, and what to
 * do. A `ConcordError` is returned unchanged.
 *
 * @param place the file that the action concerned. Its directory is enough if `cause.path` names the file.
 */
export function storageFailed(action: string, place: string, cause: unknown): ConcordError {
  if (ConcordError.is(cause)) return cause
  const reason = cause instanceof Error ? cause.message : String(cause)
  const { path } = (cause ?? {}) as NodeJS.ErrnoException
  // Name the error's own path, which is more exact than `place`, unless the system's message already contains it.
  const file = path === undefined || reason.includes(path) ? place : path
  return new ConcordError('STORAGE_FAILED', `cannot ${action} ${file}: ${withAdvice(reason, cause)}`, {
    cause,
    details: { file: path ?? place, action },
  })
}

const TOO_MANY_FILES = 'Too many files are open: close some, or raise the limit (ulimit -n)'
const NO_SPACE = 'Free some space on the volume'
const NOT_ALLOWED = 'Give it to the user who runs the node, or run the node as its owner'
const BUSY =
  'Another program, such as a virus scanner or a sync program, keeps the file open, or this user may not change it'
const ADVICE: Readonly<Record<string, string>> = {
  EACCES: NOT_ALLOWED,
  EPERM: NOT_ALLOWED,
  EROFS: 'The volume is read-only: mount it for writing',
  EMFILE: TOO_MANY_FILES,
  ENFILE: TOO_MANY_FILES,
  ENOSPC: NO_SPACE,
  EDQUOT: NO_SPACE,
  ENOENT: 'It existed before: do not change the files in the data directory',
  ERR_ACCESS_DENIED:
    "Under node --permission a node on disk needs access to its directory, and fsync, which recent versions of Node.js disable there. Start this process without --permission, or run the node in another process and use connect(), or set storage: 'memory'",
  EIO: 'The disk has failed: check the system log before you start the node again',
}

function withAdvice(reason: string, cause: unknown): string {
  // Add no advice to Deno's error for a missing permission, because it already names the flag that grants it.
  if (cause instanceof Error && cause.name === 'NotCapable') return reason
  if (isBusyFile(cause)) return `${reason}. ${BUSY}`
  const advice = ADVICE[errorCode(cause) ?? ''] ?? 'Check the system log before you start the node again'
  return `${reason.replace(/\.$/, '')}. ${advice}`
}

/** Adds the name of the file to a system error without one. */
export function inFile(path: string, error: unknown): unknown {
  if (!(error instanceof Error) || ConcordError.is(error) || 'path' in error) return error
  return Object.assign(error, { path })
}

/**
 * Like `storageFailed`, but reports a full disk as `STORAGE_FULL`. Use it for a file that nothing depends on yet, such
 * as a new snapshot, because a full disk is then not fatal.
 */
export function storageRefused(action: string, file: string, cause: unknown): ConcordError {
  if (ConcordError.is(cause) || !isDiskFull(cause)) return storageFailed(action, file, cause)
  return new ConcordError('STORAGE_FULL', `cannot ${action} ${file}: no space left on the volume`, {
    cause,
    details: { file, action },
  })
}

/**
 * Converts any error from opening a data directory to a `ConcordError` that explains it. A `STORAGE_FAILED` gets the
 * outcome `not-applied`, which tells the caller that no write has taken effect. That is certain here, because the
 * caller could not request any operation yet.
 */
export async function cannotOpen(dir: string, cause: unknown): Promise<ConcordError> {
  if (ConcordError.is(cause)) return notOpened(dir, cause)
  if (isDiskFull(cause)) return storageRefused('open', dir, cause)
  return new ConcordError('STORAGE_FAILED', await openFailureText(dir, cause), {
    outcome: 'not-applied',
    cause,
    details: { file: dir, action: 'open' },
  })
}

/**
 * Completes a `ConcordError` from opening a directory:
 *
 * - `STORAGE_FAILED` gets the outcome `not-applied`.
 * - `DIRECTORY_LOCKED` gets advice on how several processes can share one node.
 */
function notOpened(dir: string, error: ConcordError): ConcordError {
  const { code, message, retryable, details, cause } = error
  if (code === 'STORAGE_FAILED') {
    return new ConcordError(code, message, { outcome: 'not-applied', retryable, details, cause })
  }
  if (code !== 'DIRECTORY_LOCKED') return error
  const text = `${message}; several processes can use one node with open({ shared: true }), and connect(${inspect(dir)}) reaches the node that has it`
  return new ConcordError(code, text, { retryable, details, cause })
}

async function openFailureText(dir: string, cause: unknown): Promise<string> {
  const { message, path = dir } = cause as NodeJS.ErrnoException
  if (isForbidden(cause) && !isBusyFile(cause)) {
    const user = process.geteuid?.()
    const word = inShell(dir)
    const advice = user === undefined ? '' : `. As root: mkdir -p ${word} && chown -R ${user} ${word}`
    return `storage.dir: no permission: ${await describeOwner(path, stat, user)}${advice}`
  }
  if (errorCode(cause) === 'EROFS')
    return `storage.dir ${dir} is on a volume that is read-only; under systemd, ReadWritePaths= or StateDirectory= lets the node write there`
  const file = await findFileInPath(path)
  if (file === dir) return `storage.dir is a file: ${dir}`
  if (file !== undefined) return `storage.dir ${dir}: ${file} is a file, expected a directory`
  const link = await findDanglingLink(path)
  if (link !== undefined)
    return `storage.dir ${dir}: ${link} is a symbolic link to a path that does not exist`
  if ((cause as NodeJS.ErrnoException).syscall === 'mkdir') {
    return `storage.dir ${dir}: cannot create the directory: ${message}`
  }
  return `cannot open storage.dir ${dir}: ${withAdvice(message ?? String(cause), cause)}`
}

/**
 * Finds a file that stands where `path` needs a directory. For example, if `/srv/data` is a file, it is the result for
 * `/srv/data/log`.
 */
async function findFileInPath(path: string): Promise<string | undefined> {
  for (let at = path; dirname(at) !== at; at = dirname(at)) {
    const stats = await stat(at).catch(() => undefined)
    if (stats !== undefined) return stats.isDirectory() ? undefined : at
  }
  return undefined
}

/** Finds the nearest symbolic link at or above `path`, and returns it if its target cannot be found. */
async function findDanglingLink(path: string): Promise<string | undefined> {
  for (let at = path; dirname(at) !== at; at = dirname(at)) {
    const stats = await lstat(at).catch(() => undefined)
    if (stats?.isSymbolicLink() === true) return (await stat(at).catch(() => undefined)) ? undefined : at
  }
  return undefined
}

/**
 * Runs `decode` on bytes whose checksum is correct, and converts its errors. Bytes in a newer format cause
 * `UNSUPPORTED`. Malformed bytes cause `CORRUPTED`, in spite of their checksum.
 */
export function decodeOrRefuse<T>(file: string, offset: number, decode: () => T): T {
  try {
    return decode()
  } catch (error) {
    if (error instanceof NewerFormatError) throw newerFormat(file, error.problem)
    if (error instanceof MalformedError) throw corrupted({ file, offset, problem: error.message })
    throw error
  }
}
