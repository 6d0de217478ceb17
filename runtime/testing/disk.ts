/**
 * A disk in memory that can fail like a real one, to test that the storage survives crashes. Each simulated computer
 * (computer.ts) has one, and tests of the storage also use it directly. The disk can be full, write less than
 * requested, or fail a write. It can also fail an fsync and then treat the unwritten data as clean, so that the next
 * fsync succeeds without writing that data.
 *
 * The disk keeps two states. The live state is what a process sees, as if through the page cache. The durable state is
 * what has been synced. `Inode` keeps both states for the contents of one file, and this file keeps both for the
 * directory entries, which map paths to inodes.
 *
 * A simulated crash has two steps:
 *
 * 1. Stop the disk, either at once with `crash()`, or at a chosen operation by setting `crashAt`. Operations that begin
 *    afterwards never complete. `crash()` also interrupts the pending operations, while `crashAt` lets them complete.
 * 2. Get a new disk for the restart. `processCrash` returns one with the live state intact. `powerLoss` returns one
 *    with the durable state, plus a random subset of the sectors and directory entries that were not synced.
 */
import { dirname, sep } from 'node:path'

import type { Disk, DiskFile, Done, OpenMode } from '../storage/file/disk.ts'
import { BLOCK, Inode } from './inode.ts'

/** The kind of a disk operation. A scheduler can use it to decide how long the operation takes. */
export type Work = 'open' | 'read' | 'write' | 'sync' | 'size' | 'resize' | 'close' | 'space' | DirectoryWork
type DirectoryWork = 'rename' | 'unlink' | 'list' | 'makeDir' | 'syncDir'

/** The creation, renaming or deletion of a file in `dir`. `apply` performs it on a map of directory entries. */
interface DirChange {
  readonly dir: string
  readonly apply: (names: Map<string, Inode>) => void
}

/** Functions with which a test injects faults. */
export interface Faults {
  /** Called before each write. It may throw to fail the write, or return a number to limit the bytes written. */
  write?: (path: string, bytes: number) => number | undefined
  /** Called before each fsync. If it throws, the fsync fails, and later ones do not write that unsynced data either. */
  sync?: (path: string) => void
  /** Called before each fsync of a directory. If it throws, the fsync fails, but a later one can sync the changes. */
  syncDir?: (dir: string) => void
}

/** When a disk performs an operation, and how it delivers the result. */
export interface DiskScheduler {
  /** Calls `run` at the time when the operation is to take effect. `bytes` is the size of a write, or else 0. */
  later(run: () => void, work: Work, bytes: number): void
  /** Calls `answer`, which gives the result to the caller. A simulation delays this while the process is paused. */
  hand(answer: () => void): void
}

const AT_ONCE: DiskScheduler = { later: queueMicrotask, hand: (answer) => answer() }

/** Converts a path to the form that this disk uses, with `/` as the separator on Windows too. */
export const nameOf = (path: string): string => (sep === '/' ? path : path.replaceAll(sep, '/'))

export class CrashDisk implements Disk {
  /** The live directory entries: the file at each path, as a process sees it. */
  names = new Map<string, Inode>()
  /** The directory entries that have been synced. */
  durableNames = new Map<string, Inode>()
  readonly dirs = new Set<string>()
  /** The changes that have been applied to `names` but not yet to `durableNames`, oldest first. */
  #dirChanges: DirChange[] = []
  /** How many operations have begun. */
  operations = 0
  /**
   * The number of the operation that a crash interrupts, counted from the creation of this disk. With 3, the first two
   * operations complete normally, even if they are still pending when the third begins. The third gets no result, but
   * may take effect: `#write` and `#run` say when. `crash()` sets this to the number of operations that have begun.
   */
  crashAt = Infinity
  readonly crashed: Promise<void>
  #announce!: () => void
  faults: Faults = {}
  totalBytes = 1024 ** 3
  /** If a test sets this to an array, each operation is appended to it, so that the test can check their order. */
  journal: string[] | undefined
  readonly scheduler: DiskScheduler
  /**
   * The operations that are scheduled but have not run yet. Each maps to a function that performs the part of it that
   * may still take effect in a crash. For a write that includes a sync, this part is the write without the sync.
   */
  readonly #pending = new Map<() => unknown, () => unknown>()

