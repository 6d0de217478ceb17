/**
 * Appends the entries of the audit log to its files, starts new files, and removes old ones. All I/O is synchronous,
 * because the writer normally has a thread of its own, where writer-handler.ts calls it. The command line also uses it,
 * to prune the log of a stopped node.
 *
 * Each entry is one line of JSON, with a sequence number and the hash of the entry before it. So the entries form a
 * chain across all files. The head is the sequence number and the hash of the newest entry. Entries go to the current
 * file, and the older files are called closed. A new file begins each day, and when the current file has reached its
 * size limit.
 *
 * The chain has to stay verifiable whatever happens to the disk:
 *
 * - If a write fails, its entries stay in a backlog, and the next attempt continues with them.
 * - A partly written entry is cut off, so that the next entry does not continue its line.
 * - When old files are removed, an entry `audit.removed` says where the chain now begins. Otherwise the removal would
 *   look like tampering.
 * - The node locks the directory, because two writers would break the chain. The writer throws if it finds that another
 *   process has replaced the directory or changed the current file.
 */
import { readdirSync, statSync, writeSync } from 'node:fs'
import { MAX_GAP_MS } from '../../../engine/helpers/ages.ts'
import { START, type Head } from '../chain/chain.ts'
import { Digest } from '../chain/digest.ts'
import { DAY_MS, dayOf, dayStartOf, isMissing, logFiles, type LogFile } from '../files.ts'
import { openPseudonyms } from '../pseudonyms.ts'
import { jsonOf } from '../text.ts'
import { entriesIn, OWN, type Batch, type Entry, type Extra } from './batch.ts'
import { EntryJson, LineBuffer } from './entry-json.ts'
import { Inventory, ownFiles } from './inventory.ts'
import { makeLogDirectory, OpenFile, syncDirectory, type WriteSync } from './open-file.ts'
import { countExpired, describeRemoval, filesBeyond, sizeOf, unlinkUnlessBusy } from './removal.ts'
import { Room } from './room.ts'
import { isContinuable, newestHead, tailOf } from './tail.ts'

/** Result of the node's last attempt to lock the directory: its device and inode as `id`, or the error. */
export type LockResult =
  | { readonly id: string; readonly error?: undefined; readonly code?: undefined }
  | { readonly id?: undefined; readonly error: string; readonly code: string | undefined }

export interface WriterOptions {
  readonly dir: string
  /** Undefined on a simulated node, which locks nothing: the writer then creates the directory itself. */
  readonly lock?: LockResult | undefined
  readonly node: string
  /** An id that changes when the node starts without its earlier data. It is recorded in the entry `audit.start`. */
  readonly incarnation?: string | undefined
  readonly rotateBytes: number
  readonly retentionDays: number
  readonly maxBytes?: number | undefined
  readonly plainKeys: boolean
  /** The key that signs the lines; undefined: they are not signed. */
  readonly key: string | undefined
  /** Time at which the log is opened, in milliseconds since 1970. */
  readonly nowMs: number
  /**
   * True if the command line has opened the log of a stopped node. An entry `audit.start` is then written only if a
   * partial entry was cut off.
   */
  readonly isNodeStopped?: boolean | undefined
  /** State of the previous writer, if its thread ended unexpectedly. */
  readonly resumption?: Resumption | undefined
}

/** The number of entries between two calls of `pause` (see `append`). Building their lines takes about 0.1 ms. */
const PAUSE_ENTRIES = 64

/** Error codes of a full disk and an exhausted quota. */
const FULL: ReadonlySet<string | undefined> = new Set(['ENOSPC', 'EDQUOT'])

/** With `maxBytes`, the log is split into at least this many files, so that a removal takes only a small part of it. */
const MIN_FILES = 8
/** A file can exceed its size limit by its last entry. `#trim` reserves this many bytes for that entry. */
const LAST_ENTRY_BYTES = 2048

/**
 * Returns how long the log may be without an entry, before it gets an entry `audit.idle`. Retention would otherwise take
 * the quiet time for a jump of the clock, and not count it.
 */
const idleMs = (retentionDays: number): number =>
  Math.min(MAX_GAP_MS - DAY_MS, (retentionDays - 0.5) * DAY_MS)

/** Entries that wait to be written. `from` is the index of the first unwritten entry in the first list. */
interface Backlog {
  readonly lists: (readonly Entry[])[]
  from: number
}

