/**
 * The reader that waits for the next record of a stream (operation-stream.ts). A wait may last for hours. Meanwhile the
 * stream must not be garbage-collected, and the process may have to stay alive.
 */
import { KeepAlive } from '../../helpers/keep-alive.ts'
import type { Clock } from '../../ports.ts'

export type Result = IteratorResult<unknown, undefined>

/** Gets the outcome of one request for a record. Its functions must not throw. */
export interface Recipient {
  resolve(result: Result): void
  reject(error: unknown): void
}

/**
 * Holds the streams whose readers wait for a record, so that they are not garbage-collected. Possibly nothing else
 * references such a stream strongly, but it must stay alive so that `end` can still wake its reader.
 *
 * There is one set for each clock, which stands for a process. Tests simulate several processes, each with its own
 * clock, and kill a process without ending its streams. Those streams are then collected together with the clock.
 */
const awaitedStreams = new WeakMap<object, Set<object>>()

function awaitedStreamsIn(process: object): Set<object> {
  return awaitedStreams.getOrInsertComputed(process, () => new Set())
}

export class WaitingReader {
  readonly #stream: object
  readonly #awaitedStreams: Set<object>
  #recipient: Recipient | undefined
  /** Undefined if the stream may not keep the process alive. */
  #keepAlive: KeepAlive | undefined
  #isKeepingAlive = false

  constructor(stream: object, clock: Clock | undefined) {
    this.#stream = stream
    this.#awaitedStreams = awaitedStreamsIn(clock ?? globalThis)
    this.#keepAlive = clock && KeepAlive.of(clock)
  }

  get isWaiting(): boolean {
    return this.#recipient !== undefined
  }

  /** Keeps the process alive until `deliver`, `release` or `unref`. */
  keepProcessAlive(): void {
    this.#isKeepingAlive = true
    this.#keepAlive?.add()
  }

  beginWait(recipient: Recipient): void {
    this.#recipient = recipient
    this.#awaitedStreams.add(this.#stream)
  }

  deliver(result: Result): void {
    const recipient = this.takeRecipient()
    this.#allowExitSoon()
    recipient?.resolve(result)
    // The recipient may have requested the next record from within `resolve`.
    if (!this.isWaiting) this.#awaitedStreams.delete(this.#stream)
  }

  /** Ends the wait. The caller must answer the recipient, if there is one. */
  takeRecipient(): Recipient | undefined {
    const recipient = this.#recipient
    this.#recipient = undefined
    return recipient
  }

  /** Lets go of the stream and the process at once, because the stream has ended. */
  release(): void {
    this.#awaitedStreams.delete(this.#stream)
    if (this.#isKeepingAlive) this.#keepAlive?.remove()
    this.#isKeepingAlive = false
  }

  /** Lets the process exit during this wait and all later ones. */
  unref(): void {
    this.#allowExitSoon()
    this.#keepAlive = undefined
  }

  #allowExitSoon(): void {
    if (this.#isKeepingAlive) this.#keepAlive?.removeSoon()
    this.#isKeepingAlive = false
  }
}
