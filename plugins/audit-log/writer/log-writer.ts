/**
 * Writes the log files, with synchronous calls, on a thread of its own. Entries that could not be written are kept, and
 * written before any newer ones. A partly written entry is removed, so that no other entry is appended to it.
 */
import { readdirSync, statSync, writeSync } from 'node:fs'
import { START, type Head } from '../chain/chain.ts'
import { Digest } from '../chain/digest.ts'
import { dayOf, logFiles, oldestKept, type LogFile } from '../files.ts'
import { openPseudonyms } from '../pseudonyms.ts'
import { jsonOf } from '../text.ts'
import { entriesIn, OWN, type Batch, type Entry, type Extra } from './batch.ts'
import { EntryJson, LineBuffer } from './entry-json.ts'
import { Inventory, ownFiles } from './inventory.ts'
import { isMissing, makeLogDirectory, OpenFile, syncDirectory, type WriteSync } from './open-file.ts'
import { describeRemoval, filesBeyond, sizeOf, unlinkUnlessBusy } from './removal.ts'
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
  /** For the entry of each start. */
  readonly incarnation?: string | undefined
  readonly rotateBytes: number
  readonly retentionDays: number
  readonly maxBytes?: number | undefined
  readonly plainKeys: boolean
  /** The key that signs the lines; undefined: they are not signed. */
  readonly key: string | undefined
  /** Time at which the log is opened, in milliseconds since 1970. */
  readonly nowMs: number
  /** True if a command has opened the log. An entry `audit.start` is then written only if a partial entry was cut off. */
  readonly isNodeStopped?: boolean | undefined
  /** State of the previous writer, if its thread ended unexpectedly. */
  readonly resumption?: Resumption | undefined
}

/** Number of entries between two pauses. Their lines take about 0.1 ms. */
const PAUSE_ENTRIES = 64

/** Error codes of a full disk and an exhausted quota. */
const FULL: ReadonlySet<string | undefined> = new Set(['ENOSPC', 'EDQUOT'])

