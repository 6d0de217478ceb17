/** `concord-kv/adapters/fastify-session`: a store for @fastify/session. */
import '../../core/base/supported-node.cts'
import type { StoreSource } from './arguments.ts'
import { type Callback, type SessionStoreOptions, Sessions, settle } from './sessions.ts'

export type { SessionStoreOptions }

/** A store of @fastify/session. Errors of the store reach the callbacks. */
export interface FastifySessionStore {
  /** Passes the JSON form of the session; `undefined` if it is absent or has expired. */
  get<Session>(id: string, callback: Callback<Session>): void
  /** Stores the JSON form of the session until its cookie ends. */
  set(id: string, session: object, callback: Callback): void
  /** Deletes the session. */
  destroy(id: string, callback: Callback): void
}

/**
 * A store for @fastify/session: `app.register(session, { store: sessionStore(db), … })`. The library saves the session on
 * every request, which is one write each, unless it is given `rolling: false`.
 *
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option.
 */
export function sessionStore(db: StoreSource, options: SessionStoreOptions = {}): FastifySessionStore {
  const sessions = new Sessions(db, options)
  return {
    get: <Session>(id: string, callback: Callback<Session>) =>
      settle(sessions.live.get(id) as Promise<Session>, callback),
    set: (id, session, callback) => settle(sessions.set(id, session), callback),
    destroy: (id, callback) => settle(sessions.destroy(id), callback),
  }
}
