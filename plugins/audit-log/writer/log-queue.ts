/**
 * The node's side of the writer: limits the size of unwritten entries, and tracks whether they get written. A disk that
 * does not respond within the deadline is treated as failed.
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
/** The writer is behind when unwritten entries fill this fraction of the queue. */
const BEHIND = 0.25

export interface QueueOptions {
  readonly start: WriterStart
  readonly isSimulated?: boolean | undefined
  /** Undefined on a simulated node. */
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

type Message = ToWriter extends infer M ? (M extends ToWriter ? Omit<M, 'id'> : never) : never

export class LogQueue {
  readonly #options: QueueOptions
  readonly #writer: RestartingWriter
  /** Messages that the writer has not answered, oldest first. */
  #pending: PendingMessage[] = []
  /** Size of the entries in those messages. */
  #bytes = 0
  /** Size of the entries that the writer holds after an error, until it has written them. */
  #unwrittenBytes = 0
  #ids = 0
  #timer: Timer | undefined
  #failure: WriteFailure | undefined
  #warning: string | undefined
  readonly #throttle: LogThrottle
  readonly #warningThrottle: LogThrottle
  #isClosed = false
  #isRetrying = false
  #callers = 0
  #waiting: { readonly id: number; readonly resolve: () => void }[] = []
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

  send(batch: Batch, bytes: number): void {
    const isBehind = this.bytes > BEHIND * this.#options.limitBytes
    this.#post({ kind: 'entries', batch, isBehind }, bytes)
  }

  /**
   * Resolves when everything sent before is written. A cleanup also resolves if it removed files, even if the disk is
   * still too full to write. Rejects if the writer reports an error, or does not answer within the deadline.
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
      if (this.#failure === undefined || this.#options.guard === undefined) post()
      else void this.#retry().then(post)
    })
  }

  /** Resolves when the entries that are in the files are on disk, even if further ones cannot be written. */
  async sync(): Promise<void> {
    if (this.#isClosed) throw new ConcordError('STOPPED', 'the audit log is closed')
    await this.request({ kind: 'sync' })
  }

  /** Makes the writer check its files. After a failure, the retries do that already. */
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

  /** Keeps the process alive until the promise is settled. */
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
    const why = this.#failure?.message ?? 'the writer did not respond in time'
    return new ConcordError('NOT_READY', `the audit log in ${dir} cannot be written: ${why}`, {
      details: { dir },
    })
  }

  /** Calls that end later have no entry, and do not wait for one. */
  async close(): Promise<void> {
    try {
      await this.request({ kind: 'close' })
    } catch {
      this.#options.log.error({ bytes: this.bytes }, 'the last entries of the audit log could not be written')
      // A thread that has answered all messages ends by itself.
      if (this.#pending.length > 0 || !this.#isClosed) this.#writer.abandon()
    }
    this.#isClosed = true
    this.#options.clock.cancel(this.#timer)
    this.#pending = []
    this.#release()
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

  /** Runs one timer while messages are pending, a write has to be tried again, or space is low. */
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

  #fail(message: string): void {
    const { clock, log, onChange } = this.#options
    if (this.#failure?.message !== message) {
      this.#failure = { message, since: this.#failure?.since ?? clock.wallMs() }
      onChange()
    }
    this.#release()
    this.#watch()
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

  #release(upTo = Infinity): void {
    while (this.#waiting.length > 0 && this.#waiting[0]!.id <= upTo) this.#waiting.shift()!.resolve()
  }
}

function describe({ message, code }: NonNullable<FromWriter['error']>, dir: string): string {
  if (code === 'EROFS' || code === 'EACCES') {
    return `${message}. Under systemd, set ReadWritePaths=${dir}, or use a directory below LogsDirectory=`
  }
  return message
}
