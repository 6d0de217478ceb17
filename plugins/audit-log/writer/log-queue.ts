/**
 * Tracks the audit entries that the node has sent to the log's writer, so that a slow or broken disk is noticed and
 * cannot fill the node's memory. The writer normally runs on its own thread, and the queue runs on the node's thread.
 *
 * The queue sends numbered messages, which are batches of entries or requests such as `sync`. The writer answers them
 * in order. An answer without an error means that everything up to that message is written. From the answers, the queue
 * knows:
 *
 * - How many bytes of entries are unwritten. The queue itself refuses nothing, so callers check `isFull` first.
 * - Whether writing has failed (`failure`). A failure begins when the writer reports an error or misses the deadline.
 *   After an error, the writer keeps the entries, and the queue makes it try again about once a second. The next answer
 *   without an error ends the failure.
 */
import { type Clock, ConcordError, type Log, LogThrottle, type Timer } from '../../../engine/plugin.ts'
import type { Batch } from './batch.ts'
import { START } from '../chain/chain.ts'
import type { DirectoryGuard } from './directory-guard.ts'
import { RestartingWriter } from './restarting-writer.ts'
import type { StoreUse } from './room.ts'
import { openSimulatedWriter, openWriter } from './writer-port.ts'
import type { FromWriter, LogEnd, ToWriter, WriterStart } from './writer-messages.ts'

/** Interval between checks of the deadline, and between attempts to write after an error, in milliseconds. */
const RETRY_MS = 1000
/**
 * When unwritten entries fill more than this fraction of the queue, the writer is told that it is behind. It then stops
 * making the short pauses with which it leaves the CPU to the node.
 */
const BEHIND = 0.25

export interface QueueOptions {
  /** The settings with which the writer is started, such as its directory. */
  readonly start: WriterStart
  readonly isSimulated?: boolean | undefined
  /** Holds the lock of the log's directory. Undefined on a simulated node, which locks nothing. */
  readonly guard?: Pick<DirectoryGuard, 'renew' | 'state'> | undefined
  /** Maximum size of all unwritten entries. */
  readonly limitBytes: number
  /** Time within which the writer has to answer. */
  readonly deadlineMs: number
  readonly clock: Clock
  readonly log: Log
  /** Called when the log can no longer be written, when the reason changes, and when it can be written again. */
  readonly onChange: () => void
  /** Called with the number of entries that are lost although the queue had accepted them. */
  readonly onLost: (count: number) => void
  /** Called when `warning` has changed. */
  readonly onWarning?: () => void
  /**
   * Returns how much disk space the store uses and needs. The result is sent with each message, so that the writer can
   * leave that space free.
   */
  readonly storeUse?: () => StoreUse | undefined
}

/** Why the log cannot be written, and since when. */
export interface WriteFailure {
  readonly message: string
  /** Milliseconds since 1970. */
  readonly since: number
}

interface PendingMessage {
  readonly id: number
  readonly bytes: number
  readonly sentMs: number
  readonly onAnswer: ((answer: FromWriter) => void) | undefined
}

/** A message to the writer without its `id`. The conditional type applies `Omit` to each member of the union. */
type Message = ToWriter extends infer M ? (M extends ToWriter ? Omit<M, 'id'> : never) : never

export class LogQueue {
  readonly #options: QueueOptions
  readonly #writer: RestartingWriter
  /** Messages that the writer has not answered, oldest first. */
  #pending: PendingMessage[] = []
  /** Size of the entries in `#pending`, in bytes. */
  #bytes = 0
  /** Size of the entries that the writer holds after an error, until it has written them. */
  #unwrittenBytes = 0
  /** The id of the newest message. */
  #ids = 0
  #timer: Timer | undefined
  #failure: WriteFailure | undefined
  #warning: string | undefined
  readonly #throttle: LogThrottle
  readonly #warningThrottle: LogThrottle
  #isClosed = false
  #isRetrying = false
  /** The number of unsettled promises from `#keepingAlive`. */
  #callers = 0
  /** The callers of `written`, oldest first. Each waits for the answer to the message with this id. */
  #waiting: { readonly id: number; readonly resolve: () => void }[] = []
  /** Where the log ended at the writer's last answer: its newest entry, its current file, and the size of that file. */
  end: LogEnd = { head: START, file: undefined, bytes: 0 }

