/**
 * Finds out early whether a silent connection to PostgreSQL is lost, or whether the server is merely slow.
 *
 * The network can drop a connection without telling either side. Such a connection must be replaced soon, before the
 * application's calls and locks time out. But replacing a connection to a slow server would only add to its load.
 *
 * So if a request gets no response for a while (the "patience"), a short-lived second connection asks the server
 * whether it is working on that request. If it is not, and the first connection is still silent a moment later, that
 * connection is reported as lost. For example, with a `timeoutMs` of 10 s the patience is 1 s, and a lost connection is
 * found after about 1.3 s instead of 10 s.
 *
 * The server's view `pg_stat_activity` shows the running statements. Each of our statements begins with a "tag", an SQL
 * comment that is unique to its connection, and the check searches the view for that tag.
 */
import { sleep } from '../../../core/base/time.ts'
import type { Clock } from '../../../engine/ports.ts'
import { tagInActivity } from './abandoned-sessions.ts'
import { OWN_SESSIONS } from './own-sessions.ts'

/** The patience, as a share of the connection's `timeoutMs`. */
const PATIENCE_SHARE = 0.1
/** The lowest patience. It is longer than TCP waits before it repeats a lost packet. */
const LEAST_PATIENCE_MS = 500
/**
 * How long to wait after the server has said that it is not working on the request. The server may have just finished,
 * and the response may still be on its way.
 */
const GRACE_MS = 250
/**
 * The bounds of the pause between checks, in multiples of the patience. The pause doubles while the server stays slow,
 * because each check costs the server a connection. Finding a lost connection ends the pause.
 */
const PAUSE = { least: 2, most: 32 } as const

/**
 * Asks whether the server is working on a statement with the tag `$1`. A statement that waits for its client does not
 * count as work.
 *
 * This also works through a pooler (a proxy such as PgBouncer), whose queue the server cannot see. This query
 * passes through the same queue, so it runs only after the watched statement has begun.
 *
 * The result is null if this query does not even find itself in the view, as when the server's setting
 * `track_activities` is off. It could then not find the watched statement either.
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
  /** The tag of its connection. */
  readonly tag: string
  /** How long it may take to send the request to the server. The first check is put off by this time. */
  readonly uploadMs: number
  /** The bytes that its connection has received so far. */
  bytesRead(): number
  /** Called when its response will never arrive. */
  lost(): void
}

/** Watches one request at a time. The same instance goes on serving when a connection is replaced. */
export class SilenceCheck {
  readonly #clock: Clock
  readonly #patienceMs: number
  readonly #newConnection: () => SecondConnection
  #request: AwaitedRequest | undefined
  #timer: unknown
  #second: SecondConnection | undefined
  /** When the current pause between checks ends. */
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

  /** Schedules a check, and notes how many bytes the connection has received until now. */
  #arm(request: AwaitedRequest, delayMs: number): void {
    const bytesRead = request.bytesRead()
    // If the event loop was blocked, the response may already be in the socket. `soon` lets I/O run before the check.
    this.#timer = this.#clock.after(delayMs, () =>
      this.#clock.soon(() => void this.#check(request, bytesRead)),
    )
  }

  /**
   * Asks the server, if the request has received nothing since `#arm` and no pause is in effect. Then reports the
   * request as lost, or schedules the next check if the request is still waiting.
   */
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

  /**
   * Begins the pause that follows a check. The pause doubles if the server is still slow, and otherwise returns to its
   * minimum. For example, after a pause of 2 s, the server is still slow if a check is needed within the next 2 s.
   */
  #beginPause(nowMs: number): void {
    const isStillSlow = nowMs < this.#notBeforeMs + this.#pause * this.#patienceMs
    this.#pause = isStillSlow ? Math.min(2 * this.#pause, PAUSE.most) : PAUSE.least
    this.#notBeforeMs = nowMs + this.#pause * this.#patienceMs
  }

  /**
   * Resolves with true if the server says that it is not working on the request. Resolves with false if the server
   * cannot tell. Also resolves with false if it cannot be asked, because a new connection would then be of no use
   * either.
   */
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
