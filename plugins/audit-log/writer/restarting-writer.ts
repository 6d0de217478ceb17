/**
 * Replaces the thread that writes the audit log if that thread ends unexpectedly. The new thread starts after a pause,
 * which doubles with each further failure.
 *
 * The node sends numbered messages to the thread, which answers them in order. An answer without an error is a
 * confirmation: everything up to that message is written. This class keeps each batch of entries until it is confirmed,
 * and gives the unconfirmed batches to the new thread.
 *
 * The old thread may have written some of those entries. Suppose that the log ended at entry 100 at the last
 * confirmation, and now ends at 107. The new thread then skips the first 7 entries of the batches. But the log also
 * writes entries about itself, such as `audit.start`, which come from no batch. If one of the 7 may be such an entry,
 * only 6 are skipped. So an entry may be written twice, but is not skipped by mistake.
 *
 * If the new thread also ends before its first confirmation, the batches that it took over are dropped and counted as
 * lost.
 */
import { Backoff, type Clock, type Timer } from '../../../engine/plugin.ts'
import { START } from '../chain/chain.ts'
import type { Resumption } from './log-writer.ts'
import { NO_MESSAGE_ID, type FromWriter, type ToWriter, type WriterStart } from './writer-messages.ts'
import { openWriter, type WriterPort } from './writer-port.ts'

/** Pause before a thread is replaced for the first time, in milliseconds. */
const FIRST_PAUSE_MS = 100
/** Maximum pause, in milliseconds. After a thread that has run longer than this, the pause is short again. */
const MAX_PAUSE_MS = 60_000

interface WriterCallbacks {
  /** Also called for answers that belong to no message; their id is `NO_MESSAGE_ID`. */
  readonly onAnswer: (answer: FromWriter) => void
  readonly onLost: (entries: number) => void
}

export class RestartingWriter {
  #start: WriterStart
  readonly #clock: Clock
  readonly #callbacks: WriterCallbacks
  readonly #open: typeof openWriter
  /** The connection to the current thread. Undefined during the pause between two threads. */
  #port: WriterPort | undefined
  /** Whether the thread has answered the message from `#checkNewThread`. Until then, messages wait in `#held`. */
  #isReady = false
  #held: ToWriter[] = []
  /** Ids of the messages that the thread has not answered. */
  #unanswered: number[] = []
  /** The messages that may add entries to the log, and have been sent but not confirmed. */
  #unwritten: ToWriter[] = []
  /** The newest answer. It says where the log ends. */
  #last: FromWriter | undefined
  /** What the next thread takes over from the one that ended. It is cleared at the new thread's first confirmation. */
  #resumption: Resumption | undefined
  /** Sequence number of the newest entry at the last confirmation. */
  #confirmedSeq: number | undefined
  /** Whether the current thread has sent at least one confirmation. */
  #hasConfirmed = false
  #isAwaited = false
  readonly #backoff = new Backoff(FIRST_PAUSE_MS, MAX_PAUSE_MS)
  #timer: Timer | undefined
  #startedMs = Infinity

  constructor(
    start: WriterStart,
    clock: Clock,
    callbacks: WriterCallbacks,
    open: typeof openWriter = openWriter,
  ) {
    this.#start = start
    this.#clock = clock
    this.#callbacks = callbacks
    this.#open = open
    this.#begin()
  }

  /** Why the writer has to run on the node's own thread. Undefined if it has a thread of its own, or needs none. */
  get whyNoThread(): string | undefined {
    return this.#port?.whyNoThread
  }

  /** Start of the current thread, by the monotonic clock; Infinity while none is running. */
  get startedMs(): number {
    return this.#startedMs
  }