/** Result of a cleanup. */
export interface Removed {
  /** Names of the removed files. */
  readonly removed: readonly string[]
}

export class LogWriter {
  readonly #options: WriterOptions
  readonly #writeSync: WriteSync
  readonly #digest: Digest
  readonly #lines = new LineBuffer()
  /**
   * Turns entries into JSON. It is undefined until `#openLog` has succeeded, so it also shows whether the log is open.
   */
  #json: EntryJson | undefined
  /** The newest entry in the files. While writing, it advances only after the lines have been written successfully. */
  #head: Head = START
  /** The current file. If it is set, it is the file `#last`. If it is undefined, the next entry starts a new file. */
  #open: OpenFile | undefined
  /** The newest file. It stays set when that file is no longer open, or when the next file could not be created. */
  #last: LogFile | undefined
  /**
   * The start of the day of the current file's entries, or undefined if it has none. After a wrong date, that is not the
   * day in the file's name.
   */
  #openDayMs: number | undefined
  /** Knows which entries each file has, so that they can be counted as lost if the file disappears. */
  readonly #inventory = new Inventory()
  #lock: LockResult | undefined
  /** The device and inode of the directory at the last successful `#checkDirectory`. */
  #directoryId: string | undefined
  readonly #waiting: Backlog = { lists: [], from: 0 }
  /**
   * Unwritten `audit.removed` entries. `append` writes them before `#waiting`, because the log does not verify without
   * them.
   */
  readonly #removals: Backlog = { lists: [], from: 0 }
  /** Keeps the log from taking the disk space that the store needs. */
  readonly room: Room
  readonly #rotateBytes: number
  /** The file that was current when `maxBytes` was last applied. */
  #trimmedAt: LogFile | undefined
  /**
   * The time of the newest entry, which serves as the present time. The writer does not read the system's clock,
   * because a simulated node has a clock of its own.
   */
  #newestMs: number

  /** @param write called instead of `fs.writeSync`. */
  constructor(options: WriterOptions, write: WriteSync = writeSync) {
    this.#options = options
    this.#lock = options.lock
    this.#rotateBytes = Math.min(options.rotateBytes, (options.maxBytes ?? Infinity) / MIN_FILES)
    this.#newestMs = options.nowMs
    this.room = new Room(options.dir, options.maxBytes, () =>
      this.#files().reduce((sum, file) => sum + sizeOf(file), 0),
    )
    this.#writeSync = write
    this.#digest = new Digest(options.key)
  }

  get head(): Head {
    return this.#head
  }

  get file(): string | undefined {
    return this.#last?.name
  }

  /** The size of the current file in bytes, or 0 if no file is open. */
  get bytes(): number {
    return this.#open?.bytes ?? 0
  }

  /** Whether everything written has been synced to disk. */
  get isSynced(): boolean {
    return this.#open?.isSynced !== false
  }

  /** Returns how many written entries have been found missing from the files since the last call. */
  takeLost(): number {
    return this.#inventory.takeLost()
  }

