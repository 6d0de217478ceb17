/**
 * Saves the change log without making the node wait for the disk. The change log is the history of changes to keys,
 * which watches read. It is kept in "blocks", each of which holds the changes of a range of writes. The "store" here is
 * the `ChangeStore`, which normally keeps the blocks in files.
 *
 * A complete block joins a queue, and is written to the store in the background, one block at a time. If the disk is
 * full, the writer asks its owner (change-log.ts) to drop old blocks, and tries again. If nothing can be dropped, or if
 * the queue outgrows its memory limit, the owner gives up the history and begins a new one.
 *
 * While the change log has readers, the writer also keeps the most recently written or loaded blocks in memory. Readers
 * at about the same position then share those blocks, instead of each loading them from the store.
 */
import { ConcordError } from '../../core/errors.ts'
import { sizeOfQueue } from '../helpers/queue-sizes.ts'
import type { ChangeStore } from '../ports.ts'
import type { Block } from './block.ts'

/** The memory limit for recently written or loaded blocks. These blocks are also in the store. */
const RECENT_BYTES = 8 * 1024 * 1024
/** The queue holds at least two commands of the largest size, and the reserve. */
const LEAST_WAITING_BYTES = 40 * 1024 * 1024
/**
 * A reserve at the end of the queue. A recorded change normally includes the key's previous value. When only this
 * reserve is left, large previous values are omitted, so that later changes still fit. See `roomBytes`.
 */
const HEADROOM_BYTES = 8 * 1024 * 1024

const NOTHING = Buffer.alloc(0)

export interface BlockWriterOwner {
  /** Frees space when the disk is full, by dropping old blocks. Resolves with false if there was nothing to drop. */
  makeRoom(): Promise<boolean>
  /**
   * Called when the waiting blocks cannot be saved, because they exceed the memory limit or the disk has no space for
   * them. The owner must drop them, and all earlier blocks too.
   */
  lost(): void
  /** Whether the change log has readers. If so, written blocks stay in memory for them. */
  isRead(): boolean
  /** Hands back the buffer of a block that is no longer kept in memory. The owner may fill the buffer again. */
  reuse(memory: Buffer): void
  /** Called when a block could not be written for a reason other than a full disk. */
  failed(error: Error): void
}

export class BlockWriter {
  readonly #store: ChangeStore
  readonly #owner: BlockWriterOwner
  /**
   * The memory limit for blocks that wait to be written. Before it is reached, engine/node/pacing.ts slows down the
   * callers on this node, or all callers if this node is the leader.
   */
  readonly #maxWaitingBytes = Math.max(sizeOfQueue('changes'), LEAST_WAITING_BYTES)
  /** The queue's share of the budget. In a small container, that is less than its limit. */
  readonly #budgetBytes = sizeOfQueue('changes')
  /** The queue, oldest first. A block stays in it until its write has finished. */
  #waiting: Block[] = []
  #waitingBytes = 0
  /** The blocks that are in the store and are also kept in memory, in the order in which `keep` got them. */
  #recent: Block[] = []
  #recentBytes = 0
  /** The running loop of `#work`. Undefined while the writer is idle. */
  #working: Promise<void> | undefined
  /** The write of the current block. */
  #step: Promise<void> = Promise.resolve()
  #failure: Error | undefined
  #stopped = false

  constructor(store: ChangeStore, owner: BlockWriterOwner) {
    this.#store = store
    this.#owner = owner
  }

  /** Queues a complete block, and starts writing if the writer is idle. */
  add(block: Block): void {
    this.#waiting.push(block)
    this.#waitingBytes += block.sizeBytes
    if (this.#waitingBytes > this.#maxWaitingBytes) this.#owner.lost()
    else this.#working ??= this.#work()
  }

  /** How full the queue is, from 0 (empty) to 1 (at or above its share of the budget). */
  get backlog(): number {
    return Math.min(1, this.#waitingBytes / this.#budgetBytes)
  }

  /** How many more bytes fit into the queue without using `HEADROOM_BYTES`. Negative once the headroom is in use. */
  get roomBytes(): number {
    return this.#maxWaitingBytes - HEADROOM_BYTES - this.#waitingBytes
  }

  /** False while the block waits to be written. */
  isWritten(block: Block): boolean {
    return !this.#waiting.includes(block)
  }

  /** Discards the blocks that wait to be written. */
  forget(): void {
    this.#waiting = []
    this.#waitingBytes = 0
  }

  /**
   * Resolves when all blocks that were added before the call are on stable storage, or have been given up. Rejects with
   * `STOPPED` if the writer stops before it has written them, or with the store's error if the store fails.
   */
  async flush(): Promise<void> {
    const last = this.#waiting.at(-1)
    while (last !== undefined && this.#waiting.includes(last) && this.#failure === undefined) {
      // A stopped writer begins no further write, so `last` would stay in the queue. This loop would then await the
      // same settled promise again and again, and block the event loop forever.
      if (this.#stopped) throw new ConcordError('STOPPED', 'the node stopped before its changes were written')
      await this.#step
    }
    if (this.#failure !== undefined) throw this.#failure
    // An appended block is durable only after a `sync`, which can also find the disk full.
    while (!(await isDone(this.#store.sync()))) {
      if (!(await this.#owner.makeRoom())) return this.#owner.lost()
    }
  }

  async #work(): Promise<void> {
    try {
      for (let block = this.#waiting[0]; block !== undefined && !this.#stopped; block = this.#waiting[0]) {
        this.#step = this.#write(block)
        await this.#step
      }
    } catch (error) {
      this.#failure = error as Error
      this.#owner.failed(this.#failure)
    } finally {
      this.#working = undefined
    }
  }

  async #write(block: Block): Promise<void> {
    const bytes = block.bytes ?? NOTHING
    while (!(await isDone(this.#store.append(block, bytes)))) {
      if (!(await this.#owner.makeRoom())) return this.#owner.lost()
    }
    // `forget` may have emptied the queue during the write.
    if (this.#waiting[0] !== block) return
    this.#waiting.shift()
    this.#waitingBytes -= block.sizeBytes
    this.keep(block)
  }

  /**
   * Caches a stored block in memory, for readers that are about to reach it. Then evicts the oldest cached blocks until
   * the cache fits into `RECENT_BYTES`. If the change log has no readers, it evicts all blocks, including this one.
   */
  keep(block: Block): void {
    const isRead = this.#owner.isRead()
    if (isRead) block.trim()
    this.#recent.push(block)
    this.#recentBytes += block.heldBytes
    const most = isRead ? RECENT_BYTES : 0
    while (this.#recentBytes > most) {
      const oldest = this.#recent.shift()!
      this.#recentBytes -= oldest.heldBytes
      const free = oldest.forget()
      // A volatile store keeps its blocks in memory instead of in files, so it may still be using this buffer.
      if (free !== undefined && !this.#store.isVolatile) this.#owner.reuse(free)
    }
  }

  /** Begins no further write, and resolves when the current one has ended. Queued blocks are not written. */
  async stop(): Promise<void> {
    this.#stopped = true
    await this.#working
  }
}

/** Awaits a call of the store. Returns true if it succeeded, and false if the disk is full. Throws other errors. */
async function isDone(work: Promise<void>): Promise<boolean> {
  try {
    await work
    return true
  } catch (error) {
    if (ConcordError.is(error) && error.code === 'STORAGE_FULL') return false
    throw error
  }
}
