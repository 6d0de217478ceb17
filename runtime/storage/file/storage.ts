/**
 * Opens a data directory with its lock, identity, log and snapshots. Code outside this folder imports only this file.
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
} from '../../../core/ports.ts'
import { bootId } from '../../system/boot.ts'
import { modeWarning, identify, prepareDirectory, checkNotForeign, sweepDirectory } from './directory.ts'
import { checkChangeFormat } from './change-file.ts'
import { FileChanges } from './change-store.ts'
import { CommitFile } from './commit-file.ts'
import { type Disk, isDiskFull, nodeDisk, statFile } from './disk.ts'
import { cannotOpen, storageFailed } from './errors.ts'
import { deleteFormerData } from './former-data.ts'
import { readIdentity, writeIdentity } from './identity-files.ts'
import { type Identity, type IdentityFile, mayHaveLost, type Run } from './identity.ts'
import { type DirectoryLock, SystemLock, lockDirectory } from './lock/lock.ts'
import { FileLog, type FsyncMode } from './log/log-store.ts'
import { FileSnapshots } from './snapshots/snapshot-store.ts'
import { DATA_LOCK, identityPath, latestIdentityPath } from './layout.ts'
import { RetryingDisk } from './retrying-disk.ts'
import { Space } from './space.ts'
import { DirectWrites } from './thread/direct-writes.ts'
import { type ThreadDisk, threadDisk } from './thread/thread-disk.ts'
import { type Repairable, type RepairListener, Watchdog } from './watchdog.ts'

export { buildOutputWarning } from './build-output.ts'
export { modeWarning }
export type { FsyncMode, Repairable, RepairListener }

const DEFAULT_SEGMENT_BYTES = 64 * 1024 * 1024
const DEFAULT_INTERVAL_MS = 100
/** How often a deferred change of the identity is tried again. */
const DEFERRED_RETRY_MS = 5000

/** The disk and the machine, which tests can replace. */
export interface StorageHost {
  readonly disk: Disk
  /** The same disk for the calls that a write or a vote waits for. Absent: they use `disk`, too. */
  urgentDisk?(fsync: FsyncMode, direct?: DirectWrites): ThreadDisk
  lock(dir: string, mayBlock?: boolean): Promise<DirectoryLock>
  prepare(dir: string): Promise<void>
  /** Resolves symbolic links. Absent on a disk that has none. */
  realPath?(dir: string): Promise<string>
  /** See runtime/system/boot.ts. */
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
  /** Largest segment; smaller ones are used on small volumes and while the log is young. Default 64 MiB. */
  readonly segmentBytes?: number | undefined
  readonly host?: StorageHost | undefined
  /** See `lockDirectory`. Default true. */
  readonly mayBlock?: boolean | undefined
  /** Small writes may block the event loop while the disk is fast: see `DirectWrites`. Default false. */
  readonly writesDirectly?: boolean | undefined
  /** For a node without followers: see `Expected.dropsCoveredData`. Default false. */
  readonly dropsCoveredData?: boolean | undefined
}

