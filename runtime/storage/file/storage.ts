/**
 * Opens the data directory of a node. `openFileStorage` locks the directory, and puts together the stores in it: the
 * Raft log, the snapshots, the change log (the history of changes to keys) and the record of what is committed. It also
 * sets up `Space`, which reserves disk space, and the watchdog, which notices when files are deleted under the running
 * node.
 *
 * This file itself keeps the identity up to date. The identity is a small record that says which member of which
 * cluster the directory belongs to. It includes the incarnation, an id that is created with the identity, so that a
 * member that starts again without its data is not mistaken for its former self.
 *
 * The last run is stored with the identity. A run is one start of a node on the directory. Its record has the fsync
 * mode and the boot id of the operating system, and says whether the run closed the log cleanly. From these, the next
 * run can tell whether a power failure may have lost acknowledged writes (see `dirtyRelaxed`).
 *
 * If the volume is full, some changes of the identity may be deferred: they take effect in memory at once, and are
 * written when there is space.
 */
import fs from 'node:fs'

import { assert } from '../../../core/base/assert.ts'
import { ConcordError } from '../../../core/errors.ts'
import type {
  ChangeStore,
  Clock,
  CommitStore,
  Entropy,
  IdentityStore,
  LogStore,
  SnapshotStore,
  Timer,
} from '../../../engine/ports.ts'
import { bootId } from '../../system/boot.ts'
import { identify, prepareDirectory, checkNotForeign, sweepDirectory } from './directory.ts'
import { checkChangeFormat } from './change-file.ts'
import { FileChanges } from './change-store.ts'
import { CommitFile } from './commit-file.ts'
import { isDiskFull } from '../../../engine/helpers/disk-full.ts'
import { type Disk, nodeDisk, statFile } from './disk.ts'
import { cannotOpen, storageFailed } from './errors.ts'
import { deleteFormerData } from './former-data.ts'
import { readIdentity, writeIdentity } from './identity-files.ts'
import { type Identity, type IdentityFile, mayHaveLost, type Run } from './identity.ts'
import { type DirectoryLock, SystemLock, lockDirectory } from './lock/lock.ts'
import { FileLog } from './log/log-store.ts'
import type { FsyncMode } from './log/record-buffer.ts'
import { FileSnapshots } from './snapshots/snapshot-store.ts'
import { DATA_LOCK, identityPath, latestIdentityPath } from './layout.ts'
import { RetryingDisk } from './retrying-disk.ts'
import { Space } from './space.ts'
import { DirectWrites } from './thread/direct-writes.ts'
import { type ThreadDisk, threadDisk } from './thread/thread-disk.ts'
import { type Repairable, type RepairListener, Watchdog } from './watchdog.ts'

export type { FsyncMode }

const DEFAULT_SEGMENT_BYTES = 64 * 1024 * 1024
const DEFAULT_INTERVAL_MS = 100
/** The pause before a deferred change of the identity is written again. */
const DEFERRED_RETRY_MS = 5000

/** What the storage needs from the disk and the operating system. Tests replace it with a simulated disk. */
export interface StorageHost {
  readonly disk: Disk
  /**
   * Returns a second way to the same disk, normally with a thread of its own, for the calls that a write or a vote
   * waits for. If this method is absent, those calls use `disk` too.
   */
  urgentDisk?(fsync: FsyncMode, direct?: DirectWrites): ThreadDisk
  lock(dir: string, mayBlock?: boolean): Promise<DirectoryLock>
  prepare(dir: string): Promise<void>
  /** Resolves symbolic links. Absent on a disk that has none. */
  realPath?(dir: string): Promise<string>
  /** Identifies the current boot of the operating system. See runtime/system/boot.ts. */
  bootId(clock: Clock): string
}

const thisMachine: StorageHost = {
  disk: nodeDisk,
  urgentDisk: (fsync, direct) => threadDisk(fsync === 'interval', direct),
  lock: (dir, mayBlock) => lockDirectory(dir, DATA_LOCK, { mayBlock }),
  prepare: (dir) => prepareDirectory(nodeDisk, dir),
  realPath: (dir) => fs.promises.realpath(dir),
  bootId,
}

