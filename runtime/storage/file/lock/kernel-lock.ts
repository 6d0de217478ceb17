/**
 * Takes an exclusive lock on a file, which lock.ts uses to keep other processes out of a directory. The lock belongs to
 * the operating system's kernel, which releases it when the process ends, even after a crash.
 *
 * Node.js has no function for file locks. But it includes SQLite, which locks its database file on every platform. So
 * this file opens the lock file as an empty database, begins an exclusive transaction, and never commits it. The lock
 * is held until the database is closed. Nothing is written to the file.
 *
 * Only SQLite may open the lock file. On POSIX systems, a process loses the lock when it closes any descriptor of the
 * file, so even a `readFile` would release the lock.
 */
import fs from 'node:fs'
import { dirname, join } from 'node:path'
import type * as Sqlite from 'node:sqlite'
import { withoutWarnings } from '../../../system/without-warnings.ts'

const FILE_MODE = 0o600
/**
 * How long SQLite tries again if the file is locked. Without these retries, two processes that request the lock at the
 * same time could refuse each other. SQLite blocks the thread while it waits, but a free lock needs no wait.
 */
const TIMEOUT_MS = 100

const SQLITE_BUSY = 5
/** The codes SQLITE_READONLY and SQLITE_CANTOPEN. SQLite gives no cause for them, so `notWritableError` finds one. */
const NOT_WRITABLE: readonly unknown[] = [8, 14]
/** SQLite's message for each of the codes above, for `sqliteCodeOf`. */
const SQLITE_TEXTS = [
  ['database is locked', SQLITE_BUSY],
  ['attempt to write a readonly database', 8],
  ['unable to open database file', 14],
] as const

export interface KernelLock {
  release(): void
}

/**
 * Locks the file, and creates it if necessary. Returns undefined if another process or thread holds the lock. Returns
 * `unsupported` if the runtime has no SQLite, or the file system has no locks.
 *
 * @param mayBlock whether to wait up to `TIMEOUT_MS` if the file is locked.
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

/** Returns the lock, or undefined if SQLite reports that the file is busy. */
function attemptLock(
  { DatabaseSync }: typeof Sqlite,
  path: string,
  timeoutMs: number,
): KernelLock | undefined {
  const isNew = !fs.existsSync(path)
  let database: Sqlite.DatabaseSync | undefined
  try {
    database = new DatabaseSync(path)
    // Keep SQLite's journal in memory, because a killed process would otherwise leave a journal file behind.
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

/** Returns SQLite's code for an error. Deno's errors lack `errcode`, so there the code is found from the message. */
function sqliteCodeOf({ errcode, message }: Error & { readonly errcode?: number }): number | undefined {
  return errcode ?? SQLITE_TEXTS.find(([text]) => message.startsWith(text))?.[1]
}

/**
 * Finds out why SQLite could not open or write the file, because SQLite does not report the cause. To get the system's
 * own error, this function opens the parent directory, and creates a temporary directory there. If both steps succeed,
 * it blames the permissions of the file itself.
 */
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
 * Tells whether the file system supports locks. SQLite reports "busy" both if another process holds the lock and if the
 * file system has no locks. To tell the two apart, this tries to lock a new file, which no other process uses.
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