  constructor(scheduler: DiskScheduler = AT_ONCE) {
    this.scheduler = scheduler
    this.crashed = new Promise((resolve) => (this.#announce = resolve))
  }

  get isCrashed(): boolean {
    return this.operations >= this.crashAt
  }

  /**
   * Stops the disk. The callers of pending operations get no result. Each of these operations still takes effect if
   * `chance` returns less than 0.5 for it.
   */
  crash(chance: () => number = () => 1): void {
    this.crashAt = this.operations
    for (const started of this.#pending.values()) if (chance() < 0.5) attempt(started)
    this.#pending.clear()
    this.#announce()
  }

  /** Counts an operation. Returns true if the disk has crashed, or crashes at this operation. */
  #step(operation: string): boolean {
    if (this.isCrashed) return true
    this.operations++
    this.journal?.push(operation)
    if (this.operations < this.crashAt) return false
    this.#announce()
    return true
  }

  /**
   * Schedules an operation other than a write, and resolves with its result. On a disk that has crashed, the promise
   * never settles. The operation that `crashAt` interrupts takes effect if its number is even, so that tests cover both
   * outcomes. It does so at once, ahead of any pending operations. If it throws, the promise rejects.
   */
  #run<T>(work: Work, path: string, operation: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.isCrashed) return
      if (!this.#step(`${work} ${path}`)) this.#begin(work, operation, resolve, reject)
      else if (this.operations % 2 === 0) operation()
    })
  }