export interface FileStorageOptions {
  /** Absolute path. */
  readonly dir: string
  /** Name of the member; must be the one for which the directory was created. */
  readonly name: string
  readonly clock: Clock
  readonly entropy: Entropy
  /** Default `always`. */
  readonly fsync?: FsyncMode | undefined
  /** Only with `interval`; default 100. */
  readonly fsyncIntervalMs?: number | undefined
  /**
   * The largest size of a segment (one file of the Raft log). Default 64 MiB. Segments are smaller on small volumes,
   * and while the log is young.
   */
  readonly segmentBytes?: number | undefined
  readonly host?: StorageHost | undefined
  /**
   * Whether locking may block the thread, to wait for a process that asks for the lock at the same time. Default true.
   */
  readonly mayBlock?: boolean | undefined
  /** Small writes may block the event loop while the disk is fast: see `DirectWrites`. Default false. */
  readonly writesDirectly?: boolean | undefined
  /**
   * Bounds the memory of a recovery. The entries that the snapshot covers stay unloaded (`Entry.unloadedBytes`), and so
   * do all others if they have more data than this. By default, all entries are loaded.
   */
  readonly mostLoadedBytes?: number | undefined
}

export interface FileStorage {
  /** The real path of the directory. Links are resolved once: a deployment may remove or change them later. */
  readonly dir: string
  /** The current identity: what is on disk, plus any changes that were deferred because the volume is full. */
  readonly identity: IdentityStore
  /** The id of this run. It is on stable storage when `log.recover` resolves. */
  readonly runId: string
  readonly previousRunId: string | null
  /**
   * True if this node may have lost writes that it had acknowledged. That is the case if it ran with a relaxed fsync
   * mode (any but `always`), and the computer went down while the log was neither closed nor marked as idle.
   *
   * The node must then grant no vote until it has caught up with a leader, unless it is the only voter or an operator
   * accepts the loss. The value stays true across restarts, until the node calls `settle`. It is valid once
   * `log.recover` has resolved.
   */
  readonly dirtyRelaxed: boolean
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  /** Uses no space until something is appended. */
  readonly changes: ChangeStore
  /** Uses no space until something is written. */
  readonly commits: CommitStore
  /**
   * Clears `dirtyRelaxed`. Call it when this node has caught up with a leader, or when the loss has been accepted.
   * If the volume is full, the write is deferred.
   */
  settle(): Promise<void>
  /**
   * Deletes the old data that this node has set aside in order to start again as a new incarnation, for example after
   * its removal (see former-data.ts). Call it only after a cluster has admitted the new incarnation. It calls `verify`
   * first, which may fail the log. A failure of the deletion itself leaves the node running.
   */
  deleteFormerData(): Promise<void>
  /** Rejects with `STORAGE_FAILED`, and fails the log, if `dir` no longer leads to the files of this node. */
  readonly verify: () => Promise<void>
  /**
   * Starts the watchdog. From now on, the log fails when a periodic check finds that files with data were deleted,
   * moved or replaced. Files without data, such as lock files, are created again instead. `others` adds more files of
   * that kind.
   *
   * Call it once, after the recovery. It does nothing on a simulated disk.
   */
  watch(others: readonly Repairable[], onRepair: RepairListener): void
  /**
   * Closes the stores, and unlocks the directory. If `clean` is true and the log could write its closing mark, records
   * that this run stopped cleanly. If a last check of the watchdog finds a new loss of files, still closes everything,
   * and then rejects with `STORAGE_FAILED`.
   */
  close(clean: boolean): Promise<void>
}

