/**
 * An Express application that runs its parent's commands. A request for a page is counted by a rate limiter, reads and renews its
 * session, and takes the page from a cache. Concord is that of `dist/`.
 */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { type Concord, type Config, open } from 'concord-kv'
import { rateLimitStore } from 'concord-kv/adapters/express-rate-limit'
import { sessionStore } from 'concord-kv/adapters/express-session'
import express, { type Request } from 'express'
import { type Store as LimitStore, rateLimit } from 'express-rate-limit'
import session from 'express-session'
import { serveCommands } from '../commands.ts'
import { randomStrings } from '../values.ts'
import { PAGE_BYTES } from './visitors.ts'

interface Stores {
  readonly sessions: session.Store
  readonly limits: LimitStore
  readonly pageOf: (id: string) => Promise<unknown>
}

interface Login {
  readonly account?: { readonly id: string }
}

/** As in the guide to sessions, in seconds. */
const TOUCH_AFTER = 60
const PAGE_TTL = 3600

const render = (id: string): string => `${id} ${randomStrings(PAGE_BYTES, 1)[0]}`.slice(0, PAGE_BYTES)
const userOf = (request: Request): string => String(request.headers['x-user'])

/** Resolves with the port. */
async function listen({ sessions, limits, pageOf }: Stores): Promise<number> {
  const app = express()
  app.use(rateLimit({ store: limits, limit: 1e6, windowMs: 900_000, keyGenerator: userOf }))
  app.use(
    session({
      store: sessions,
      secret: 'a benchmark',
      cookie: { maxAge: 1_800_000 },
      resave: false,
      saveUninitialized: false,
    }),
  )
  app.get('/login', (request, response) => {
    const account = { id: userOf(request), name: 'Grace Hopper', roles: ['reader'] }
    Object.assign(request.session, { account, csrf: randomStrings(32, 1)[0] })
    response.send('ok')
  })
  app.get('/pages/:id', (request, response, next) => {
    if ((request.session as Login).account?.id !== userOf(request)) response.sendStatus(401)
    else pageOf(request.params.id).then((page) => response.send(page), next)
  })
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return (server.address() as AddressInfo).port
}

let node: Concord

const commands = {
  async open(config: Config): Promise<void> {
    node = await open(config)
    await node.ready()
  },
  async role(token: string | null): Promise<string> {
    return (await node.with(token === null ? {} : { token }).status()).role
  },
  /** A token with the grants that the requests need. */
  async createToken(): Promise<string> {
    const permissions = ['read', 'write', 'delete'] as const
    const grants = ['sessions/', 'limits/express/', 'cache/pages'].map((prefix) => ({ prefix, permissions }))
    return (await node.plugin('auth').createToken({ name: 'application', grants })).token
  },
  listenWithConcord(token: string | null): Promise<number> {
    const db = token === null ? node : node.with({ token })
    const cache = db.cache('pages')
    return listen({
      sessions: sessionStore(session, db, { touchAfter: TOUCH_AFTER }),
      limits: rateLimitStore(db),
      pageOf: (id) => cache.getOrSet(id, () => render(id), { ttl: PAGE_TTL }),
    })
  },
  async listenWithRedis(path: string): Promise<number> {
    const { Redis } = await import('ioredis')
    const { RedisStore: Sessions } = await import('connect-redis')
    const { RedisStore: Limits } = await import('rate-limit-redis')
    const client = new Redis({ path, retryStrategy: () => null })
    return listen({
      sessions: new Sessions({ client }),
      limits: new Limits({
        sendCommand: (name: string, ...args: string[]) => client.call(name, ...args) as never,
      }),
      async pageOf(id) {
        const cached = await client.get(`pages:${id}`)
        if (cached !== null) return cached
        const page = render(id)
        await client.set(`pages:${id}`, page, 'EX', PAGE_TTL)
        return page
      },
    })
  },
}

export type Commands = typeof commands

serveCommands(commands)