  constructor(options: QueueOptions) {
    this.#options = options
    this.#warningThrottle = new LogThrottle(options.clock)
    this.#throttle = new LogThrottle(options.clock)
    const onAnswer = (answer: FromWriter): void => this.#onAnswer(answer)
    const open = options.isSimulated === true ? openSimulatedWriter : openWriter
    this.#writer = new RestartingWriter(
      options.start,
      options.clock,
      { onAnswer, onLost: options.onLost },
      open,
    )
    const { whyNoThread } = this.#writer
    if (whyNoThread !== undefined)
      options.log.warn(`the audit log is written on the thread of the node, because ${whyNoThread}`)
  }

  get failure(): WriteFailure | undefined {
    return this.#failure
  }

  /** The warning that the log is running out of space; undefined while it has enough. */
  get warning(): string | undefined {
    return this.#warning
  }

  /** Approximate size of all unwritten entries, in bytes. */
  get bytes(): number {
    return this.#bytes + this.#unwrittenBytes
  }

  get isFull(): boolean {
    return this.bytes >= this.#options.limitBytes
  }

  /** Whether the queue is full, but the writer is working and will make room. `written` then waits for the writer. */
  get isWaitingForRoom(): boolean {
    return this.isFull && this.#pending.length > 0 && this.#failure === undefined
  }

  /** Sends entries to the writer. `bytes` is their estimated size in memory, which counts until they are written. */
  send(batch: Batch, bytes: number): void {
    const isBehind = this.bytes > BEHIND * this.#options.limitBytes
    this.#post({ kind: 'entries', batch, isBehind }, bytes)
  }

  /**
   * Sends a request, and resolves with the answer when the request and everything sent before it are done. Rejects if
   * the writer reports an error, or does not answer within the deadline.
   *
   * Every request also makes the writer try to write its waiting entries. If only that part fails, a `cleanup`, `prune`
   * or `sync` still resolves. For example, a cleanup may remove old files, yet leave the disk too full for the entries.
   */
  request(message: Exclude<Message, { kind: 'entries' }>): Promise<FromWriter> {
    return this.#keepingAlive((resolve, reject) => {
      const timer = this.#options.clock.after(this.#options.deadlineMs, () => reject(this.refusal()), {
        keepAlive: false,
      })
      const post = (): void =>
        this.#post(message, 0, (answer) => {
          this.#options.clock.cancel(timer)
          if (answer.error === undefined || answer.removed !== undefined || answer.hasSynced === true)
            resolve(answer)
          else reject(this.refusal())
        })
      // During a failure, renew the directory's lock first, because an operator may just have repaired the directory.
      if (this.#failure === undefined || this.#options.guard === undefined) post()
      else void this.#retry().then(post)
    })
  }

  /**
   * Makes the writer fsync the log. Resolves when that has succeeded, even if some entries still wait to be written.
   */
  async sync(): Promise<void> {
    if (this.#isClosed) throw new ConcordError('STOPPED', 'the audit log is closed')
    await this.request({ kind: 'sync' })
  }

  /**
   * Makes the writer look for removed or changed files. Does nothing during a failure, because each retry checks them.
   */
  check(): void {
    if (this.#failure === undefined) this.#post({ kind: 'check', lock: this.#options.guard?.state }, 0)
  }

  /** Locks the directory again if that is necessary, then lets the writer try again. */
  async #retry(): Promise<void> {
    const { guard } = this.#options
    this.#isRetrying = true
    const lock = guard && (await guard.renew())
    this.#isRetrying = false
    this.#post({ kind: 'check', lock }, 0)
  }

  /** Resolves when everything sent so far is written, or cannot be written. */
  written(): Promise<void> {
    if (this.#pending.length === 0 || this.#failure !== undefined) return Promise.resolve()
    return this.#keepingAlive((resolve) => void this.#waiting.push({ id: this.#ids, resolve }))
  }

  /**
   * Like `new Promise(start)`, but keeps the process alive until the promise is settled. At other times, the writer's
   * thread does not prevent the process from exiting.
   */
  async #keepingAlive<T>(
    start: (resolve: (value: T) => void, reject: (error: Error) => void) => void,
  ): Promise<T> {
    if (++this.#callers === 1) this.#writer.wait(true)
    try {
      return await new Promise<T>(start)
    } finally {
      if (--this.#callers === 0) this.#writer.wait(false)
    }
  }

  /** The error for calls that need the log. */
  refusal(): ConcordError {
    const { dir } = this.#options.start
    const reason = this.#failure?.message ?? 'the writer did not respond in time'
    return new ConcordError('NOT_READY', `the audit log in ${dir} cannot be written: ${reason}`, {
      details: { dir },
    })
  }

  /**
   * Lets the writer finish and stop. If it cannot, logs an error. Entries that are sent later are ignored, and
   * `written` does not wait for them. Resolves with whether all earlier entries are on disk.
   */
  async close(): Promise<boolean> {
    let isOnDisk = true
    try {
      await this.request({ kind: 'close' })
    } catch {
      isOnDisk = false
      this.#options.log.error({ bytes: this.bytes }, 'the last entries of the audit log could not be written')
      // A thread that has received `close` and answered every message ends by itself. Stop any other by force.
      if (this.#pending.length > 0 || !this.#isClosed) this.#writer.abandon()
    }
    this.#isClosed = true
    this.#options.clock.cancel(this.#timer)
    this.#pending = []
    this.#release()
    return isOnDisk
  }

  #post(message: Message, bytes: number, onAnswer?: PendingMessage['onAnswer']): void {
    // The writer answers no message after `close`.
    if (this.#isClosed) return
    this.#isClosed = message.kind === 'close'
    const id = ++this.#ids
    this.#bytes += bytes
    this.#pending.push({ id, bytes, sentMs: this.#options.clock.monotonicMs(), onAnswer })
    this.#writer.post({ ...message, id, store: this.#options.storeUse?.() })
    this.#watch()
  }

  #onAnswer(answer: FromWriter): void {
    // An answer may belong to no message. An example is the report that an fsync in the background has failed.
    const first = this.#pending[0]?.id === answer.id ? this.#pending.shift() : undefined
    const { bytes = 0, onAnswer } = first ?? {}
    this.#bytes -= bytes
    this.end = answer
    this.#warn(answer.warning)
    if (answer.error === undefined) {
      this.#unwrittenBytes = 0
      this.#recover()
    } else {
      this.#unwrittenBytes += bytes
      this.#fail(describe(answer.error, this.#options.start.dir))
    }
    onAnswer?.(answer)
    this.#release(answer.id)
  }

  /**
   * Sets the timer, unless it is set already. When the timer fires, it does one of three things:
   *
   * - If a message is unanswered, it checks the deadline. The time counts from the sending, or from the start of the
   *   writer's thread if that was later.
   * - Otherwise, during a failure, it makes the writer try again.
   * - Otherwise, if space is low, it makes the writer measure again, so that the warning can end.
   *
   * The last two send a message, and that sets the timer again.
   */
  #watch(): void {
    if (this.#timer !== undefined) return
    const { clock, deadlineMs } = this.#options
    this.#timer = clock.after(Math.min(RETRY_MS, deadlineMs), () => {
      this.#timer = undefined
      const [oldest] = this.#pending
      if (
        oldest !== undefined &&
        clock.monotonicMs() - Math.max(oldest.sentMs, this.#writer.startedMs) >= deadlineMs
      ) {
        this.#fail(`the disk has not responded for ${deadlineMs} ms`)
      }
      if (oldest !== undefined) this.#watch()
      else if (this.#failure !== undefined && !this.#isClosed && !this.#isRetrying) void this.#retry()
      else if (this.#warning !== undefined) this.check()
    })
  }

  #warn(warning: string | undefined): void {
    if (warning === this.#warning) return
    const { log, start, onWarning } = this.#options
    this.#warning = warning
    if (warning !== undefined && this.#warningThrottle.add() > 0) log.warn({ dir: start.dir }, warning)
    onWarning?.()
  }

  /** Records that the log cannot be written, and stops all callers of `written` from waiting. */
  #fail(message: string): void {
    const { clock, log, onChange } = this.#options
    if (this.#failure?.message !== message) {
      this.#failure = { message, since: this.#failure?.since ?? clock.wallMs() }
      onChange()
    }
    this.#release()
    this.#watch()
    // Every failed retry comes here, so the throttle limits how often the error is logged.
    if (this.#throttle.add() === 0) return
    log.error({ dir: this.#options.start.dir, reason: message }, 'the audit log cannot be written')
  }

  #recover(): void {
    if (this.#failure === undefined) return
    const { clock, log } = this.#options
    log.info({ afterMs: clock.wallMs() - this.#failure.since }, 'the audit log can be written again')
    this.#failure = undefined
    this.#throttle.reset()
    this.#options.onChange()
  }

  /**
   * Resolves the promises of `written` that wait for the message `upTo` or an earlier one. By default, resolves all.
   */
  #release(upTo = Infinity): void {
    while (this.#waiting.length > 0 && this.#waiting[0]!.id <= upTo) this.#waiting.shift()!.resolve()
  }
}

/** Returns the error's message. If the directory is read-only or forbidden, adds advice for systemd's sandbox. */
function describe({ message, code }: NonNullable<FromWriter['error']>, dir: string): string {
  if (code === 'EROFS' || code === 'EACCES') {
    return `${message}. Under systemd, set ReadWritePaths=${dir}, or use a directory below LogsDirectory=`
  }
  return message
}