  /** Sends a message to the thread, or holds it until a thread is ready. */
  post(message: ToWriter): void {
    // A `check` may carry the latest result of locking the log's directory. Keep it for the start of the next thread.
    if (message.kind === 'check' && message.lock !== undefined)
      this.#start = { ...this.#start, lock: message.lock }
    if (this.#isReady) {
      this.#send(message)
      return
    }
    this.#held.push(message)
    if (this.#port !== undefined) {
      if (this.#held.length === 1) this.#checkNewThread()
    } else if (message.kind === 'close') {
      // This is the last chance to write the waiting entries, so do not wait for the end of the pause.
      this.#clock.cancel(this.#timer)
      this.#begin()
    }
  }

  /** Sets whether a caller waits for an answer. While one does, the thread keeps the process alive. */
  wait(isWaiting: boolean): void {
    this.#isAwaited = isWaiting
    this.#port?.wait(isWaiting)
  }

  /** Stops the thread without waiting for its answers, and cancels the start of a new one. */
  abandon(): void {
    this.#clock.cancel(this.#timer)
    this.#port?.abandon()
  }

  #begin(): void {
    this.#startedMs = this.#clock.monotonicMs()
    this.#hasConfirmed = false
    const start = { ...this.#start, nowMs: this.#clock.wallMs(), resumption: this.#resumption }
    this.#port = this.#open(start, {
      onAnswer: (answer) => this.#onAnswer(answer),
      onFailure: (error) => this.#onThreadEnd(error),
    })
    if (this.#isAwaited) this.#port.wait(true)
    if (this.#held.length > 0) this.#checkNewThread()
  }

  /**
   * Sends a new thread its first message, a `check`, which makes it open the log and write the entry `audit.start`. It
   * is sent only when some message (even `close`) waits in `#held`, so that merely starting a thread writes nothing.
   */
  #checkNewThread(): void {
    this.#port!.post({ kind: 'check', id: NO_MESSAGE_ID })
  }

  #send(message: ToWriter): void {
    this.#unanswered.push(message.id)
    if (message.kind === 'entries' || message.kind === 'cleanup' || message.kind === 'prune')
      this.#unwritten.push(message)
    this.#port!.post(message)
  }

  #onAnswer(answer: FromWriter): void {
    this.#last = answer
    if (answer.id !== NO_MESSAGE_ID) this.#unanswered.shift()
    if (answer.error === undefined) {
      this.#confirmedSeq = answer.head.seq
      this.#hasConfirmed = true
      this.#resumption = undefined
      while (this.#unwritten.length > 0 && this.#unwritten[0]!.id <= answer.id) this.#unwritten.shift()
    }
    if (answer.lost !== undefined && answer.lost > 0) this.#callbacks.onLost(answer.lost)
    this.#callbacks.onAnswer(answer)
    // The first answer of a thread is the one to `#checkNewThread`. After it, the held messages can be sent.
    if (answer.id !== NO_MESSAGE_ID) return
    this.#isReady = true
    for (const message of this.#held.splice(0)) this.#send(message)
  }

  /** Schedules the next thread, prepares what it takes over, and fails each unanswered message with an error. */
  #onThreadEnd({ message: why }: Error): void {
    if (this.#clock.monotonicMs() - this.#startedMs > MAX_PAUSE_MS) this.#backoff.reset()
    this.#port = undefined
    this.#isReady = false
    this.#startedMs = Infinity
    this.#timer = this.#clock.after(this.#backoff.next(), () => this.#begin())

    // The ended thread may itself have been a replacement. If `#resumption` is still set, it never confirmed the
    // batches that it took over, and they are not passed on again. Count their entries (one per item of `revisions`).
    const lost = this.#resumption?.batches.reduce((sum, { revisions }) => sum + revisions.length, 0) ?? 0
    const unwritten = this.#unwritten
    this.#unwritten = []
    // The next thread must know how many of the log's unconfirmed entries may come from no batch (`ownEntries`). The
    // ended thread wrote such entries when it removed old log files. `removals` is an upper bound for their number:
    // - With `maxBytes` or after a `prune` message, it wrote one entry for each of an unknown number of files. The
    //   bound is Infinity, so the next thread skips nothing.
    // - Otherwise it removed only expired files, and wrote at most two entries per `cleanup` message.
    const removals =
      this.#start.maxBytes !== undefined || unwritten.some(({ kind }) => kind === 'prune')
        ? Infinity
        : 2 * unwritten.filter(({ kind }) => kind === 'cleanup').length
    this.#resumption = {
      after: this.#confirmedSeq,
      // A thread that has never confirmed may also have written its entry `audit.start`.
      ownEntries: removals + (this.#hasConfirmed ? 0 : 1),
      batches: unwritten.flatMap((message) => (message.kind === 'entries' ? [message.batch] : [])),
    }
    if (lost > 0) this.#callbacks.onLost(lost)
    // Answer in place of the ended thread. An answer must say where the log ends, so repeat the last known position.
    const { head = START, file, bytes = 0 } = this.#last ?? {}
    const error = { message: `the thread that writes the log ended: ${why}`, code: undefined }
    // The extra answer with `NO_MESSAGE_ID` reports the failure even if no message is unanswered.
    for (const id of [NO_MESSAGE_ID, ...this.#unanswered.splice(0)])
      this.#callbacks.onAnswer({ id, error, head, file, bytes, removed: undefined })
  }
}