export interface FileStorage {
  /** The real path of the directory. Links are resolved once: a deployment may remove or change them later. */
  readonly dir: string
  /** The identity as it is on disk, with the changes that a full volume has deferred. */
  readonly identity: IdentityStore
  /** Ids of this run, fsynced when `log.recover` resolves, and of the previous one. */
  readonly runId: string
  readonly previousRunId: string | null
  /**
   * Acknowledged writes may be lost: this node ran with an `fsync` other than `always`, and the machine went down while the log
   * was neither closed nor idle. Grant no vote until the node has caught up with a leader, then call `settle`. Remains true
   * across restarts until then. Valid when `log.recover` has resolved.
   */
  readonly dirtyRelaxed: boolean
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  /** Uses no space until something is appended. */
  readonly changes: ChangeStore
  /** Uses no space until something is written. */
  readonly commits: CommitStore
  /** This node has caught up with a leader, or an operator has accepted the loss. A full volume defers the write. */
  settle(): Promise<void>
  /** Deletes the data of the previous incarnation, once the cluster has admitted this one. A failure leaves the node running. */
  deleteFormerData(): Promise<void>
  /** Rejects with `STORAGE_FAILED`, and fails the log, if `dir` no longer leads to the files of this node. */
  readonly verify: () => Promise<void>
  /**
   * From now on, the log fails within seconds if files with data are deleted, moved or replaced. Other files of the storage,
   * and those of `others`, are created again. Call it once, after the recovery. Does nothing on a simulated disk.
   */
  watch(others: readonly Repairable[], onRepair: RepairListener): void
  /**
   * Closes the log and the snapshots, and releases the directory. Records a `clean` stop unless a write has failed.
   * Rejects with `STORAGE_FAILED` after that if files were lost since the last check of `watch`.
   */
  close(clean: boolean): Promise<void>
}

/**
 * Opens or creates a data directory.
 *
 * @throws `DIRECTORY_LOCKED` - names the pid, or says "already open in this process". `IDENTITY_MISMATCH` - the data of another
 *   member. `DIVERGED` - the data was set aside. `CORRUPTED` - names file and offset. `INVALID_OPTION` - other users may write
 *   to the directory. `STORAGE_FULL`. `STORAGE_FAILED` - the path is a file, a permission is missing, or the disk has failed;
 *   not applied. The first two change nothing.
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
  /** Writes of the identity, one after another. */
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
    // Its writes do not wait for a file descriptor: they are repeated anyway.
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
      dropsCoveredData: options.dropsCoveredData,
      closedBy: run?.closed === true ? run.id : null,
      unreadableSnapshots: () => this.snapshots.unreadable,
      recovered: () => this.#beginRun(fsync),
    })
  }

  /** Always returns the current identity. */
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

  /** Records this run before the log can grow: the log is then no longer the one that the last run closed. */
  async #beginRun(fsync: FsyncMode): Promise<void> {
    await this.#lock.confirm?.()
    const run: Run = { id: this.runId, bootId: this.#host.bootId(this.#options.clock), fsync, closed: false }
    // Decided by the last run that could have written: the one that is still recorded.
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

  /** Every write has the whole content, so it includes the changes that were deferred. */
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

  /** A node must be able to start on a full volume: the ballast is released for the identity if necessary. */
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
    const own: Repairable[] = [
      { name: 'lock files', isDamaged: () => lock.isDamaged(), repair: () => lock.repair() },
      {
        name: 'identity files',
        isDamaged: () => this.#lacksIdentity(),
        repair: () => this.#replace(() => ({})),
      },
      { name: 'files that reserve space', isDamaged: () => space.isDamaged(), repair: () => space.repair() },
    ]
    this.#watchdog?.start([...own, ...others], onRepair)
  }

  /** Whether an identity file is missing. One of another node or another run is a loss. */
  async #lacksIdentity(): Promise<boolean> {
    const { dir } = this
    const writing = this.#writing
    await writing
    const found = [await statFile(identityPath(dir)), await statFile(latestIdentityPath(dir))]
    if (found.includes(undefined)) return true
    const stamp = found.map((file) => `${file?.bytes} ${file?.modifiedNs}`).join(' ')
    if (stamp === this.#identityStamp) return false
    const content = await readIdentity(this.#host.disk, dir).catch((error: unknown) => {
      if (ConcordError.is(error)) return null
      throw error
    })
    // During a write the two files may not match each other.
    if (content === undefined || writing !== this.#writing) return false
    if (content?.run?.id !== this.runId) throw this.#watchdog!.lose(identityPath(dir), 'was replaced')
    this.#identityStamp = stamp
    return false
  }

  async close(clean: boolean): Promise<void> {
    this.#isClosing = true
    this.#disk.end()
    this.#urgentDisk.end()
    // Before the closing mark, which must not go into a segment that was overwritten.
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