  /**
   * Looks for files that another process has removed, and counts their entries as lost. Throws if the current file was
   * removed or changed. `append` then starts a new file. Checks nothing until the log has been opened.
   *
   * @param lock the result of the node's latest attempt to lock the directory.
   */
  check(lock: LockResult | undefined = this.#lock): void {
    this.#lock = lock
    if (this.#json === undefined) return
    this.room.refresh()
    this.#checkOpenFile()
    this.#inventory.compare(this.#files())
  }

  /**
   * Writes the backlog, and then `entries`. Throws if the disk reports an error. The unwritten entries then stay in the
   * backlog, and the next call tries again.
   *
   * @param pause called after every 64 entries, so that this thread can leave the CPU to the node for a moment.
   */
  append(entries: readonly Entry[] = [], pause?: () => void): void {
    if (entries.length > 0) this.#waiting.lists.push(entries)
    this.#openLog()
    if (this.#open?.isInDoubt === true) this.sync()
    // A call without entries tests whether the log can be written. If no file is open, create one, or the test would
    // prove nothing.
    if (this.#open === undefined && this.#waiting.lists.length === 0) this.#startFile(0)
    this.#writeBacklog(this.#removals)
    try {
      this.#writeBacklog(this.#waiting, pause)
    } catch (error) {
      // A large batch may have exceeded `maxBytes`. Removing the oldest files then makes room for the rest of it.
      if (isFull(error) && this.#trim(this.#newestMs).length > 0) return this.append()
      throw error
    }
    this.#trim(this.#newestMs)
  }

  /**
   * Writes a backlog in chunks of lines, and starts new files where needed. The backlog advances only past lines that
   * have been written, so after an error the next call continues at the right entry.
   */
  #writeBacklog(backlog: Backlog, pause?: () => void): void {
    const lines = this.#lines
    lines.clear()
    let head = this.#head
    const flush = (): void => {
      if (lines.length === 0) return
      this.#checkOpenFile()
      // Entries about removals may exceed the log's share of the disk, because removing files is how space is freed.
      if (backlog !== this.#removals) this.room.check(lines.length)
      this.#open!.write(lines.bytes)
      this.room.wrote(lines.length)
      this.#inventory.add(this.#last!.name, this.#head.seq + 1, head.seq)
      this.#head = head
      lines.clear()
    }
    while (backlog.lists.length > 0) {
      const [first] = backlog.lists as [readonly Entry[]]
      for (let at = backlog.from; at < first.length; at++) {
        const entry = first[at]!
        if (this.#needsNewFile(entry.atMs, lines.length)) {
          flush()
          backlog.from = at
          this.#startFile(entry.atMs)
        }
        this.#newestMs = entry.atMs
        this.#openDayMs ??= dayStartOf(entry.atMs)
        head = lines.add(head, this.#digest, this.#json!.of(entry))
        if (at % PAUSE_ENTRIES === PAUSE_ENTRIES - 1) pause?.()
        if (!lines.isFull) continue
        flush()
        backlog.from = at + 1
      }
      flush()
      backlog.lists.shift()
      backlog.from = 0
    }
  }

  sync(): void {
    if (this.#open?.isInDoubt === true) this.#checkOpenFile()
    this.#open?.sync()
  }

  /** Starts a new file immediately. */
  rotate(nowMs: number): void {
    this.append()
    this.#startFile(nowMs)
  }

  /** Removes the files of this log whose retention period has expired, and those beyond `maxBytes`. */
  cleanup(nowMs: number): Removed {
    this.#openLog()
    const { node, retentionDays } = this.#options
    if (Math.abs(nowMs - this.#newestMs) >= idleMs(retentionDays)) {
      this.#newestMs = nowMs
      this.#waiting.lists.push([ownEntry('audit.idle', nowMs, {})])
    }
    const all = this.#files()
    const spans = ownFiles(all, this.#head, node)
    const files = all.filter(({ name }) => spans.has(name))
    const lastMs = files.map(({ name }) => spans.get(name)!.lastMs)
    const expired = files
      .slice(0, countExpired(lastMs, nowMs, retentionDays))
      .filter(({ name }) => name !== this.#last?.name)
    const removed = expired.length === 0 ? [] : this.#remove([expired], nowMs)
    this.#trimmedAt = undefined
    this.room.refresh()
    return { removed: [...removed, ...this.#trim(nowMs)] }
  }

  /**
   * Removes the oldest files until the others take at most `bytes`. If the current file alone is larger, a new file is
   * started first, so that the large file can be removed too.
   *
   * @param user the caller, who is named in the `audit.removed` entries.
   */
  prune(bytes: number, nowMs: number, user?: string): Removed {
    this.#openLog()
    // If the disk has no room even for an empty file, the older files are still removed.
    if (this.bytes > bytes) unlessFull(() => this.#startFile(nowMs))
    return { removed: this.#shrinkClosed(bytes - this.bytes, nowMs, user) }
  }

  /**
   * Enforces `maxBytes`, and returns the names of the removed files. It removes enough old files that the current file
   * can grow to its full size, so it needs to act only once for each new file.
   */
  #trim(nowMs: number): string[] {
    const { maxBytes } = this.#options
    const removed: string[] = []
    if (maxBytes === undefined) return removed
    // This is a loop because writing the `audit.removed` entries may itself start another file.
    while (this.#trimmedAt !== this.#last) {
      this.#trimmedAt = this.#last
      const names = this.#shrinkClosed(maxBytes - this.#rotateBytes - LAST_ENTRY_BYTES, nowMs)
      if (names.length === 0) break
      removed.push(...names)
    }
    return removed
  }

  /**
   * Removes the oldest closed files until the rest take at most `bytes`. Each file gets its own `audit.removed` entry,
   * so that the log still verifies after a crash between two removals.
   */
  #shrinkClosed(bytes: number, nowMs: number, user?: string): string[] {
    const groups = filesBeyond(this.#closedFiles(), bytes).map((file) => [file])
    return groups.length === 0 ? [] : this.#remove(groups, nowMs, user)
  }

  /**
   * Removes files, with one `audit.removed` entry for each group, and returns the names of the removed files.
   *
   * Normally the entries are written and synced first. If the disk is too full for that, the removal begins anyway, and
   * the entries are tried again after each file. If a file cannot be removed because another program has it open, as on
   * Windows, that file and all later files stay until the next call.
   */
  #remove(groups: readonly (readonly LogFile[])[], nowMs: number, user?: string): string[] {
    const entries = groups.map((files) =>
      ownEntry('audit.removed', nowMs, { metadata: describeRemoval(files) }, user),
    )
    // Entries that are already waiting happened before this removal, so write them first if the disk has room.
    const writeEarlier = (): boolean => unlessFull(() => this.#writeBacklog(this.#waiting))
    const record = (): void => {
      this.#writeBacklog(this.#removals)
      this.sync()
    }
    writeEarlier()
    this.#removals.lists.push(entries)
    let isRecorded = false
    const removed: string[] = []
    for (const { name, path } of groups.flat()) {
      isRecorded ||= unlessFull(record)
      this.#checkDirectory()
      if (!unlinkUnlessBusy(path)) break
      removed.push(name)
      this.#inventory.forget(name)
    }
    this.room.refresh()
    if (!isRecorded) {
      writeEarlier()
      record()
    }
    syncDirectory(this.#options.dir)
    return removed
  }

  /** The files of this log except the current one, oldest first. */
  #closedFiles(): LogFile[] {
    const all = this.#files()
    const ownSpans = ownFiles(all, this.#head, this.#options.node)
    return all.filter(({ name }) => ownSpans.has(name) && name !== this.#last?.name)
  }

  close(): void {
    const open = this.#open
    this.#open = undefined
    open?.close()
  }

  #files(): LogFile[] {
    const { dir } = this.#options
    try {
      return logFiles(dir, readdirSync(dir))
    } catch (error) {
      if (isMissing(error)) return []
      throw error
    }
  }

  /**
   * Opens the log at the end of its chain, unless it is open already. A partial entry that a crash has left there is
   * cut off. Throws if the node could not lock the directory.
   */
  #openLog(): void {
    if (this.#lock?.error !== undefined) throw lockError(this.#lock)
    if (this.#json !== undefined) return
    const { nowMs, resumption, incarnation } = this.#options
    let cut = 0
    const json = this.#openDirectory()
    const files = this.#files()
    const newest = files.at(-1)
    if (newest !== undefined) {
      const tail = tailOf(newest)
      this.#head = newestHead(files)
      if (isContinuable(newest, tail)) {
        this.#open = OpenFile.continue(newest, tail.wholeBytes, this.#writeSync)
        cut = tail.tornBytes
      }
      this.#last = newest
      const spans = ownFiles(files, this.#head, this.#options.node)
      const lastMs = spans.get(newest.name)?.lastMs
      if (lastMs !== undefined) this.#openDayMs = dayStartOf(lastMs)
      this.#inventory.load(spans)
    }
    this.#json = json
    if (this.#options.isNodeStopped === true && cut === 0) return
    // The start entry comes first: it shows where this run continues the log, and whether the log can be written.
    const facts = { ...(incarnation && { incarnation }), ...(cut > 0 && { cut_bytes: cut }) }
    const metadata = Object.keys(facts).length === 0 ? undefined : jsonOf(facts)
    const left = resumption === undefined ? [] : unwritten(resumption, this.#head)
    this.#waiting.lists.unshift([ownEntry('audit.start', nowMs, { metadata }), ...left])
  }

  /**
   * Checks the directory, and returns a new `EntryJson`. Unless `plainKeys` is set, entries show pseudonyms in place of
   * the store's keys. The secret for these pseudonyms is a file in the directory. It is read again each time, because
   * an operator may have destroyed it.
   */
  #openDirectory(): EntryJson {
    const { dir, node, plainKeys } = this.#options
    if (this.#lock === undefined) makeLogDirectory(dir)
    this.#checkDirectory()
    return new EntryJson(node, plainKeys ? undefined : openPseudonyms(dir))
  }

  /**
   * Throws unless `dir` is still the directory that the node has locked. Checks nothing on a simulated node.
   *
   * If the directory is replaced while the node runs, the node locks the new one. This method then accepts the new
   * directory only if it has no entries, or if its log ends at `#head`.
   */
  #checkDirectory(): void {
    const { dir } = this.#options
    const lock = this.#lock
    if (lock === undefined) return
    if (lock.error !== undefined) throw lockError(lock)
    const { dev, ino } = statSync(dir, { bigint: true })
    if (`${dev}:${ino}` !== lock.id) throw new Error(`${dir} was replaced by another process`)
    if (this.#json !== undefined && lock.id !== this.#directoryId) {
      const { seq, hash } = newestHead(this.#files())
      if (seq > 0 && hash !== this.#head.hash)
        throw new Error(
          `${dir} was replaced and contains another log; move its files aside, or restart the node to continue that log`,
        )
    }
    this.#directoryId = lock.id
  }

  #needsNewFile(atMs: number, moreBytes: number): boolean {
    const open = this.#open
    if (open === undefined) return true
    if (open.bytes + moreBytes >= this.#rotateBytes || atMs >= open.endsMs) return true
    // Retention dates a file by its last entry, so a file must not mix days. But the day before is accepted, because
    // entries can be slightly out of order around midnight.
    const dayMs = this.#openDayMs
    return dayMs !== undefined && (atMs >= dayMs + DAY_MS || atMs < dayMs - DAY_MS)
  }

  #startFile(atMs: number): void {
    const today = dayOf(atMs)
    // Names never go back, because their order is the order of the chain.
    const day = this.#last !== undefined && this.#last.day > today ? this.#last.day : today
    // Sync the old file before leaving it, because a failed fsync can be repeated only while the file is open.
    this.sync()
    const before = this.#open
    this.#json = this.#openDirectory()
    this.#open = OpenFile.create(this.#options.dir, day, this.#last, this.#writeSync)
    this.#last = this.#open.file
    this.#openDayMs = undefined
    // If this fails, the error is reported, and the log continues in the new file.
    before?.close()
  }

  /**
   * Throws if another process has changed, moved or removed the current file. The file is then closed, and its missing
   * entries are counted as lost.
   */
  #checkOpenFile(): void {
    const open = this.#open
    if (open === undefined || open.isOwn) return
    this.#open = undefined
    try {
      open.close()
    } catch {} // the error below is the more useful one
    this.#inventory.recount(open.file)
    this.#inventory.compare(this.#files())
    throw new Error(
      `${open.file.path} was changed, moved or removed by another process; if that is another node, give each node its own directory`,
    )
  }
}

const isFull = (error: unknown): boolean => FULL.has((error as NodeJS.ErrnoException).code)

/** Runs `write`, and returns false if the disk has no room for it. */
function unlessFull(write: () => void): boolean {
  try {
    write()
    return true
  } catch (error) {
    if (isFull(error)) return false
    throw error
  }
}

const lockError = ({ error, code }: LockResult): Error => Object.assign(new Error(error), { code })

/** An entry that the log writes about itself. */
export function ownEntry(operation: string, atMs: number, extra: Extra, user?: string): Entry {
  return { kind: { ...OWN, operation, user }, atMs, revision: 0, keys: undefined, extra }
}

/**
 * The state of a writer whose thread has ended, so that the next one can write the entries that are missing in the log.
 */
export interface Resumption {
  /**
   * Sequence number of the newest entry when the writer last confirmed that everything was written; undefined if it
   * never did.
   */
  readonly after: number | undefined
  /** Maximum number of entries about the log itself that the writer may have added since. */
  readonly ownEntries: number
  /** Batches that were sent since, in order. */
  readonly batches: readonly Batch[]
}

/**
 * Returns the entries that the previous writer was sent, but has not written. Suppose that it last confirmed entry 100,
 * and the log now ends at 107. If one of these 7 entries may be about the log itself (`ownEntries` is 1), the first 6
 * entries of the batches count as written.
 *
 * @param head the head of the log when the next writer opens it.
 */
export function unwritten({ after, ownEntries, batches }: Resumption, { seq }: Head): Entry[] {
  // If in doubt, an entry is written twice rather than lost.
  const written = after === undefined ? 0 : Math.max(0, seq - after - ownEntries)
  return batches.flatMap(entriesIn).slice(written)
}
