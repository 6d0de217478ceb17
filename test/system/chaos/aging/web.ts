/** The requests of a web application, and the flags whose history they must not displace. */
import assert from 'node:assert/strict'
import { promisify } from 'node:util'
import session from 'express-session'
import type { sessionStore } from '../../../../runtime/adapters/express-session.ts'
import type { Store } from '../../../../runtime/index.ts'

const FIRST_FLAG = 'flags/first'
const SESSION_MS = 86_400_000
/** Short enough for renewals in every round. */
const SESSION_OPTIONS = { touchAfter: 1 }

export type SessionStoreOf = typeof sessionStore

export class WebApplication {
  readonly #db: Store
  readonly #sessions: session.Store

  constructor(db: Store, sessionStoreOf: SessionStoreOf) {
    this.#db = db
    this.#sessions = sessionStoreOf(session, db, SESSION_OPTIONS)
  }

  /** The calls that Express makes for a page view: a rate limit, a session and a cached page. One visitor also sets a flag. */
  async request(visitor: number): Promise<void> {
    const [db, sessions] = [this.#db, this.#sessions]
    const id = `visitor-${visitor}`
    await db.limit(id, { limit: 1_000_000, window: 3600 })
    const found = await promisify(sessions.get.bind(sessions))(id)
    await db.cache('pages').getOrSet(`page/${visitor % 4}`, () => '<p>A page</p>'.repeat(100), { ttl: 1 })
    const cookie = Object.assign(new session.Cookie(), { maxAge: SESSION_MS })
    if (found) await promisify(sessions.touch!.bind(sessions))(id, Object.assign(found, { cookie }))
    else await promisify(sessions.set.bind(sessions))(id, { cookie } as session.SessionData)
    if (visitor === 0) await db.increment('flags/percent')
  }

  async spoilFirstFlag(): Promise<void> {
    for (const value of ['good', 'bad']) await this.#db.put(FIRST_FLAG, value)
  }

  /** Throws unless the change log has dropped the flag's changes, and its first value can be written back nevertheless. */
  async undoFirstFlag(): Promise<void> {
    const db = this.#db
    const { changes } = await db.history({ key: FIRST_FLAG })
    const bad = changes.findIndex(({ value }) => value === 'bad')
    assert.ok(bad >= 0, 'the first flag has lost its history')
    assert.ok(changes[bad]!.revision <= (await db.history({ key: 'absent' })).oldest)
    assert.equal((await db.revert({ key: FIRST_FLAG, revision: changes[bad + 1]!.revision })).ok, true)
    assert.equal(await db.get(FIRST_FLAG), 'good')
  }
}
