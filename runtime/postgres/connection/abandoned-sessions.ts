/**
 * Ends the sessions that a process has left on the server. A session does not notice that its client is gone while it waits
 * for a lock, or if the network has lost the connection's end; and a pooler replaces such a session with a new one.
 *
 * Every statement begins with a comment that identifies its connection. `pg_stat_activity` shows it, also behind a pooler,
 * where the client knows no process id.
 */
import { randomBytes } from 'node:crypto'
import { OWN_SESSIONS } from './own-sessions.ts'

/** Runs a statement on a connection that works. */
type Send = <Row>(text: string, values: readonly unknown[]) => Promise<Row[]>

/** Older connections are forgotten: their sessions have ended, unless the server refuses to end sessions. */
const MAX_REMEMBERED = 64

/** A pooler gives an idle session to other clients, so only a direct connection (`$2`) can have left an idle one. */
const LEFT = `from ${OWN_SESSIONS}, pg_catalog.split_part(query, '*/', 1) as tag
  where (tag = any($1::text[]) and state = 'active' or tag = any($2::text[]))`

/**
 * A session that may be committing is left alone: ending its wait for a synchronous standby would make an unreplicated
 * commit visible. One that is merely at work gets `$3` ms to finish.
 */
const END = `select pg_catalog.pg_terminate_backend(pid) ${LEFT} and (
  state <> 'active' or wait_event_type = 'Lock'
  or (backend_xid is null or wait_event_type in ('Client', 'Timeout'))
    and state_change < pg_catalog.clock_timestamp() - $3::float8 * interval '1 ms')`

/** The comment with which the statements of a new connection begin. */
export const newTag = (): string => `/* concord ${randomBytes(9).toString('base64url')} */`

/** A tag without the end of its comment, as the searches in `pg_stat_activity` compare it. */
export const tagInActivity = (tag: string): string => tag.split('*/')[0]!

export class AbandonedSessions {
  readonly #timeoutMs: number
  /** Whether the connection was direct, by its tag without the end of the comment. */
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
   * Ends those that can be ended safely. Resolves with the number that were still running a statement.
   *
   * @throws what `send` throws for the search. If the server refuses to end a session, the next call counts it again.
   */
  async end(send: Send, nowMs: number): Promise<number> {
    this.#dueAtMs = nowMs + this.#timeoutMs
    const all = [...this.#connections.keys()]
    const tags = [all, all.filter((tag) => this.#connections.get(tag))]
    const search = send<{ tag: string; state: string }>(`select tag, state ${LEFT}`, tags)
    const found = await search.catch(unlessForbidden)
    for (const tag of all) if (!found.some((session) => session.tag === tag)) this.#connections.delete(tag)
    if (found.length > 0) await send(END, [...tags, this.#timeoutMs]).catch(unlessForbidden)
    return found.filter(({ state }) => state === 'active').length
  }
}

/** An administrator can revoke the right to read `pg_stat_activity`, or to call `pg_terminate_backend`. */
function unlessForbidden(error: unknown): never[] {
  if ((error as { code?: string }).code !== '42501') throw error
  return []
}
