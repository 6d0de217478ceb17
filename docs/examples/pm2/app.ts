/** An Express application with sessions, a flag, a rate limit and a periodic job. Every worker of pm2 runs this file. */
/* oxlint-disable oxc/no-async-endpoint-handlers -- Express 5 passes a rejection to the error handler */
import cluster from 'node:cluster'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { open } from 'concord-kv'
import { sessionStore } from 'concord-kv/adapters/express-session'
import express from 'express'
import session from 'express-session'
import { drain } from './drain.ts'

declare module 'express-session' {
  interface SessionData {
    user: string
    visits: number
  }
}

const { PORT = '3000', REPORT_CRON = '* * * * *', TIMEOUT_MS = '5000', SESSION_SECRET } = process.env
if (SESSION_SECRET === undefined) throw new Error('SESSION_SECRET is not set')
const timeoutMs = Number(TIMEOUT_MS)

const db = await open({
  shared: true,
  timeoutMs,
  storage: { dir: './data' },
  plugins: { coordination: true },
})
db.on('owner', () => console.log(`worker ${process.pid} runs the node`))
const flags = await db.mirror({ prefix: 'flags/' })
const stopping = new AbortController()

const app = express()
app.use(
  session({
    store: sessionStore(session, db, { touchAfter: 60 }), // fewer writes; a session can end 60 s early
    secret: SESSION_SECRET,
    cookie: { maxAge: 3_600_000 },
    resave: false,
    saveUninitialized: false,
  }),
)

// Five attempts an hour, over all workers. A real application also checks a password.
app.post('/login/:user', async (request, response, next) => {
  const { user } = request.params
  const { ok, resetMs } = await db.limit(`login/${user}`, { limit: 5, window: 3600 })
  if (!ok) return void response.set('Retry-After', String(Math.ceil(resetMs / 1000))).sendStatus(429)
  request.session.user = user
  // Waiting for the save lets the error handler answer if the login could not be stored.
  request.session.save((error) => (error ? next(error) : response.sendStatus(200)))
})

app.get('/', (request, response) => {
  const { user, visits = 0 } = request.session
  if (user === undefined) return void response.sendStatus(401)
  request.session.visits = visits + 1
  response.json({ user, visits: visits + 1, theme: flags.get('flags/theme') ?? 'light' })
})

// With a request id the write applies once, even if the owner is killed or the browser repeats the request.
app.post('/tickets', async (request, response) => {
  const result = await db.increment('tickets', { requestId: request.get('Idempotency-Key') })
  response.json({ ticket: result.value })
})

// Server-sent events. The watch continues across takeovers; when this worker ends, the browser resumes at another.
app.get('/tickets/events', async (request, response) => {
  const last = request.get('Last-Event-ID')
  const closed = new AbortController()
  response.once('close', () => closed.abort())
  const signal = AbortSignal.any([closed.signal, stopping.signal])
  const watch = db.watch({ key: 'tickets', after: last === undefined ? undefined : Number(last), signal })
  response.type('text/event-stream').set('Connection', 'close').flushHeaders()
  try {
    for await (const { changes } of watch) {
      for (const { revision, value } of changes)
        if (!response.write(`id: ${revision}\ndata: ${JSON.stringify(value)}\n\n`))
          await once(response, 'drain', { signal })
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
  response.end()
})

// Every worker has the schedule, and one of them runs the job for each planned time.
const reporting = await db.schedule(
  'report',
  REPORT_CRON,
  async ({ plannedAt, guard }) => {
    const tickets = (await db.get<number>('tickets')) ?? 0
    await db.put(`reports/${plannedAt.toISOString()}`, { tickets }, { guard, ttl: 86_400 })
  },
  { ttl: 5 + timeoutMs / 1000 }, // a run cannot be renewed during a takeover
)

const server = app.listen(Number(PORT), '127.0.0.1')
await once(server, 'listening')

// pm2 sends SIGINT once the replacement of this worker is ready.
process.once('SIGINT', () => void stop())
console.log(`worker ${process.pid} listens on port ${(server.address() as AddressInfo).port}`)
process.send?.('ready')

/** The store closes last: requests and the job still use it. kill_timeout must cover these times: 10 s and 30 s by default. */
async function stop(): Promise<void> {
  stopping.abort()
  await Promise.all([
    drain(server, 2 * timeoutMs), // a request may wait for two takeovers
    reporting.close({ interrupt: false, timeoutMs: 6 * timeoutMs }),
  ])
  await db.close()
  // Returns a connection that pm2 has already sent to this worker. After a plain exit its client would wait for ever.
  if (cluster.worker !== undefined) await once(cluster.worker.disconnect(), 'disconnect')
  process.exit(0)
}
