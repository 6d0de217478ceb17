/**
 * Tracks whether the database answers, and explains to callers and to the log why not. For the rest of the node the
 * database takes the place of the leader: one is known while it answers.
 */
import { codesOf } from '../../engine/helpers/temporary-errors.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import { notInTime } from '../../engine/node/waiters.ts'

/** A round that takes longer counts as an outage. */
const OVERDUE_MS = 3000
/** A single failure, such as a connection that was reset, is not an outage. */
const FAILURES_OF_OUTAGE = 2
/** Bounds the log of one outage: a message of the application's password function may differ each time. */
const MAX_LOGGED_CAUSES = 8
/** The database is not a node: it has no leader to lose, and is unavailable only if no connection can be made. */
export const TRANSIENT = codesOf(['connectionLost', 'storageUnavailable'], {
  except: ['LEADERSHIP_LOST'],
  also: ['CANNOT_CONNECT'],
})

/** Whether this is an error of the server or the connection, after which the same statement may succeed. */
export const isTransient = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && TRANSIENT.has(error.code)

export class Availability {
  /** The database answers. False until its first answer. */
  isAvailable = false
  readonly #logger: Log
  readonly #address: string
  #askedAtMs = Infinity
  /** Rounds in a row that have failed. */
  #failures = 0
  #error: ConcordError | undefined
  /** Why the last append has failed; undefined if it has not. */
  #appendError: ConcordError | undefined
  #isOutageLogged = false
  /** The messages that the log of this outage has. */
  readonly #loggedCauses = new Set<string>()

  /** @param address of the database, without credentials. */
  constructor(logger: Log, address: string) {
    this.#logger = logger
    this.#address = address
  }

  /** The last round has failed. */
  get hasFailed(): boolean {
    return this.#failures > 0
  }

  asked(nowMs: number): void {
    this.#askedAtMs = nowMs
  }

  answered(wasAppend: boolean): void {
    if (this.#isOutageLogged) this.#logger.info({ database: this.#address }, 'the database answers again')
    if (wasAppend) this.#appendError = undefined
    this.#askedAtMs = Infinity
    this.#failures = 0
    this.#error = undefined
    if (this.#isOutageLogged) this.#loggedCauses.clear()
    this.#isOutageLogged = false
    this.isAvailable = true
  }

  failed(error: ConcordError, wasAppend: boolean): void {
    this.#askedAtMs = Infinity
    this.#error = error
    if (++this.#failures >= FAILURES_OF_OUTAGE) this.#beginOutage()
    if (!wasAppend) return
    if (error.code !== this.#appendError?.code)
      this.#logger.warn({ database: this.#address }, `a write is sent again: ${error.message}`)
    this.#appendError = error
  }

  /** Called at every tick. */
  check(nowMs: number): void {
    if (nowMs - this.#askedAtMs > OVERDUE_MS) this.#beginOutage()
  }

  #beginOutage(): void {
    this.isAvailable = false
    if (this.#isOutageLogged) return this.#logNewCause()
    this.#isOutageLogged = true
    if (this.#error !== undefined) this.#loggedCauses.add(this.#error.message)
    const text = `the database is unavailable: writes and consistent reads wait for it${because(this.#error)}`
    this.#logger.warn({ database: this.#address }, text)
  }

  /** What keeps an outage going may not be what began it: after its restart, a server refuses a password that has expired. */
  #logNewCause(): void {
    const error = this.#error
    const logged = this.#loggedCauses
    if (error?.code !== 'CANNOT_CONNECT' || logged.has(error.message) || logged.size >= MAX_LOGGED_CAUSES)
      return
    logged.add(error.message)
    this.#logger.warn({ database: this.#address }, `the database is still unavailable${because(error)}`)
  }

  /** For a read, or a write that was never sent. */
  readonly noAnswerError = (): ConcordError => {
    const text = `the database at ${this.#address} has not answered in time${because(this.#error)}`
    return new ConcordError('NO_LEADER', text, { cause: this.#error, details: { database: this.#address } })
  }

  /** For a write that was never sent. */
  readonly unsentError = (): ConcordError => {
    if (!this.isAvailable || this.hasFailed) return this.noAnswerError()
    const cause = this.#appendError
    if (cause === undefined) return notInTime()
    const text = `the database at ${this.#address} does not accept writes${because(cause)}`
    return new ConcordError('NO_LEADER', text, { cause, details: { database: this.#address } })
  }

  /** For a write that was sent. */
  readonly unconfirmedError = (hasRequestId: boolean): ConcordError => {
    const cause = this.#error ?? this.#appendError
    const text = `the database has not confirmed the write in time; it may still take effect${because(cause)}`
    return new ConcordError('TIMEOUT', text, { retryable: hasRequestId, cause })
  }
}

const because = (error: Error | undefined): string => (error === undefined ? '' : ` (${error.message})`)
