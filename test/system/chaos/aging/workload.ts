/**
 * What an application does with its store for months. Its data has a constant size: all that gets a new name is also removed,
 * evicted, or expires. It loads nothing of Concord, so that it runs on any built version.
 */
import { randomBytes, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { connect as connectSocket } from 'node:net'
import { text } from 'node:stream/consumers'
import type { ConcordError, Store, connect } from '../../../../runtime/index.ts'
import { until } from '../../../support/until.ts'
import { poll } from '../poll.ts'
import { type SessionStoreOf, WebApplication } from './web.ts'

export const TOKEN = 'sk_concord_the.first.token.of.the.aging.workload'
export const PATIENCE = { timeoutMs: 60_000 }

const LANES = 32
const USERS = 20
const STREAMS_PER_VISIT = 15
/** Large enough to be compressed, and to fill a log of 1 MiB within a third of a short run. */
const DOCUMENT = randomBytes(9000).toString('base64')
/** What an election, a takeover or a restart causes. On a busy machine, members also hold elections without a fault. */
const EXPECTED = new Set([
  'CANNOT_CONNECT',
  'CONNECTION_LOST',
  'LEADERSHIP_LOST',
  'LOCK_LOST',
  'NO_LEADER',
  'NOT_LEADER',
  'NOT_READY',
  'RIGHTS_CHANGED',
  'STOPPED',
])

/** Repeats the step while it fails for a reason that passes. */
export async function persist(what: string, step: () => Promise<unknown>): Promise<void> {
  let last: unknown
  const succeeds = (): Promise<boolean> =>
    step().then(
      () => true,
      (error: ConcordError) => (EXPECTED.has(error.code) ? ((last = error), false) : Promise.reject(error)),
    )
  await until(what, succeeds, 2 * PATIENCE.timeoutMs).catch((error: Error) => {
    throw Object.assign(error, { cause: error.cause ?? last })
  })
}

export interface Surroundings {
  /** Of the process. */
  readonly name: string
  readonly connect: typeof connect
  readonly httpPort: number
  /** The directory with the node's socket; none on PostgreSQL. */
  readonly dir: string | undefined
  /** Lives as long as the process, as a signal for its shutdown does. */
  readonly signal: AbortSignal
  readonly hasCache: boolean
  /** Undefined: no web requests are made. */
  readonly sessionStore: SessionStoreOf | undefined
}

export class Workload {
  readonly web: WebApplication | undefined
  readonly #db: Store
  readonly #around: Surroundings
  #calls = 0

  constructor(store: Store, around: Surroundings) {
    this.#db = store.with({ token: TOKEN })
    this.#around = around
    this.web = around.sessionStore && new WebApplication(this.#db, around.sessionStore)
  }

  /** Starts what stays open through all faults, until the store closes. */
  async settleIn(): Promise<void> {
    const db = this.#db
    const index = { name: 'team', prefix: 'user/', path: 'team' }
    await persist('an index', () => db.indexes.create(index))
    await persist('a mirror', () => db.mirror({ prefix: 'user/' }))
    await persist('a subscription', () => db.subscribe({ prefix: 'news/' }, () => {}, { onMissed: () => {} }))
    await persist('an election', () => db.elect('leader', { onLeader: () => {} }))
    await persist('a registration', () => db.register('application', { address: this.#around.name }))
    await persist('a schedule', () => db.schedule('tick', '* * * * * *', () => {}, { onError: () => {} }))
  }

  /** Resolves when the store takes a write. */
  write(): Promise<void> {
    return persist('a write', () => this.#db.put('written', this.#around.name))
  }

  async keys(): Promise<number> {
    let keys = 0
    await persist('a count', async () => {
      await poll(
        'the sessions have expired',
        async () => (await this.#db.count({ prefix: 'session/' })) === 0,
      )
      keys = await this.#db.count({})
    })
    return keys
  }

  async call(count: number): Promise<void> {
    const end = this.#calls + count
    const lane = async (): Promise<void> => {
      while (this.#calls < end) {
        const n = this.#calls++
        await this.#call(n).catch(() => persist(`call ${n}`, () => this.#call(n)))
      }
    }
    await Promise.all(Array.from({ length: LANES }, lane))
  }

  #call(n: number): Promise<unknown> {
    const db = this.#db
    const { signal } = this.#around
    const user = Math.floor(n / 10) % USERS
    switch (n % 10) {
      case 0:
        return db.put(`user/${user}`, { team: user % 10, n })
      case 1:
        return db.put(`document/${user % 10}`, DOCUMENT, { signal })
      case 2:
        return db.put(`session/${randomUUID()}`, n, { ttl: 1 })
      case 3:
        return db.increment(`visits/${user}`, { requestId: randomUUID() })
      case 4:
        return db.limit(`user/${user}`, { limit: 1_000_000, window: 3600 })
      case 5:
        return db.limit(`address/${randomUUID()}`, { limit: 10, window: 1 })
      case 6:
        return db.count({ prefix: 'user/', where: { path: 'team', eq: user % 10 } })
      case 7:
        return db.getMany([`visits/${user}`, `document/${user % 10}`], { consistency: 'strong', signal })
      case 8:
        return Promise.all([db.publish(`news/${user}`, n), this.web?.request(user)])
      default:
        return Promise.all([db.get(`user/${user}`), this.#around.hasCache && this.#crawl(user)])
    }
  }

  /** Caches a page under a new key and a new tag. Most pages leave only by eviction. */
  async #crawl(user: number): Promise<void> {
    const key = randomUUID()
    const cache = this.#db.cache(user < 2 ? key : 'pages')
    const options = {
      tags: [key, `user/${user}`],
      signal: this.#around.signal,
      ...(user === 2 && { ttl: 1 }),
    }
    await cache.getOrSet(key, () => DOCUMENT, options)
    await cache.get(key)
    if (user === 0) await cache.clear()
    else if (user === 3) await cache.delete(key)
    else if (user === 4) await cache.invalidate({ tags: options.tags })
  }

  /** One of everything comes and goes. By `turn`, it uses the store itself, or a client over HTTP or the socket. */
  async visit(turn: number): Promise<void> {
    const db = this.#db
    const { connect, httpPort, dir, signal } = this.#around
    const name = randomUUID()
    const grants = [{ prefix: '*', permissions: ['read', 'write', 'delete'] }] as const
    let made!: { readonly id: string; readonly token: string }
    await persist('a token', async () => (made = await db.tokens.create({ name, grants, ttl: 600 })))
    const { id, token } = made
    const url = `http://127.0.0.1:${httpPort}`
    const target = [undefined, url, dir ?? url][turn % 3]
    await persist(`a visit by ${target ?? 'the process itself'}`, async () => {
      if (target === undefined) return use(db.with({ token, signal }), name, signal)
      const client = await connect(target, { token, ...PATIENCE })
      try {
        await use(client, name, signal)
        // These three end only with their client.
        await client.subscribe({ prefix: 'news/' }, () => {})
        await client.mirror({ prefix: 'user/' })
        await client.watch({ prefix: 'user/', snapshot: true })[Symbol.asyncIterator]().next()
      } finally {
        await client.close()
      }
    })
    await Promise.all(Array.from({ length: STREAMS_PER_VISIT }, (_, n) => this.#stream(token, n)))
    await until('the metrics', async () =>
      (await text(this.#request('/metrics', TOKEN))).includes('concord_revision'),
    )
    await persist('a revocation', () => db.tokens.revoke({ id }))
  }

  async backUp(): Promise<void> {
    await persist('a backup', () => this.#db.backup.create())
    await persist('a cleanup', () => this.#db.backup.cleanup({ keepCount: 2, keepDays: 0 }))
  }

  /** A browser watches keys and leaves: its connection is ended, closed or reset. */
  async #stream(token: string, n: number): Promise<void> {
    await until('an event stream', async () => {
      const socket = this.#request('/api/v1/watch?prefix=user/', token, 'text/event-stream')
      const [head] = (await once(socket, 'data')) as [Buffer]
      const closed = once(socket, 'close')
      socket[(['end', 'destroy', 'resetAndDestroy'] as const)[n % 3]!]()
      await closed
      return head.includes('HTTP/1.1 200 ')
    })
  }

  #request(path: string, token: string, accept = '*/*') {
    const { httpPort } = this.#around
    const socket = connectSocket(httpPort, '127.0.0.1')
    const headers = [
      `host: 127.0.0.1:${httpPort}`,
      `authorization: Bearer ${token}`,
      `accept: ${accept}`,
      'connection: close',
    ]
    socket.write(`GET ${path} HTTP/1.1\r\n${headers.join('\r\n')}\r\n\r\n`)
    return socket
  }
}

async function use(db: Store, name: string, signal: AbortSignal): Promise<void> {
  for await (const _ of db.watch({ prefix: 'user/', snapshot: true, signal })) break
  for await (const _ of db.entries({ prefix: 'user/', signal })) break
  await (await db.mirror({ prefix: 'user/', signal })).close()
  const { promise: received, resolve } = Promise.withResolvers<unknown>()
  const subscription = await db.subscribe(name, resolve, { signal, onMissed: resolve, onError: resolve })
  try {
    await db.publish(name, 1)
    await received
  } finally {
    await subscription.close()
  }
  await db.lock(name, { signal }, ({ guard }) => db.put(`visit/${name}`, 1, { guard, ttl: 10 }))
  await db.history({ key: `visit/${name}`, limit: 1 })
  await db.txn(async (tx) => {
    if ((await tx.get(`visit/${name}`)) !== undefined) tx.delete(`visit/${name}`)
  })
  await (await db.schedule(name, '@daily', () => {}, { signal })).close()
  await db.schedules.remove({ name })
}
