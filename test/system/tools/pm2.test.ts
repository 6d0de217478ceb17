// The application of docs/guides/pm2.md, as four workers under pm2: through reloads, and while its owner is killed.
//
// No request may fail during a reload. When the owner, the worker that runs the store, is killed, no acknowledged write
// may be lost or applied twice, and no watch may miss a change. The scheduled job must run once each time it is due,
// unless its worker is killed during the run.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, type IncomingMessage, type RequestOptions, request } from 'node:http'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Store, connect } from 'concord-kv'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rounds } from '../../support/repeats.ts'
import { type Pm2, bundleReleases, deployBundle, installPm2 } from './pm2.ts'

const WORKERS = 4
/** One login follows each reload, and the sixth is the first above the rate limit. */
const RELOADS = rounds(6, 10)
const KILLS = rounds(10, 30)
/** Between two requests of a client. */
const PAUSE_MS = 200
/** The period of the scheduled job. */
const REPORT_MS = 2000
/** No call may fail only because the machine is slow. */
const TIMEOUT_MS = 60_000

/** The application, as its users and its operator see it. */
class Site {
  readonly #pm2: Pm2
  /** The numbers of all acknowledged tickets. */
  readonly tickets: number[] = []
  #port = 0
  #ids = 0

  constructor(pm2: Pm2) {
    this.#pm2 = pm2
  }

  /** The pids of the workers that have logged `event`, oldest first. */
  workersThat(event: 'listens' | 'runs the node' | 'runs a long job'): number[] {
    const lines = this.#pm2.log('out').matchAll(new RegExp(`^worker (\\d+) ${event}`, 'gm'))
    return [...lines].map(([, pid]) => Number(pid))
  }

  async start(): Promise<void> {
    await this.#pm2.run('start', 'test.config.cjs')
    await until('all workers listen', () => this.workersThat('listens').length === WORKERS)
    this.#port = Number(/listens on port (\d+)/.exec(this.#pm2.log('out'))![1])
  }

