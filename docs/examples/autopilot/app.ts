/** An Express application whose instances are their own store, with sessions, a counter and a scheduled job. */
/* oxlint-disable oxc/no-async-endpoint-handlers -- Express 5 passes a rejection to the error handler */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { open } from 'concord-kv'
import { sessionStore } from 'concord-kv/adapters/express-session'
import express from 'express'
import session from 'express-session'
import { drain } from './drain.ts'

declare module 'express-session' {
  interface SessionData {
    visits: number
  }
}

const { PORT = '3000', SESSION_SECRET } = process.env
if (SESSION_SECRET === undefined) throw new Error('SESSION_SECRET is not set')

// Reads concord.config.yaml and the CONCORD_ variables. It does not wait for the other instances.
const db = await open()

const app = express()
// Never depends on the store: without a quorum, the platform would kill the instances that have the data.
app.get('/livez', (_request, response) => void response.sendStatus(200))
// The platform ends an old instance only when a new one is ready, which means that it can take a vote.
app.get('/readyz', async (_request, response) => {
  response.sendStatus((await db.status()).ready ? 200 : 503)
})

app.use(
  session({
    store: sessionStore(session, db, { touchAfter: 60 }), // fewer writes; a session can end 60 s early
    secret: SESSION_SECRET,
    cookie: { maxAge: 3_600_000 },
    resave: false,
    saveUninitialized: false,
  }),
)
app.get('/', async (request, response) => {
  const total = await db.increment('visits')
  request.session.visits = (request.session.visits ?? 0) + 1
  response.json({ yours: request.session.visits, total: total.value })
})

const server = app.listen(Number(PORT))
await once(server, 'listening')

// Not awaited here: it can take seconds while no cluster exists, and a signal may come meanwhile.
const reporting = db.schedule('report', '* * * * *', async ({ plannedAt, guard }) => {
  const visits = (await db.get<number>('visits')) ?? 0
  await db.put(`reports/${plannedAt.toISOString()}`, { visits }, { guard, ttl: 3600 })
})

// Fly.io, Nomad, pm2 and a terminal may send SIGINT.
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => void stop())
console.log(`listening on port ${(server.address() as AddressInfo).port}`)

/**
 * The store closes last, because requests and the job still use it. It then hands its vote to another instance.
 * The platform's grace period must cover these times.
 */
async function stop(): Promise<void> {
  if (!server.listening) return
  await Promise.all([
    drain(server, 10_000),
    reporting.then((schedule) => schedule.close({ interrupt: false, timeoutMs: 30_000 })),
  ])
  await db.close()
  // The last instance makes a backup. Without it, the latest writes are lost together with this disk.
  const { unsaved } = await db.closed
  if (unsaved === undefined) return
  console.error('the latest writes are only on this disk:', unsaved.message)
  process.exitCode = 1
}
