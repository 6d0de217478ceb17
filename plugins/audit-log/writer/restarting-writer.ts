/**
 * Keeps a writer running: when its thread ends, a new one starts after a pause, which doubles with each further
 * failure. The new thread receives the messages that its predecessor had not written. Entries are dropped and counted
 * if two threads in a row ended before writing them.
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
  #port: WriterPort | undefined
  /** Whether the thread has answered its first `check`. Until then, messages wait in `#held`. */
  #isReady = false
  #held: ToWriter[] = []
  /** Ids of the messages that the thread has not answered. */
  #unanswered: number[] = []
  /** Messages that cause writes, since the writer last confirmed that everything is written. */
  #unwritten: ToWriter[] = []
  #last: FromWriter | undefined
  #resumption: Resumption | undefined
  /** Sequence number of the newest entry at the last confirmation. */
  #confirmedSeq: number | undefined
  /** Whether the current thread has confirmed that everything is written. */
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

  /** See `WriterPort`. */
  get whyNoThread(): string | undefined {
    return this.#port?.whyNoThread
  }

  /** Start of the current thread, by the monotonic clock; Infinity while none is running. */
  get startedMs(): number {
    return this.#startedMs
  }

  post(message: ToWriter): void {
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

  /** See `WriterPort`. */
  wait(isWaiting: boolean): void {
    this.#isAwaited = isWaiting
    this.#port?.wait(isWaiting)
  }

  /** See `WriterPort`. No new thread starts after this. */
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

  /** Called only when there is something to write: a node that fails to start leaves no entry. */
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
    if (answer.id !== NO_MESSAGE_ID) return
    this.#isReady = true
    for (const message of this.#held.splice(0)) this.#send(message)
  }

  #onThreadEnd({ message: why }: Error): void {
    if (this.#clock.monotonicMs() - this.#startedMs > MAX_PAUSE_MS) this.#backoff.reset()
    this.#port = undefined
    this.#isReady = false
    this.#startedMs = Infinity
    this.#timer = this.#clock.after(this.#backoff.next(), () => this.#begin())

    const lost = this.#resumption?.batches.reduce((sum, { revisions }) => sum + revisions.length, 0) ?? 0
    const unwritten = this.#unwritten
    this.#unwritten = []
    // Removal by size writes an entry per file, and only the thread knew their number.
    const removals =
      this.#start.maxBytes !== undefined || unwritten.some(({ kind }) => kind === 'prune')
        ? Infinity
        : unwritten.filter(({ kind }) => kind === 'cleanup').length
    this.#resumption = {
      after: this.#confirmedSeq,
      // One entry per cleanup, and the one that each thread writes at its start.
      ownEntries: removals + (this.#hasConfirmed ? 0 : 1),
      batches: unwritten.flatMap((message) => (message.kind === 'entries' ? [message.batch] : [])),
    }
    if (lost > 0) this.#callbacks.onLost(lost)
    const { head = START, file, bytes = 0 } = this.#last ?? {}
    const error = { message: `the thread that writes the log ended: ${why}`, code: undefined }
    for (const id of [NO_MESSAGE_ID, ...this.#unanswered.splice(0)])
      this.#callbacks.onAnswer({ id, error, head, file, bytes, removed: undefined })
  }
}