/**
 * Opens or creates a data directory.
 *
 * @throws `DIRECTORY_LOCKED` - The directory is in use, and was not changed. The message names the holder if that
 *   is known, or says "already open in this process".
 * @throws `IDENTITY_MISMATCH` - The data belongs to another member, and was not changed.
 * @throws `DIVERGED` - The data was quarantined, so that no node may start with it.
 * @throws `CORRUPTED` - A file is damaged. The error names the file and the offset.
 * @throws `UNSUPPORTED` - A file has a newer format than this code can read.
 * @throws `INVALID_OPTION` - Every user may write to the directory, or it holds foreign files instead of a node's data.
 * @throws `STORAGE_FULL` - The volume has no space.
 * @throws `STORAGE_FAILED` - For example, the path is a file, a permission is missing, or the disk has failed. The
 *   outcome is `not-applied`.
 */
export async function openFileStorage(options: FileStorageOptions): Promise<FileStorage> {
  const { host = thisMachine } = options
  let lock: DirectoryLock | undefined
  let threads: ThreadDisk | undefined
  try {
    await host.prepare(options.dir)
    const dir = (await host.realPath?.(options.dir)) ?? options.dir
    await checkNotForeign(host.disk, dir)
    lock = await host.lock(dir, options.mayBlock)
    const direct = options.writesDirectly === true ? new DirectWrites(options.clock) : undefined
    threads = host.urgentDisk?.(options.fsync ?? 'always', direct)
    const content = await identify(host.disk, dir, options.name, options)
    await checkChangeFormat(host.disk, dir)
    await sweepDirectory(host.disk, dir)
    const storage = new OpenStorage({ ...options, dir }, host, lock, content, threads)
    await storage.open()
    return storage
  } catch (error) {
    await threads?.release()
    await lock?.release()
    throw await cannotOpen(options.dir, error)
  }
}

class OpenStorage implements FileStorage {
  readonly dir: string
  readonly log: FileLog
  readonly snapshots: FileSnapshots
  readonly changes: FileChanges
  readonly commits: CommitFile
  readonly identity: IdentityStore
  readonly runId: string
  readonly previousRunId: string | null
  readonly #options: FileStorageOptions
  readonly #host: StorageHost
  readonly #disk: RetryingDisk
  readonly #urgentDisk: RetryingDisk
  readonly #threads: ThreadDisk | undefined
  readonly #lock: DirectoryLock
  readonly #space: Space
  readonly #watchdog: Watchdog | undefined
  #content: IdentityFile
  /** Sizes and times of the identity files when they were last found to be this node's. */
  #identityStamp = ''
  /** The last write of the identity. Each write waits for the write before it. */
  #writing: Promise<void> = Promise.resolve()
  /** The next attempt to write a change for which the volume had no space. */
  #deferred: Timer | undefined
  #isClosing = false
  #deleting: Promise<void> | undefined

  constructor(
    options: FileStorageOptions,
    host: StorageHost,
    lock: DirectoryLock,
    content: IdentityFile,
    threads: ThreadDisk | undefined,
  ) {
    const { dir, clock, entropy, fsync = 'always', fsyncIntervalMs = DEFAULT_INTERVAL_MS } = options
    const { segmentBytes = DEFAULT_SEGMENT_BYTES } = options
    const failed = (error: Error): void => void this.log.fail(error)
    if (lock instanceof SystemLock) {
      const files = () => [...this.snapshots.dataFiles, ...this.log.dataFiles, ...this.changes.dataFiles]
      this.#watchdog = new Watchdog({ dir, clock, lock, segment: () => this.log.lastSegment, files, failed })
    }
    const watchdog = this.#watchdog
    const verifying = (plain: Disk): Disk => (watchdog ? watchdog.guard(plain) : plain)
    const guarded = (plain: Disk): RetryingDisk => new RetryingDisk(verifying(plain), clock)
    const disk = guarded(host.disk)
    const urgentDisk = guarded(threads ?? host.disk)
    this.dir = dir
    const { run, hasLog } = content
    this.#options = options
    this.#host = host
    this.#disk = disk
    this.#urgentDisk = urgentDisk
    this.#threads = threads
    this.#lock = lock
    this.#content = content
    this.runId = entropy.id()
    this.previousRunId = run?.id ?? null
    const owner = (): Identity => this.#content.identity
    this.identity = this.#liveIdentity()
    const space = new Space({ disk, urgentDisk, dir, clock, segmentBytes, failed })
    this.#space = space
    this.snapshots = new FileSnapshots({ disk, dir, space, owner })
    this.changes = new FileChanges({ disk, dir, space, owner })
    // The commit file gets no `RetryingDisk`, which would wait for a free file descriptor. Its writes are repeated
    // anyway.
    this.commits = new CommitFile(verifying(host.disk), dir, owner)
    this.log = new FileLog({
      disk,
      urgentDisk,
      dir,
      clock,
      entropy,
      space,
      fsync,
      fsyncIntervalMs,
      owner,
      runId: this.runId,
      hasLog,
      mostLoadedBytes: options.mostLoadedBytes,
      closedBy: run?.closed === true ? run.id : null,
      unreadableSnapshots: () => this.snapshots.unreadable,
      recovered: () => this.#beginRun(fsync),
    })
  }

