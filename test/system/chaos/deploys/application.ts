/**
 * An instance of the application: Express with sessions, a lock and a schedule, on a built version of Concord. Its argument
 * is a JSON `Orders`. It retries nothing, and starts and stops as the guide tells users to.
 */
/* oxlint-disable oxc/no-async-endpoint-handlers -- Express 5 passes a rejection to the error handler */
import { once } from 'node:events'
import { join } from 'node:path'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import express, { type NextFunction, type Request, type Response } from 'express'
import session from 'express-session'
import { definePlugin } from '../../../../engine/plugin.ts'
import type * as Adapter from '../../../../runtime/adapters/express-session.ts'
import type * as Concord from '../../../../runtime/index.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import {
  FENCED,
  type FencedValue,
  type Observation,
  observeApplied,
} from '../../../support/coordination/observations.ts'
import {
  observeSchedule,
  type ScheduleObservation,
} from '../../../support/coordination/schedule-observations.ts'
import { ScheduleWorkload } from '../../../support/coordination/schedule-workload.ts'
import { ask } from '../ask.ts'
import type { Call } from '../history.ts'
import { reporter } from '../observed-changes.ts'
import { sendHeartbeats } from '../watchdog.ts'

declare module 'express-session' {
  interface SessionData {
    visits: number
  }
}

export interface Orders {
  /** Unique among the processes of a run. */
  readonly source: string
  /** A built checkout. */
  readonly version: string
  /** The application adds the plugin `coordination`, two plugins that record changes, and a level for the log. */
  readonly config: Concord.Config
  readonly port: number
  readonly changesFile: string
}

export type Failure = Pick<Concord.ConcordError, 'code' | 'message' | 'outcome'>

export type Probed = Pick<Concord.Status, 'ready' | 'clusterId' | 'node' | 'role' | 'members' | 'stateHash'>

export type Report =
  | { readonly kind: 'observation'; readonly observation: Observation }
  | { readonly kind: 'schedule'; readonly observation: ScheduleObservation }
  /** A call has failed, and no response says so. */
  | { readonly kind: 'failure'; readonly failure: Failure }
  | {
      readonly kind: 'closed'
      readonly error: string | undefined
      readonly keptVote: string | undefined
    }

/** In seconds: how long the lock and the run of a killed instance stay taken. */
const TTL = 10
const HOLD_MS = 10

const { source, version, config, port, changesFile } = JSON.parse(process.argv[2]!) as Orders
const say = (report: Report): Promise<unknown> => new Promise((sent) => process.send!(report, sent))
const observe = (observation: Observation): void => void say({ kind: 'observation', observation })
const observeRun = (observation: ScheduleObservation): void => void say({ kind: 'schedule', observation })
const failureOf = (error: unknown): Failure => {
  const { code, message, outcome } = error as Concord.ConcordError
  return { code, message, outcome }
}
/** The monotonic clock of the machine, which all its processes share. */
const nowMs = (): number => Number(process.hrtime.bigint()) / 1e6
sendHeartbeats()

const { open } = (await import(join(version, 'dist/runtime/index.js'))) as typeof Concord
const { sessionStore } = (await import(
  join(version, 'dist/runtime/adapters/express-session.js')
)) as typeof Adapter
/** Older instances have reported what was written before. Each new one replays it, which would cost more and more. */
const sinceMs = Date.now()
const observer = definePlugin({
  name: 'observer',
  version: '1.0.0',
  apiVersion: 1,
  setup: (ctx) =>
    ctx.hooks.applied.tap((batch) => {
      if (batch.wallTime < sinceMs) return
      observeApplied(batch).forEach(observe)
      observeSchedule(batch).forEach(observeRun)
    }),
})
const plugins = {
  ...config.plugins,
  coordination: true,
  observer: true,
  reporter: { file: changesFile, sinceMs },
}
const db = await open({
  ...config,
  use: [observer, reporter],
  plugins,
  log: { level: 'info' },
})

const app = express()
app.get('/readyz', async (_, response) => {
  const { ready, clusterId, node, role, members, stateHash } = await db.status()
  response
    .status(ready ? 200 : 503)
    .json({ ready, clusterId, node, role, members, stateHash } satisfies Probed)
})
app.use(
  express.json(),
  session({
    store: sessionStore(session, db),
    secret: 'the secret of the cookies',
    cookie: { maxAge: 86_400_000 },
    resave: false,
    saveUninitialized: false,
  }),
)
app.post('/visit', async (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1
  // The save at the end of a response cannot change its status any more.
  await promisify(request.session.save.bind(request.session))()
  response.json(request.session.visits)
})
app.post('/call', async (request, response) => {
  response.json(await ask(db, request.body as Call, {}))
})
app.post('/locked', async (_, response) => {
  await db.lock('mutex', { ttl: TTL }, async ({ name, token, guard, signal }) => {
    const held = { kind: 'held', lock: name, ticket: guard.key, token, fromMs: nowMs() } as const
    if (!signal.aborted) observe({ ...held, untilMs: held.fromMs })
    await db.put(`${FENCED}0`, { ticket: guard.key, token } satisfies FencedValue, { guard })
    const untilMs = nowMs()
    // A timer of the signal that is due runs before this one.
    await sleep(HOLD_MS)
    if (!signal.aborted) observe({ ...held, untilMs })
  })
  response.json(null)
})
app.post('/stop-jobs', (_, response) => {
  scheduled.stop()
  response.json(null)
})
app.use((error: unknown, _: Request, response: Response, __: NextFunction) => {
  if (response.headersSent) void say({ kind: 'failure', failure: failureOf(error) })
  else response.status(500).json(failureOf(error))
})
const server = app.listen(port)

let isStopping = false
process.once('SIGTERM', () => void stop())
void db.closed.then(async (closed) => {
  await say({ kind: 'closed', error: closed.error?.stack, keptVote: closed.keptVote })
  process.exit(0)
})

await db.ready({ timeoutMs: 600_000 })
const scheduled = new ScheduleWorkload(db, {
  name: source,
  random: new Stream(process.pid, source),
  ttl: TTL,
  nowMs,
  wallMs: Date.now,
  sleep: (ms) => sleep(ms).then(() => setImmediate()),
  observe: observeRun,
  count: () => undefined,
  onError: (error) => void (isStopping || say({ kind: 'failure', failure: failureOf(error) })),
})

/** The store closes last: requests still use it. It ends the schedule itself. */
async function stop(): Promise<void> {
  isStopping = true
  scheduled.stop()
  await once(server.close(), 'close')
  await db.close()
}
