/**
 * An exclusive lock on a file, which the kernel releases when the process ends for whatever reason. Node.js has no function
 * for it, but SQLite, which is part of Node.js, takes one on every platform: a transaction that is begun and never committed
 * holds the lock. Nothing is written to the file.
 *
 * On POSIX systems a process loses the lock when it closes any descriptor of the file, so only SQLite may open it.
 */
import fs from 'node:fs'
import { dirname, join } from 'node:path'
import type * as Sqlite from 'node:sqlite'
import { withoutWarnings } from '../../../system/without-warnings.ts'

const FILE_MODE = 0o600
/**
 * Two processes that request the lock at the same time may refuse each other, so SQLite retries for this long. It blocks the
 * thread meanwhile, but only if the lock is taken.
 */
const TIMEOUT_MS = 100

const SQLITE_BUSY = 5
/** SQLITE_READONLY and SQLITE_CANTOPEN: `notWritableError` finds the cause. */
const NOT_WRITABLE: readonly unknown[] = [8, 14]
const SQLITE_TEXTS = [
  ['database is locked', SQLITE_BUSY],
  ['attempt to write a readonly database', 8],
  ['unable to open database file', 14],
] as const

export interface KernelLock {
  release(): void
}

/**
 * Undefined: another process or thread holds the lock. `unsupported`: the runtime or the file system has no such
 * locks.
 *
 * @param mayBlock false: does not wait for `TIMEOUT_MS`.
 */
export function lockFile(path: string, mayBlock: boolean): KernelLock | 'unsupported' | undefined {
  const sqlite = loadSqlite()
  if (sqlite === undefined) return 'unsupported'
  const lock = attemptLock(sqlite, path, mayBlock ? TIMEOUT_MS : 0)
  return lock ?? (hasLocks(sqlite, path) ? undefined : 'unsupported')
}

/** Undefined if Node.js was built or started without SQLite. Suppresses the warning that some versions emit for it. */
const loadSqlite = (): typeof Sqlite | undefined =>
  withoutWarnings(() => process.getBuiltinModule('node:sqlite'))

function attemptLock(
  { DatabaseSync }: typeof Sqlite,
  path: string,
  timeoutMs: number,
): KernelLock | undefined {
  const isNew = !fs.existsSync(path)
  let database: Sqlite.DatabaseSync | undefined
  try {
    database = new DatabaseSync(path)
    // The journal stays in memory: a killed process would leave a journal file behind.
    database.exec(`PRAGMA busy_timeout = ${timeoutMs}; PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE`)
    if (isNew) fs.chmodSync(path, FILE_MODE)
    return held(database)
  } catch (error) {
    database?.close()
    const errcode = sqliteCodeOf(error as Error)
    if (errcode === SQLITE_BUSY) return undefined
    throw NOT_WRITABLE.includes(errcode) ? notWritableError(path) : error
  }
}

/** Deno passes on only the text that SQLite has for a code. */
function sqliteCodeOf({ errcode, message }: Error & { readonly errcode?: number }): number | undefined {
  return errcode ?? SQLITE_TEXTS.find(([text]) => message.startsWith(text))?.[1]
}

/** SQLite does not report the cause; creating a directory next to the file yields the system's error. */
function notWritableError(path: string): unknown {
  try {
    fs.closeSync(fs.openSync(dirname(path), 'r'))
    fs.rmdirSync(fs.mkdtempSync(`${path}.`))
  } catch (error) {
    return error
  }
  const message = `EACCES: permission denied, open '${path}'`
  return Object.assign(new Error(message), { code: 'EACCES', syscall: 'open', path })
}

/** The caller must keep a reference: garbage collection closes the database and releases the lock. */
function held(database: Sqlite.DatabaseSync): KernelLock {
  return { release: () => database.close() }
}

/**
 * SQLite also reports "busy" if the file system has no locks. Locking a new file, which no other process uses, distinguishes
 * the two cases.
 */
function hasLocks(sqlite: typeof Sqlite, path: string): boolean {
  const dir = fs.mkdtempSync(`${path}.`)
  try {
    const lock = attemptLock(sqlite, join(dir, 'probe'), 0)
    lock?.release()
    return lock !== undefined
  } finally {
    fs.rmSync(dir, { recursive: true, force: true, maxRetries: 3 })
  }
}