  /** Returns a view of the identity. Fields that can change are getters, because each write replaces `#content`. */
  #liveIdentity(): IdentityStore {
    const now = (): Identity => this.#content.identity
    return {
      name: now().name,
      incarnation: now().incarnation,
      formerClusterId: now().formerClusterId,
      get clusterId() {
        return now().clusterId
      },
      get endedClusterId() {
        return now().endedClusterId
      },
      get unaskedClusterId() {
        return now().unaskedClusterId
      },
      get endTerm() {
        return now().endTerm
      },
      get founding() {
        return now().founding
      },
      get clusterName() {
        return now().clusterName
      },
      get lossTerm() {
        return now().lossTerm
      },
      get lossRun() {
        return now().lossRun
      },
      get history() {
        return now().history
      },
      get failure() {
        return now().failure
      },
      get promisedMs() {
        return now().promisedMs
      },
      update: (change, options) =>
        this.#replace(({ identity }) => ({ identity: { ...identity, ...change } }), options),
    }
  }

  get dirtyRelaxed(): boolean {
    return this.#content.dirtyRelaxed
  }

  async open(): Promise<void> {
    await this.#space.open()
    await this.snapshots.open()
    await this.commits.open()
  }

  /**
   * Records this run with the identity. This must precede the first append, after which the record that the last run
   * closed the log would no longer describe the log.
   */
  async #beginRun(fsync: FsyncMode): Promise<void> {
    await this.#lock.confirm?.()
    const run: Run = { id: this.runId, bootId: this.#host.bootId(this.#options.clock), fsync, closed: false }
    // Whether writes may be lost depends on the last run that could have written. `content` still describes that run.
    const lost = (content: IdentityFile): boolean => mayHaveLost(content, run.bootId, this.log.isIdle)
    await this.#replace((content) => ({ run, hasLog: true, dirtyRelaxed: lost(content) }))
    if (this.dirtyRelaxed) this.commits.forgetEntry()
    this.#disk.begin()
    this.#urgentDisk.begin()
  }

  settle(): Promise<void> {
    assert(this.#content.run?.id === this.runId, 'a node settles after its recovery')
    return this.#replace(() => ({ dirtyRelaxed: false }), { mayDefer: true })
  }

  deleteFormerData(): Promise<void> {
    const { name, clusterId } = this.identity
    assert(clusterId !== '', 'former data is kept until the node is a member again')
    return (this.#deleting ??= this.verify().then(() => deleteFormerData(this.#host.disk, this.dir, name)))
  }

  /**
   * Applies `change` to the stored record, and writes the result after all earlier writes. Each write contains the
   * whole record, so it also stores the changes that were deferred.
   *
   * With `mayDefer`, a full volume only defers the write. Any other failure fails the log, and makes all later calls
   * reject too.
   */
  #replace(
    change: (content: IdentityFile) => Partial<IdentityFile>,
    { mayDefer = false } = {},
  ): Promise<void> {
    const { clock, dir } = this.#options
    this.#writing = this.#writing.then(async () => {
      const content = { ...this.#content, ...change(this.#content) }
      clock.cancel(this.#deferred)
      try {
        await this.#write(content)
      } catch (error) {
        if (!mayDefer || !isDiskFull(error))
          throw this.log.fail(storageFailed('write', identityPath(dir), error))
        this.#deferred = clock.after(DEFERRED_RETRY_MS, this.#writeDeferred)
      }
      this.#content = content
    })
    return this.#writing
  }

  readonly #writeDeferred = (): void => {
    // `#replace` has passed any error to `log.fail`, which stops the node.
    if (!this.#isClosing) this.#replace(() => ({}), { mayDefer: true }).catch(() => undefined)
  }

  /**
   * Writes the identity. A node must be able to start on a full volume. So if space is lacking, this deletes the
   * ballast (a file that only holds space in reserve), and tries again.
   */
  async #write(content: IdentityFile): Promise<void> {
    const disk = this.#urgentDisk
    try {
      await writeIdentity(disk, this.#options.dir, content)
    } catch (error) {
      if (!isDiskFull(error) || !(await this.#space.releaseBallast())) throw error
      await writeIdentity(disk, this.#options.dir, content)
    }
  }

  readonly verify = async (): Promise<void> => this.#watchdog?.verify()

  watch(others: readonly Repairable[], onRepair: RepairListener): void {
    const lock = this.#lock
    const space = this.#space
    if (!(lock instanceof SystemLock)) return
    const ownRepairables: Repairable[] = [
      { name: 'lock files', isDamaged: () => lock.isDamaged(), repair: () => lock.repair() },
      {
        name: 'identity files',
        isDamaged: () => this.#lacksIdentity(),
        repair: () => this.#replace(() => ({})),
      },
      { name: 'files that reserve space', isDamaged: () => space.isDamaged(), repair: () => space.repair() },
    ]
    this.#watchdog?.start([...ownRepairables, ...others], onRepair)
  }

  /**
   * Returns whether one of the two identity files is missing, and has to be written again. If the files are damaged, or
   * were written by another node or another run, fails the storage and throws.
   */
  async #lacksIdentity(): Promise<boolean> {
    const { dir } = this
    const writing = this.#writing
    await writing
    const fileStates = [await statFile(identityPath(dir)), await statFile(latestIdentityPath(dir))]
    if (fileStates.includes(undefined)) return true
    const stamp = fileStates.map((file) => `${file?.bytes} ${file?.modifiedNs}`).join(' ')
    if (stamp === this.#identityStamp) return false
    const content = await readIdentity(this.#host.disk, dir).catch((error: unknown) => {
      if (ConcordError.is(error)) return null
      throw error
    })
    // Draw no conclusion if a write has begun meanwhile, because the two files may then not match each other.
    if (content === undefined || writing !== this.#writing) return false
    if (content?.run?.id !== this.runId) throw await this.#watchdog!.lose(identityPath(dir), 'was replaced')
    this.#identityStamp = stamp
    return false
  }

  async close(clean: boolean): Promise<void> {
    this.#isClosing = true
    this.#disk.end()
    this.#urgentDisk.end()
    // Run the last check of the watchdog first. The record that marks a clean stop must not go into a log file that
    // another program has overwritten.
    const loss = await this.#watchdog?.stop()
    try {
      await this.log.close(clean)
      await this.snapshots.close()
      await this.changes.close()
      const { run } = this.#content
      if (run !== null && this.log.isMarked) await this.#replace(() => ({ run: { ...run, closed: true } }))
    } finally {
      // Wait for pending writes of the identity: after the release, another process may use the directory.
      await this.#writing.catch(() => undefined)
      this.#options.clock.cancel(this.#deferred)
      await this.#deleting?.catch(() => undefined)
      await this.#threads?.release()
      await this.#lock.release()
    }
    if (loss !== undefined) throw loss
  }
}