  /** Without an `agent`, each request has a connection of its own, so the workers get them in turn. */
  async open(method: string, path: string, options: RequestOptions = {}): Promise<IncomingMessage> {
    const sent = request({ host: '127.0.0.1', port: this.#port, agent: false, method, path, ...options })
    const [response] = (await once(sent.on('error', () => undefined).end(), 'response')) as [IncomingMessage]
    return response
  }

  async json<T>(method: string, path: string, options: RequestOptions): Promise<T> {
    const response = await this.open(method, path, options)
    const body = await text(response)
    assert.equal(response.statusCode, 200, body)
    return JSON.parse(body) as T
  }

  async login(user: string): Promise<{ status: number | undefined; cookie: string | undefined }> {
    const response = await this.open('POST', `/login/${user}`)
    await text(response)
    return { status: response.statusCode, cookie: response.headers['set-cookie']?.[0]!.split(';')[0] }
  }

  visit(cookie: string | undefined): Promise<{ visits: number; theme: string }> {
    return this.json('GET', '/', { headers: { cookie } })
  }

  /** @param isRepeated whether the request is sent again if it gets no response: its worker may be killed. */
  async takeTicket(isRepeated: boolean): Promise<void> {
    const headers = { 'Idempotency-Key': `ticket-${this.#ids++}` }
    await until('a ticket is acknowledged', async () => {
      // node:cluster never closes a connection that it was handing to a worker when that was killed.
      const signal = isRepeated ? AbortSignal.timeout(3000) : undefined
      try {
        const { ticket } = await this.json<{ ticket: number }>('POST', '/tickets', { headers, signal })
        return this.tickets.push(ticket)
      } catch (error) {
        if (!isRepeated || error instanceof assert.AssertionError) throw error
        return false
      }
    })
  }

  /** A client that takes each ticket over the connection of the one before, until the server ends that. */
  keepAliveClient(): () => Promise<unknown> {
    const agent = new Agent({ keepAlive: true, maxSockets: 1 })
    return async () => {
      const headers = { 'Idempotency-Key': `ticket-${this.#ids++}` }
      this.tickets.push((await this.json<{ ticket: number }>('POST', '/tickets', { headers, agent })).ticket)
    }
  }

  async withStore<R>(use: (db: Store) => Promise<R>): Promise<R> {
    const db = await connect(join(this.#pm2.dir, 'data'), { timeoutMs: TIMEOUT_MS })
    try {
      return await use(db.with({ timeoutMs: TIMEOUT_MS }))
    } finally {
      await db.close()
    }
  }
}

/** Reads the events of the tickets as a browser does: it resumes after the last one when its worker ends. */
class Follower {
  readonly tickets: number[] = []
  /** How often a single response has gone on after a takeover. */
  takeoversSurvived = 0
  readonly #stop = new AbortController()
  readonly #ended: Promise<void>
  #lastId = '0'

  constructor(site: Site, takeovers: () => number) {
    this.#ended = this.#follow(site, takeovers)
  }

  async #follow(site: Site, takeovers: () => number): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const unanswered = new AbortController()
      const timer = setTimeout(() => unanswered.abort(), 3000)
      try {
        const signal = AbortSignal.any([this.#stop.signal, unanswered.signal])
        const response = await site.open('GET', '/tickets/events', {
          headers: { 'Last-Event-ID': this.#lastId },
          signal,
        })
        clearTimeout(timer)
        await this.#read(response, takeovers)
      } catch {
        clearTimeout(timer)
        await sleep(PAUSE_MS)
      }
    }
  }

  async #read(response: IncomingMessage, takeovers: () => number): Promise<void> {
    let seen = takeovers()
    let id = ''
    for await (const line of createInterface({ input: response })) {
      if (line.startsWith('id: ')) id = line.slice(4)
      if (!line.startsWith('data: ')) continue
      this.tickets.push(Number(line.slice(6)))
      this.#lastId = id
      this.takeoversSurvived += takeovers() - seen
      seen = takeovers()
    }
  }

  stop(): Promise<void> {
    this.#stop.abort()
    return this.#ended
  }
}

/** Each client repeats its request until `work` has ended. The first failure ends all, also `work` at its next step. */
async function underLoad(
  clients: readonly (() => Promise<unknown>)[],
  steps: number,
  step: () => Promise<void>,
): Promise<void> {
  const ended = new AbortController()
  const repeat = async (times: number, act: () => Promise<unknown>): Promise<void> => {
    try {
      for (let done = 0; done < times && !ended.signal.aborted; done++) await act()
    } finally {
      ended.abort()
    }
  }
  const load = clients.map((client) => repeat(Infinity, () => client().then(() => sleep(PAUSE_MS))))
  for (const result of await Promise.allSettled([...load, repeat(steps, step)]))
    if (result.status === 'rejected') throw result.reason
}

const upTo = (last: number): number[] => Array.from({ length: last }, (_, at) => at + 1)
const sorted = (numbers: readonly number[]): number[] => numbers.toSorted((a, b) => a - b)

/** The planned times between the first report and the last that have none. */
async function missingReports(db: Store): Promise<string[]> {
  const reports = await db.entries({ prefix: 'reports/' }).toArray()
  const times = reports.map(({ key }) => Date.parse(key.slice('reports/'.length)))
  assert.ok(times.length > 0, 'there is no report')
  return upTo((times.at(-1)! - times[0]!) / REPORT_MS)
    .map((period) => times[0]! + period * REPORT_MS)
    .filter((time) => !times.includes(time))
    .map((time) => new Date(time).toISOString())
}

test('an Express application under pm2', { timeout: 1_500_000 }, async (t) => {
  const pm2 = await installPm2(t, {
    PORT: '0',
    REPORT_CRON: `*/${REPORT_MS / 1000} * * * * *`,
    SESSION_SECRET: 'only for this test',
    TIMEOUT_MS: String(TIMEOUT_MS),
  })
  bundleReleases(pm2.dir)
  const site = new Site(pm2)
  await site.start()
  let kills = 0
  const followers = upTo(3).map(() => new Follower(site, () => kills))
  atEnd(t, () => Promise.all(followers.map((follower) => follower.stop())))
  const { cookie } = await site.login('ada')
  let visits = 0
  const visit = async (): Promise<string> => {
    const page = await site.visit(cookie)
    assert.equal(page.visits, ++visits)
    return page.theme
  }

  /** A lost write would give its number to a later ticket, and a repeated one would skip a number. */
  async function checkTickets(): Promise<void> {
    const all = upTo(site.tickets.length)
    assert.deepEqual(sorted(site.tickets), all)
    for (const { tickets } of followers) {
      await until('the watch has the last ticket', () => tickets.at(-1) === all.length)
      assert.deepEqual(tickets, all)
    }
  }

  async function checkFlag(theme: string): Promise<void> {
    await site.withStore((db) => db.put('flags/theme', theme))
    let inARow = 0
    await until('all workers have the flag', async () => {
      inARow = (await visit()) === theme ? inARow + 1 : 0
      return inARow === WORKERS
    })
  }

  await t.test(
    `${RELOADS} reloads under load, which turn plugins on and off, fail no request and no job`,
    { timeout: Infinity },
    async (inner) => {
      let logins = 0
      const attempts: unknown[] = []
      const login = async (): Promise<void> =>
        assert.equal((await site.login(`user-${logins++}`)).status, 200)
      const keepAlive = [site.keepAliveClient(), site.keepAliveClient()]
      await underLoad([visit, login, () => site.takeTicket(false), ...keepAlive], RELOADS, async () => {
        // The first reloads turn plugins on, roll back, and turn them on again.
        const release = [0, 2].includes(attempts.length) ? 'more-plugins' : 'example'
        if (attempts.length === 1) {
          await site.withStore((db) => db.schedules.run({ name: 'report' }))
          await until('a job runs', () => site.workersThat('runs a long job').length === 1)
        }
        deployBundle(pm2.dir, release)
        await pm2.run('reload', 'app')
        // The last takeover may still be under way.
        await until('the node has the plugins of the release', async () => {
          const status = await site.withStore((db) => db.status()).catch(() => undefined)
          return status?.plugins.includes('query') === (release === 'more-plugins')
        })
        attempts.push((await site.login('eve')).status)
      })
      assert.equal(site.workersThat('listens').length, WORKERS * (RELOADS + 1))
      assert.deepEqual(
        attempts,
        upTo(RELOADS).map((attempt) => (attempt <= 5 ? 200 : 429)),
      )
      await checkTickets()
      await checkFlag('dark')
      // Before the counts, because the log says why a run was lost.
      assert.doesNotMatch(pm2.log('error'), /Error|"level":(?:50|60|"error"|"fatal")/)
      assert.deepEqual(await site.withStore(missingReports), [])
      await site.withStore(async (db) => {
        assert.equal(await db.get('long-job'), 'done')
        const { counts } = (await db.schedules.list())[0]!
        assert.partialDeepStrictEqual(counts, { failed: 0, interrupted: 0, lost: 0 })
      })
      const takeovers = site.workersThat('runs the node').length - 1
      assert.ok(takeovers >= RELOADS)
      inner.diagnostic(`${visits + logins + site.tickets.length} requests, ${takeovers} takeovers`)
    },
  )

  await t.test(
    `${KILLS} SIGKILLs of the owner lose no write and no change`,
    { timeout: Infinity },
    async (inner) => {
      const takeoverMs: number[] = []
      const before = site.tickets.length
      const take = (): Promise<void> => site.takeTicket(true)
      await underLoad([take, take, take], KILLS, async () => {
        const owners = site.workersThat('runs the node')
        const started = site.workersThat('listens').length
        const killedAt = performance.now()
        process.kill(owners.at(-1)!, 'SIGKILL')
        await until('a worker takes over', () => site.workersThat('runs the node').length > owners.length)
        takeoverMs.push(Math.round(performance.now() - killedAt))
        kills++
        await until('pm2 has replaced the owner', () => site.workersThat('listens').length > started)
        await take()
        assert.equal(site.workersThat('runs the node').length, owners.length + 1)
      })
      await checkTickets()
      const survived = followers.reduce((sum, { takeoversSurvived }) => sum + takeoversSurvived, 0)
      assert.ok(survived > 0, 'a watch has continued across a takeover')
      await checkFlag('blue')
      assert.equal((await site.login('eve')).status, 429)
      inner.diagnostic(
        `${site.tickets.length - before} writes; watches continued across ${survived} takeovers`,
      )
      inner.diagnostic(`takeovers in ms: ${sorted(takeoverMs).join(' ')}`)
    },
  )

  await t.test('the scheduled job has run once for each time, except in a killed worker', () =>
    site.withStore(async (db) => {
      const reports = async () => {
        const found = []
        for await (const entry of db.entries<{ tickets: number }>({ prefix: 'reports/' })) found.push(entry)
        return found
      }
      const hasAllTickets = async (): Promise<boolean> => {
        await sleep(PAUSE_MS)
        return (await reports()).at(-1)?.value.tickets === site.tickets.length
      }
      // The run of a killed worker holds the schedule for its TTL, which is a little above `TIMEOUT_MS`.
      await until('a report has all tickets', hasAllTickets, 3 * TIMEOUT_MS)
      for (const { key, revision, createRevision } of await reports())
        assert.equal(revision, createRevision, key)
      const missing = await missingReports(db)
      const { last, counts } = (await db.schedules.list())[0]!
      assert.ok(site.workersThat('listens').includes(last!.pid))
      assert.ok(missing.length <= counts.lost + counts.failed, `no report for ${missing.join(', ')}`)
      assert.ok(counts.lost + counts.failed <= KILLS, JSON.stringify(counts))
    }),
  )
  t.diagnostic(`pm2 and its former workers took ${pm2.cpuSeconds()} CPU seconds`)
})
