/**
 * Tells a connection that the network has dropped without a reset from a server that is merely slow. Both are silent, but
 * the first must be replaced before a call or a lock times out, and replacing the second would only add to the load. So a
 * short-lived second connection asks the server whether it is working on the statement.
 */
import { sleep } from '../../../core/base/time.ts'
import type { Clock } from '../../../engine/ports.ts'
import { tagInActivity } from './abandoned-sessions.ts'
import { OWN_SESSIONS } from './own-sessions.ts'

/** The share of `timeoutMs` for which a request may be silent before the server is asked. */
const PATIENCE_SHARE = 0.1
/** Above the pause before TCP repeats a lost packet. */
const LEAST_PATIENCE_MS = 500
/** Time for a response that was on its way when the server was asked. */
const GRACE_MS = 250
/** The pause after a check that has found no fault, in multiples of the patience. It doubles while the server stays slow. */
const PAUSE = { least: 2, most: 32 } as const

/**
 * Behind a pooler this statement queues behind the one in question, which has therefore begun. The result is null if the
 * statement cannot see itself at work, as without `track_activities`: it would not see the other one either.
 */
const IS_AT_WORK = `select case when pg_catalog.bool_or(pid = pg_catalog.pg_backend_pid()) then
    pg_catalog.bool_or(pg_catalog.split_part(query, '*/', 1) = $1 and wait_event_type is distinct from 'Client')
  end as is_at_work from ${OWN_SESSIONS} where state = 'active'`

/** The part of `Database` that a check uses. */
interface SecondConnection {
  query<Row>(text: string, values: readonly unknown[], options: { background: true }): Promise<Row[]>
  close(): Promise<void>
}

/** A statement or a handshake that awaits its response. */
export interface AwaitedRequest {
  /** The comment that identifies its connection. */
  readonly tag: string
  /** For this long its bytes may be on their way to the server. */
  readonly uploadMs: number
  /** The bytes that its connection has received so far. */
  bytesRead(): number
  /** Called when its response will never arrive. */
  lost(): void
}

/** For one connection and its successors, which have one request at a time. */
export class SilenceCheck {
  readonly #clock: Clock
  readonly #patienceMs: number
  readonly #newConnection: () => SecondConnection
  #request: AwaitedRequest | undefined
  #timer: unknown
  #second: SecondConnection | undefined
  #notBeforeMs = -Infinity
  #pause: number = PAUSE.least

  /** @param newConnection returns a connection that has no check of its own. */
  constructor(clock: Clock, timeoutMs: number, newConnection: () => SecondConnection) {
    this.#clock = clock
    this.#patienceMs = Math.max(LEAST_PATIENCE_MS, timeoutMs * PATIENCE_SHARE)
    this.#newConnection = newConnection
  }

  /** Watches a request until `stop`. */
  start(request: AwaitedRequest): void {
    this.#request = request
    this.#arm(request, this.#patienceMs + request.uploadMs)
  }

  stop(): void {
    if (this.#request === undefined) return
    this.#request = undefined
    this.#clock.cancel(this.#timer)
    void this.#second?.close()
    this.#second = undefined
  }

  #arm(request: AwaitedRequest, delayMs: number): void {
    const bytesRead = request.bytesRead()
    // If the event loop was blocked, the response may be waiting in the socket: I/O runs before the check.
    this.#timer = this.#clock.after(delayMs, () =>
      this.#clock.soon(() => void this.#check(request, bytesRead)),
    )
  }

  async #check(request: AwaitedRequest, bytesRead: number): Promise<void> {
    const clock = this.#clock
    const patienceMs = this.#patienceMs
    const isSilent = (): boolean => this.#request === request && request.bytesRead() === bytesRead
    if (isSilent() && clock.monotonicMs() >= this.#notBeforeMs) {
      this.#beginPause(clock.monotonicMs())
      if (await this.#isServerIdle(request)) {
        await sleep(clock, GRACE_MS, { keepAlive: false })
        await new Promise<void>((resolve) => clock.soon(resolve))
        if (isSilent()) {
          this.#notBeforeMs = -Infinity
          return request.lost()
        }
      }
    }
    if (this.#request === request) this.#arm(request, patienceMs)
  }

  #beginPause(nowMs: number): void {
    const isStillSlow = nowMs < this.#notBeforeMs + this.#pause * this.#patienceMs
    this.#pause = isStillSlow ? Math.min(2 * this.#pause, PAUSE.most) : PAUSE.least
    this.#notBeforeMs = nowMs + this.#pause * this.#patienceMs
  }

  /** False if the server cannot tell, or cannot be asked: a new connection would then be of no use either. */
  async #isServerIdle({ tag }: AwaitedRequest): Promise<boolean> {
    const second = (this.#second = this.#newConnection())
    try {
      const [row] = await second.query<{ is_at_work: boolean | null }>(IS_AT_WORK, [tagInActivity(tag)], {
        background: true,
      })
      return row!.is_at_work === false
    } catch {
      return false
    } finally {
      await second.close()
    }
  }
}
