/**
 * Ends the sessions of processes that have frozen in the middle of a statement. No transaction of Concord spans two
 * requests, but the server stays in one while it sends a response or a notification that the socket has no room for, or
 * receives the rest of a large request. Such a transaction keeps its locks, and vacuum removes no row that it can see.
 *
 * On a direct TCP connection the server ends the session itself, by `tcp_user_timeout`, if it is sending. A pooler, a Unix
 * socket and a half-sent request need another process.
 */
import type { Database } from './database.ts'
import { OWN_SESSIONS } from './own-sessions.ts'

/** A session counts as stalled after this many times the timeout of a statement: its process may be on a slow network. */
const STALLED_FACTOR = 3

/** A session that waits for its client is not committing. `offset 0` makes the server test the conditions first. */
const END_STALLED = `select pg_catalog.pg_terminate_backend(pid) from (
  select pid from ${OWN_SESSIONS}
  where datname = pg_catalog.current_database()
    and pg_catalog.starts_with(query, '/* concord ') and wait_event_type = 'Client'
    and (xact_start is not null or backend_xmin is not null)
    and state_change < pg_catalog.clock_timestamp() - $1::float8 * interval '1 ms'
    and (state = 'active' or wait_event = 'ClientWrite')
  offset 0) stalled`

export class StalledSessions {
  readonly #database: Database
  readonly #stalledMs: number
  #dueAtMs: number | undefined

  constructor(database: Database) {
    this.#database = database
    this.#stalledMs = STALLED_FACTOR * database.timeoutMs
  }

  /** Called at every tick. */
  maybeEnd(nowMs: number): void {
    if (nowMs < (this.#dueAtMs ??= nowMs + this.#stalledMs)) return
    this.#dueAtMs = nowMs + this.#stalledMs
    // The rounds report an outage, and an administrator can revoke the right to end sessions.
    this.#database.query(END_STALLED, [this.#stalledMs], { background: true }).catch(() => undefined)
  }
}