/** With `maxBytes`, the log is split into at least this many files, so that a removal takes only a small part of it. */
const MIN_FILES = 8
/** Bytes allowed for the last entry of a file, which may exceed the size for rotation. */
const LAST_ENTRY_BYTES = 2048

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
  #json: EntryJson | undefined
  #head: Head = START
  #open: OpenFile | undefined
  /** The newest file, even if opening its successor failed. */
  #last: LogFile | undefined
  readonly #inventory = new Inventory()
  #lock: LockResult | undefined
  /** Id of the directory in which the log was last continued. */
  #directoryId: string | undefined
  readonly #waiting: Backlog = { lists: [], from: 0 }
  /** Entries about removed files. They are written before `#waiting`, because the log does not verify without them. */
  readonly #removals: Backlog = { lists: [], from: 0 }
  readonly room: Room
  readonly #rotateBytes: number
  /** The file that was current when `maxBytes` was last applied. */
  #trimmedAt: LogFile | undefined
  /** Time of the newest entry. The writer has no clock, because that of a simulated node is not the system's. */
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

  /** Size of that file in bytes. */
  get bytes(): number {
    return this.#open?.bytes ?? 0
  }

  /** Whether everything written has been synced to disk. */
  get isSynced(): boolean {
    return this.#open?.isSynced !== false
  }

  /** Returns the number of entries that were written, and were found missing since the last call. */
  takeLost(): number {
    return this.#inventory.takeLost()
  }

  /** Counts the entries of files that are gone. Throws if the current file is affected; `append` then starts a new one. */
  check(lock: LockResult | undefined = this.#lock): void {
    this.#lock = lock
    if (this.#json === undefined) return
    this.room.refresh()
    this.#checkOpenFile()
    this.#inventory.compare(this.#files())
  }

  /**
   * Writes the waiting entries, and `entries`. Throws if the disk reports an error; the entries are kept then,
   * and the next call tries again.
   *
   * @param pause called after every 64 entries.
   */
  append(entries: readonly Entry[] = [], pause?: () => void): void {
    if (entries.length > 0) this.#waiting.lists.push(entries)
    this.#openLog()
    if (this.#open?.isInDoubt === true) this.sync()
    // Without a file, success would not show that the log can be written.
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

  #writeBacklog(backlog: Backlog, pause?: () => void): void {
    const lines = this.#lines
    lines.clear()
    let head = this.#head
    const flush = (): void => {
      if (lines.length === 0) return
      this.#checkOpenFile()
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
    const oldest = oldestKept(nowMs, this.#options.retentionDays)
    const isExpired = ({ day }: LogFile): boolean => day < oldest
    const expired = this.#files().some(isExpired) ? this.#closedFiles().filter(isExpired) : []
    const removed = expired.length === 0 ? [] : this.#remove([expired], nowMs)
    this.#trimmedAt = undefined
    this.room.refresh()
    return { removed: [...removed, ...this.#trim(nowMs)] }
  }

  /** Removes the oldest files until the others take at most `bytes`. @param user the caller, for the entries. */
  prune(bytes: number, nowMs: number, user?: string): Removed {
    this.#openLog()
    // If the disk has no room even for an empty file, the older files are still removed.
    if (this.bytes > bytes) unlessFull(() => this.#startFile(nowMs))
    return { removed: this.#shrinkClosed(bytes - this.bytes, nowMs, user) }
  }

  /** Applies `maxBytes` once for each new file, and leaves space for that file to fill. Returns the removed names. */
  #trim(nowMs: number): string[] {
    const { maxBytes } = this.#options
    const removed: string[] = []
    if (maxBytes === undefined) return removed
    // The entries about a removal may start another file.
    while (this.#trimmedAt !== this.#last) {
      this.#trimmedAt = this.#last
      const names = this.#shrinkClosed(maxBytes - this.#rotateBytes - LAST_ENTRY_BYTES, nowMs)
      if (names.length === 0) break
      removed.push(...names)
    }
    return removed
  }

  /** Reduces the closed files to `bytes`. Each gets its own entry, so the log verifies after a crash between two removals. */
  #shrinkClosed(bytes: number, nowMs: number, user?: string): string[] {
    const groups = filesBeyond(this.#closedFiles(), bytes).map((file) => [file])
    return groups.length === 0 ? [] : this.#remove(groups, nowMs, user)
  }

  /**
   * Writes an entry for each group of files, removes the files, and returns their names. A file is removed first only while the
   * disk has no room for the entries. A file that another program has open stays until the next call, with all later ones.
   */
  #remove(groups: readonly (readonly LogFile[])[], nowMs: number, user?: string): string[] {
    const entries = groups.map((files) =>
      ownEntry('audit.removed', nowMs, { metadata: describeRemoval(files) }, user),
    )
    // Earlier entries keep their place in the order if they fit.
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
    const own = ownFiles(all, this.#head, this.#options.node)
    return all.filter(({ name }) => own.has(name) && name !== this.#last?.name)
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

  /** Opens the log at the end of its chain. A partial entry that a crash has left there is cut off. */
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
      this.#inventory.load(ownFiles(files, this.#head, this.#options.node))
    }
    this.#json = json
    if (this.#options.isNodeStopped === true && cut === 0) return
    // The start entry comes first: it shows where this run continues the log, and whether the log can be written.
    const facts = { ...(incarnation && { incarnation }), ...(cut > 0 && { cut_bytes: cut }) }
    const metadata = Object.keys(facts).length === 0 ? undefined : jsonOf(facts)
    const left = resumption === undefined ? [] : unwritten(resumption, this.#head)
    this.#waiting.lists.unshift([ownEntry('audit.start', nowMs, { metadata }), ...left])
  }

  /** Reads the key of the pseudonyms again, since it may have been destroyed. */
  #openDirectory(): EntryJson {
    const { dir, node, plainKeys } = this.#options
    if (this.#lock === undefined) makeLogDirectory(dir)
    this.#checkDirectory()
    return new EntryJson(node, plainKeys ? undefined : openPseudonyms(dir))
  }

  /** Throws unless the path leads to the locked directory, and that contains no other log. */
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
    // If the clock was set back, writing does not return to an older file.
    return open.bytes + moreBytes >= this.#rotateBytes || atMs >= open.endsMs
  }

  #startFile(atMs: number): void {
    const today = dayOf(atMs)
    const day = this.#last !== undefined && this.#last.day > today ? this.#last.day : today
    // A failed fsync can only be repeated while the file is open.
    this.sync()
    const before = this.#open
    this.#json = this.#openDirectory()
    this.#open = OpenFile.create(this.#options.dir, day, this.#last, this.#writeSync)
    this.#last = this.#open.file
    // If this fails, the error is reported, and the log continues in the new file.
    before?.close()
  }

  /** Throws if another process has changed the current file, which is then not used any more. */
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

/** Returns the entries that are not in the log yet. @param head of the log when the next writer opens it. */
export function unwritten({ after, ownEntries, batches }: Resumption, { seq }: Head): Entry[] {
  // If in doubt, an entry is written twice rather than lost.
  const written = after === undefined ? 0 : Math.max(0, seq - after - ownEntries)
  return batches.flatMap(entriesIn).slice(written)
}
