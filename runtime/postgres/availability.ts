/**
 * Tracks whether PostgreSQL answers. During an outage, this file tells the operator the cause without flooding the log,
 * and creates the errors for the calls that time out.
 *
 * A process reaches its store's data in "rounds" (rounds.ts), one at a time. A round is a request that fetches the
 * newest writes of all processes, and that may also send this process's waiting writes (an "append"). The start and the
 * outcome of rounds are reported here. An outage begins when two rounds in a row have failed, or when one round has
 * taken more than 3 s. It ends with the next answer.
 *
 * The rest of Concord also serves clusters with an elected leader. Here the database takes the leader's place, so a
 * call that the database does not answer can fail with the code `NO_LEADER`.
 */
import { codesOf } from '../../engine/helpers/temporary-errors.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import { notInTime } from '../../engine/node/waiters.ts'

/** A round that takes longer counts as an outage. */
const OVERDUE_MS = 3000
/** A single failure, such as a connection that was reset, is not an outage. */
const FAILURES_OF_OUTAGE = 2
/**
 * An upper bound on the distinct error messages that are logged in one outage. The application may supply the password
 * through a function, and that function could throw a different message at every attempt.
 */
const MAX_LOGGED_CAUSES = 8
/**
 * The codes of temporary errors: the connection is lost or cannot be opened, or the storage fails or is full.
 * `LEADERSHIP_LOST` does not apply, because a database has no leadership to lose.
 */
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
  /** When the running round was sent. Infinity if no round awaits its answer. */
  #askedAtMs = Infinity
  /** Rounds in a row that have failed. */
  #failures = 0
  /** Why the last round has failed. Undefined after an answer. */
  #error: ConcordError | undefined
  /**
   * Why the last append has failed, or undefined. It is kept apart from `#error`, because a database that refuses
   * writes may still answer the rounds that only read.
   */
  #appendError: ConcordError | undefined
  #isOutageLogged = false
  /** The error messages that have been logged during this outage. */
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

  /** Notes that a round is being sent. */
  asked(nowMs: number): void {
    this.#askedAtMs = nowMs
  }

  /** Notes that a round was answered, which ends an outage. */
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

  /** Notes that a round has failed. A failed append is logged, unless the previous append failed with the same code. */
  failed(error: ConcordError, wasAppend: boolean): void {
    this.#askedAtMs = Infinity
    this.#error = error
    if (++this.#failures >= FAILURES_OF_OUTAGE) this.#beginOutage()
    if (!wasAppend) return
    if (error.code !== this.#appendError?.code)
      this.#logger.warn({ database: this.#address }, `a write is sent again: ${error.message}`)
    this.#appendError = error
  }

  /** Begins an outage if the running round is overdue. Called at every tick of the node's timer. */
  check(nowMs: number): void {
    if (nowMs - this.#askedAtMs > OVERDUE_MS) this.#beginOutage()
  }

  /** Marks the database as unavailable, and logs a warning. Further calls in the same outage log only new causes. */
  #beginOutage(): void {
    this.isAvailable = false
    if (this.#isOutageLogged) return this.#logNewCause()
    this.#isOutageLogged = true
    if (this.#error !== undefined) this.#loggedCauses.add(this.#error.message)
    const text = `the database is unavailable: writes and consistent reads wait for it${because(this.#error)}`
    this.#logger.warn({ database: this.#address }, text)
  }

  /**
   * Logs a failure to connect whose message is new in this outage. The cause of an outage can change. For example, the
   * server is first down for a restart, and then refuses a password that has expired.
   */
  #logNewCause(): void {
    const error = this.#error
    const logged = this.#loggedCauses
    if (error?.code !== 'CANNOT_CONNECT' || logged.has(error.message) || logged.size >= MAX_LOGGED_CAUSES)
      return
    logged.add(error.message)
    this.#logger.warn({ database: this.#address }, `the database is still unavailable${because(error)}`)
  }

  /** Creates the error for a read, or an unsent write, that has timed out because the database did not answer. */
  readonly noAnswerError = (): ConcordError => {
    const text = `the database at ${this.#address} has not answered in time${because(this.#error)}`
    return new ConcordError('NO_LEADER', text, { cause: this.#error, details: { database: this.#address } })
  }

  /**
   * Creates the error for a write that has timed out before it was sent. The error says whether the database does not
   * answer or refuses writes. If neither is so, it is a plain `TIMEOUT`.
   */
  readonly unsentError = (): ConcordError => {
    if (!this.isAvailable || this.hasFailed) return this.noAnswerError()
    const cause = this.#appendError
    if (cause === undefined) return notInTime()
    const text = `the database at ${this.#address} does not accept writes${because(cause)}`
    return new ConcordError('NO_LEADER', text, { cause, details: { database: this.#address } })
  }

  /**
   * Creates the error for a write that has timed out after it was sent, and so may still take effect. Repeating the
   * write is safe only if it has a request id, by which the store recognizes a duplicate.
   */
  readonly unconfirmedError = (hasRequestId: boolean): ConcordError => {
    const cause = this.#error ?? this.#appendError
    const text = `the database has not confirmed the write in time; it may still take effect${because(cause)}`
    return new ConcordError('TIMEOUT', text, { retryable: hasRequestId, cause })
  }
}

const because = (error: Error | undefined): string => (error === undefined ? '' : ` (${error.message})`)