  /**
   * Has the scheduler run `operation` later and deliver its outcome. If `crash` comes first, `operation` is dropped,
   * and `started` may run in its place.
   */
  #begin<T>(
    work: Work,
    operation: () => T,
    done: (value: T) => void,
    failed: (error: Error) => void,
    started: () => unknown = operation,
    bytes = 0,
  ): void {
    this.#pending.set(operation, started)
    this.scheduler.later(
      () => {
        if (!this.#pending.delete(operation)) return
        let value: T
        try {
          value = operation()
        } catch (error) {
          this.scheduler.hand(() => failed(error as Error))
          return
        }
        this.scheduler.hand(() => done(value))
      },
      work,
      bytes,
    )
  }

  // ----------------------------------------------------------------------------------------- after a crash

  /** Returns the disk as the next process finds it. Nothing is lost, and what was not synced is still not synced. */
  processCrash(): CrashDisk {
    const next = new CrashDisk(this.scheduler)
    next.names = this.names
    next.durableNames = this.durableNames
    next.#dirChanges = this.#dirChanges
    for (const dir of this.dirs) next.dirs.add(dir)
    next.totalBytes = this.totalBytes
    return next
  }

  /**
   * Returns the disk as it is found after a power loss. `chance` supplies random numbers from 0 to 1, which decide
   * which of the unsynced changes survive.
   */
  powerLoss(chance: () => number): CrashDisk {
    const next = new CrashDisk(this.scheduler)
    const names = new Map(this.durableNames)
    for (const { apply } of this.#dirChanges) if (chance() < 0.5) apply(names)
    const survivors = new Map<Inode, Inode>()
    for (const [path, inode] of names) {
      if (!survivors.has(inode)) survivors.set(inode, inode.afterPowerLoss(chance))
      next.names.set(path, survivors.get(inode)!)
    }
    next.durableNames = new Map(next.names)
    for (const dir of this.dirs) next.dirs.add(dir)
    next.totalBytes = this.totalBytes
    return next
  }

  // ----------------------------------------------------------------------------------------------- the disk

  #changeDir(path: string, apply: DirChange['apply']): void {
    apply(this.names)
    this.#dirChanges.push({ dir: dirname(path), apply })
  }

  open(path: string, mode: OpenMode, { durable = false } = {}): Promise<DiskFile> {
    path = nameOf(path)
    return this.#run('open', `${mode} ${path}`, () => {
      let inode = this.names.get(path)
      if (mode === 'create') {
        inode = new Inode()
        const newInode = inode
        this.#changeDir(path, (names) => names.set(path, newInode))
      }
      if (inode === undefined) throw errorWith('ENOENT', path)
      return this.#file(path, inode, durable)
    })
  }

  /** Returns an open file. With `durable`, each write also syncs the file. */
  #file(path: string, inode: Inode, durable: boolean): DiskFile {
    return {
      write: (buffer, length, position, done) =>
        this.#write(path, inode, durable, Buffer.from(buffer.subarray(0, length)), position, done),
      sync: (done) => {
        this.#run('sync', path, () => this.#sync(path, inode)).then(() => done(null), done)
      },
      read: (buffer, position) =>
        this.#run('read', path, () => {
          const bytes = inode.live.subarray(position, position + buffer.length)
          buffer.set(bytes)
          return bytes.length
        }),
      size: () => this.#run('size', path, () => inode.live.length),
      resize: (bytes) => this.#run('resize', path, () => inode.resize(bytes)),
      close: () => this.#run('close', path, () => undefined),
    }
  }

  /**
   * Schedules a write. If `crashAt` interrupts the write, all of its bytes reach the live state at once, whatever its
   * number is. They are not synced, even with `durable`, and neither `faults` nor a full disk limits them.
   */
  #write(
    path: string,
    inode: Inode,
    durable: boolean,
    bytes: Buffer,
    position: number,
    done: Done<number>,
  ): void {
    if (this.isCrashed) return
    if (this.#step(`write ${path}`)) {
      inode.put(bytes, position)
      return
    }
    const put = (): number => {
      const allowedBytes = Math.min(bytes.length, this.faults.write?.(path, bytes.length) ?? bytes.length)
      const written = this.#allocate(inode, position, allowedBytes)
      inode.put(bytes.subarray(0, written), position)
      return written
    }
    const write = (): number => {
      const written = put()
      if (durable) this.#sync(path, inode)
      return written
    }
    this.#begin(
      'write',
      write,
      (written) => done(null, written),
      (error) => done(error, 0),
      put,
      bytes.length,
    )
  }

  #sync(path: string, inode: Inode): void {
    try {
      this.faults.sync?.(path)
    } catch (error) {
      inode.dirty.clear()
      throw error
    }
    inode.sync()
  }

  /** Allocates the blocks that a write needs, and returns how many of its bytes fit. Throws ENOSPC if none fit. */
  #allocate(inode: Inode, position: number, bytes: number): number {
    let free = this.freeBytes()
    for (let at = position; at < position + bytes; at = (Math.floor(at / BLOCK) + 1) * BLOCK) {
      const block = Math.floor(at / BLOCK)
      if (inode.blocks.has(block)) continue
      if (free < BLOCK) {
        if (at === position) throw errorWith('ENOSPC', 'no space left on device')
        return at - position
      }
      inode.blocks.add(block)
      free -= BLOCK
    }
    return bytes
  }

  freeBytes(): number {
    let used = 0
    for (const inode of new Set(this.names.values())) used += inode.blocks.size * BLOCK
    return Math.max(0, this.totalBytes - used)
  }

  rename(from: string, to: string): Promise<void> {
    from = nameOf(from)
    to = nameOf(to)
    return this.#run('rename', `${from} ${to}`, () => {
      const inode = this.names.get(from)
      if (inode === undefined) throw errorWith('ENOENT', from)
      this.#changeDir(to, (names) => {
        if (names.get(from) === inode) names.delete(from)
        names.set(to, inode)
      })
    })
  }

  unlink(path: string): Promise<void> {
    path = nameOf(path)
    return this.#run('unlink', path, () => {
      const inode = this.names.get(path)
      if (inode === undefined) throw errorWith('ENOENT', path)
      this.#changeDir(path, (names) => {
        if (names.get(path) === inode) names.delete(path)
      })
    })
  }

  list(dir: string): Promise<string[] | undefined> {
    dir = nameOf(dir)
    return this.#run('list', dir, () => {
      if (!this.dirs.has(dir)) return undefined
      const inside = [...this.names.keys()].filter((path) => dirname(path) === dir)
      return inside.map((path) => path.slice(dir.length + 1)).sort()
    })
  }

  makeDir(dir: string): Promise<boolean> {
    dir = nameOf(dir)
    return this.#run('makeDir', dir, () => {
      const isNew = !this.dirs.has(dir)
      this.dirs.add(dir)
      return isNew
    })
  }

  syncDir(dir: string): Promise<void> {
    dir = nameOf(dir)
    return this.#run('syncDir', dir, () => {
      this.faults.syncDir?.(dir)
      this.#dirChanges = this.#dirChanges.filter((change) => {
        if (change.dir === dir) change.apply(this.durableNames)
        return change.dir !== dir
      })
    })
  }

  space(): Promise<{ freeBytes: number; totalBytes: number }> {
    return this.#run('space', '', () => ({ freeBytes: this.freeBytes(), totalBytes: this.totalBytes }))
  }
}

export function errorWith(code: string, message: string): Error {
  return Object.assign(new Error(`${code}: ${message}`), { code })
}

function attempt(operation: () => unknown): void {
  try {
    operation()
  } catch {
    // Nobody is left to receive the error, because the caller has crashed.
  }
}
