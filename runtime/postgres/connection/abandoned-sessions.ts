/**
 * Ends the sessions that this process has left behind on the PostgreSQL server. A session is the server's side of a
 * connection. When this process drops a connection, the session may live on: it does not notice while it waits for a
 * lock, or if the network has lost the packet that closes the connection. Each reconnect could then leave one more
 * session, until the server has no connections left.
 *
 * So this file remembers the dropped connections. Over a working connection, it looks for their sessions in the
 * server's view `pg_stat_activity`, and terminates them.
 *
 * A session's process id cannot be used for that search. A pooler (a proxy such as PgBouncer) hides the id from the
 * client, and may run each statement in another session. Instead, every statement begins with a "tag": an SQL comment
 * that is unique to its connection. The view shows the last statement of each session, and so its tag. A connection
 * without a pooler is called "direct".
 */
import { randomBytes } from 'node:crypto'
import { OWN_SESSIONS } from './own-sessions.ts'

/** Runs a statement on a connection that works. */
type Send = <Row>(text: string, values: readonly unknown[]) => Promise<Row[]>

/**
 * When more dropped connections than this are remembered, the oldest is forgotten. Its session should have ended by
 * then, unless the server refuses to end sessions.
 */
const MAX_REMEMBERED = 64

/**
 * The `from` and `where` clauses that find the abandoned sessions among the sessions of this database user. `$1` has
 * the tags of all dropped connections, and `$2` only the tags of the direct ones. An idle session counts only if its
 * connection was direct, because a pooler gives an idle session to other clients.
 */
const LEFT = `from ${OWN_SESSIONS}, pg_catalog.split_part(query, '*/', 1) as tag
  where (tag = any($1::text[]) and state = 'active' or tag = any($2::text[]))`

/**
 * Terminates an abandoned session in these cases:
 * - It is not running a statement, or it waits for a lock.
 * - Its statement has run for more than `$3` ms, and is certainly not committing. A statement is not committing if it
 *   has written nothing (no `backend_xid`), or if it waits for its client or for a timer.
 *
 * Any other session is left alone. It may be about to finish, or its commit may be waiting until a synchronous standby
 * (a replica) has the data. Ending that wait would make a commit visible that is not replicated.
 */
const END = `select pg_catalog.pg_terminate_backend(pid) ${LEFT} and (
  state <> 'active' or wait_event_type = 'Lock'
  or (backend_xid is null or wait_event_type in ('Client', 'Timeout'))
    and state_change < pg_catalog.clock_timestamp() - $3::float8 * interval '1 ms')`

/** Creates the tag for a new connection. */
export const newTag = (): string => `/* concord ${randomBytes(9).toString('base64url')} */`

/**
 * Cuts off the two characters that close a tag's comment. The searches in `pg_stat_activity` cut each statement at the
 * same place, and compare the results.
 */
export const tagInActivity = (tag: string): string => tag.split('*/')[0]!

export class AbandonedSessions {
  readonly #timeoutMs: number
  /**
   * The dropped connections, oldest first. The key is the result of `tagInActivity`, and the value is true for a direct
   * connection.
   */
  readonly #connections = new Map<string, boolean>()
  #dueAtMs = -Infinity

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  get isEmpty(): boolean {
    return this.#connections.size === 0
  }

  /** Whether it is time to call `end` again. */
  isDue(nowMs: number): boolean {
    return !this.isEmpty && nowMs >= this.#dueAtMs
  }

  /** Remembers a connection that has been dropped. */
  add(tag: string, isDirect: boolean): void {
    this.#connections.set(tagInActivity(tag), isDirect)
    this.#dueAtMs = -Infinity
    if (this.#connections.size > MAX_REMEMBERED)
      this.#connections.delete(this.#connections.keys().next().value!)
  }

  /**
   * Ends the abandoned sessions that can be ended safely, and forgets the connections that have no session left.
   * Resolves with the number of abandoned sessions that it found running a statement, whether or not it ended them. A
   * session that survives is counted again by the next call.
   *
   * @throws what `send` throws, except for a missing privilege.
   */
  async end(send: Send, nowMs: number): Promise<number> {
    this.#dueAtMs = nowMs + this.#timeoutMs
    const all = [...this.#connections.keys()]
    const tags = [all, all.filter((tag) => this.#connections.get(tag))]
    const search = send<{ tag: string; state: string }>(`select tag, state ${LEFT}`, tags)
    const sessions = await search.catch(unlessForbidden)
    for (const tag of all) if (!sessions.some((session) => session.tag === tag)) this.#connections.delete(tag)
    if (sessions.length > 0) await send(END, [...tags, this.#timeoutMs]).catch(unlessForbidden)
    return sessions.filter(({ state }) => state === 'active').length
  }
}

/**
 * Turns the error "insufficient privilege" (42501) into an empty result, and throws any other error. An administrator
 * can revoke the right to read `pg_stat_activity`, or to call `pg_terminate_backend`.
 */
function unlessForbidden(error: unknown): never[] {
  if ((error as { code?: string }).code !== '42501') throw error
  return []
}
