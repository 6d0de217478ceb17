/**
 * Writes blocks to the store one after another, in the background. The blocks that were written or read most recently
 * stay in memory, shared by readers at about the same position.
 */
import { ConcordError } from '../../core/errors.ts'
import type { ChangeStore } from '../ports.ts'
import type { Block } from './block.ts'
import { storedBlock } from './restores.ts'

/** Memory for recently written or read blocks, all of which are in the store. */
const RECENT_BYTES = 8 * 1024 * 1024
/**
 * Memory for blocks that wait to be written: a few seconds of full load. Callers on this node, and all callers
 * if it leads, are slowed down before it is used up (engine/node/pacing.ts).
 */
const WAITING_BYTES = 128 * 1024 * 1024
/** The part of `WAITING_BYTES` that previous values must leave free for later changes. */
const HEADROOM_BYTES = 8 * 1024 * 1024

const NOTHING = Buffer.alloc(0)

export interface BlockWriterOwner {
  /** The volume is full: frees space. Resolves with false when there was nothing to free. */
  makeRoom(): Promise<boolean>
  /**
   * The waiting blocks exceed the memory limit, or the volume has no space for them: they are lost, and all earlier
   * blocks with them.
   */
  lost(): void
  /** Whether there are readers. If so, written blocks stay in memory for them. */
  isRead(): boolean
  /** The writer has released this buffer, and its owner may fill it again. */
  reuse(memory: Buffer): void
  failed(error: Error): void
}

export class BlockWriter {
  readonly #store: ChangeStore
  readonly #owner: BlockWriterOwner
  #waiting: Block[] = []
  #waitingBytes = 0
  #recent: Block[] = []
  #recentBytes = 0
  #working: Promise<void> | undefined
  /** The write of the current block. */
  #step: Promise<void> = Promise.resolve()
  #failure: Error | undefined
  #stopped = false

  constructor(store: ChangeStore, owner: BlockWriterOwner) {
    this.#store = store
    this.#owner = owner
  }

  add(block: Block): void {
    this.#waiting.push(block)
    this.#waitingBytes += block.sizeBytes
    if (this.#waitingBytes > WAITING_BYTES) this.#owner.lost()
    else this.#working ??= this.#work()
  }

  /** The blocks that wait to be written, as a part of their limit: 0 to 1. */
  get backlog(): number {
    return this.#waitingBytes / WAITING_BYTES
  }

  /** How many more bytes may wait before the limit is near; negative once it is. */
  get roomBytes(): number {
    return WAITING_BYTES - HEADROOM_BYTES - this.#waitingBytes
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

  /** Resolves when all blocks added before the call are on stable storage, or were lost. Throws `STOPPED`. */
  async flush(): Promise<void> {
    const last = this.#waiting.at(-1)
    while (last !== undefined && this.#waiting.includes(last) && this.#failure === undefined) {
      // No further write begins, and awaiting the last one in a loop would block the event loop forever.
      if (this.#stopped) throw new ConcordError('STOPPED', 'the node stopped before its changes were written')
      await this.#step
    }
    if (this.#failure !== undefined) throw this.#failure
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
    while (!(await isDone(this.#store.append(storedBlock(block, bytes), bytes)))) {
      if (!(await this.#owner.makeRoom())) return this.#owner.lost()
    }
    // `forget` may have emptied the queue during the write.
    if (this.#waiting[0] !== block) return
    this.#waiting.shift()
    this.#waitingBytes -= block.sizeBytes
    this.keep(block)
  }

  /** Keeps a block that is in the store in memory as well, for readers that are about to reach it. */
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
      if (free !== undefined && !this.#store.isVolatile) this.#owner.reuse(free)
    }
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#working
  }
}

/** Returns false when the volume is full. */
async function isDone(work: Promise<void>): Promise<boolean> {
  try {
    await work
    return true
  } catch (error) {
    if (ConcordError.is(error) && error.code === 'STORAGE_FULL') return false
    throw error
  }
}
