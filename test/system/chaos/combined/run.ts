/**
 * The combined workload: three members with all plugins, each of which is also an application, and clients by
 * socket and by HTTP. Members are killed, paused and restarted in turn, a member is killed in the middle of a restore, and the runner of a
 * schedule is killed, while their metrics are scraped and a collector receives their spans. With `from`, the cluster begins in that version and is upgraded member by member instead.
 * On PostgreSQL, two of the three members reach the server through PgBouncer, and there is no client by socket.
 *
 * The next fault begins when every part of the workload has made progress again. The run fails in these cases:
 * - An acknowledged write is lost, or a watch differs from the store.
 * - A check of locks or schedules fails (test/support/coordination).
 * - A key contradicts the outcome of a restore, or an audit log is broken.
 * - No fault explains an error.
 */
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Config } from '../../../../runtime/index.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { CoordinationChecker } from '../../../support/coordination/checker.ts'
import { ScheduleChecker } from '../../../support/coordination/schedule-checker.ts'
import { startPgBouncer, startPostgres } from '../../../support/postgres.ts'
import { addresses } from '../../../support/local-cluster.ts'
import { rounds } from '../../../support/repeats.ts'
import { pause } from '../node-cluster.ts'
import { ApplicationProcess } from './application-process.ts'
import type { Orders } from './application.ts'

const MEMBERS = ['n1', 'n2', 'n3']
const TOKEN = 'sk_concord_the.first.token.of.the.combined.workload'
const THIS_VERSION = import.meta.resolve('../../../../dist/runtime/index.js')
/** Of each application. */
const WATCHES = 16
/** Longer than an election timeout, and than the TTL of the workload's locks. */
const PAUSE_MS = 2500
/** A start, a fault, the recovery from it, or the last checks never take this long unless something hangs. */
const STEP_MS = 300_000
/** The wall clock of each process is off by up to this much: several periods of the schedule. */
const SKEW_MS = 3000
/** How long the planned times that still wait at the end may take to start. */
const OWED_RUNS_MS = 60_000
/** A run in which one of these never happened proves nothing. */
const REQUIRED = [
  'verified',
  'changes',
  'increments',
  'queries',
  'revocations',
  'backups',
  'restores',
  'scrapes',
  'exports',
  'faults',
]
const REQUIRED_OF_COORDINATION = [
  'guardedWrites',
  'guardsFailed',
  'limitsAdmitted',
  'limitsRefused',
  'mirrorsCompared',
  'runsStarted',
]
/** Only random faults cause these, so an upgrade lacks them. */
const REQUIRED_OF_FAULTS = ['runnersKilled', 'restoresUnderFault']
/**
 * After a fault, the next one waits until all required counts have advanced, except these. If it waited for backups,
 * it would always fall between two of them.
 */
const NOT_AWAITED = new Set(['backups', 'restores', 'faults', 'fullBursts', ...REQUIRED_OF_FAULTS])

export interface CombinedPlan {
  readonly seed: number
  /** The run goes on beyond this: with faults until `REQUIRED_OF_FAULTS` has happened, and then without until the rest has. */
  readonly seconds: number
  /** Number of puts that each application makes at once. */
  readonly burstKeys: number
  /** Most bursts are smaller. */
  readonly isShort: boolean
  /** A built checkout of an earlier version. */
  readonly from: string | undefined
  readonly isOnPostgres?: boolean | undefined
  readonly tell: (line: string) => void
}

export interface CombinedResult {
  readonly violations: readonly string[]
  readonly counts: Readonly<Record<string, number>>
  /** What in `REQUIRED` never happened. */
  readonly missing: readonly string[]
  /** The directory with the data and the logs, if there are violations. */
  readonly dir: string | undefined
}

export async function runCombined(plan: CombinedPlan): Promise<CombinedResult> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-combined-'))
  const collector = createServer((request, response) => {
    fleet.own.exports++
    request.resume().once('end', () => response.end())
  })
  await once(collector.listen(0, '127.0.0.1'), 'listening')
  const server = plan.isOnPostgres === true ? await startPostgres() : undefined
  const bouncer = server && (await startPgBouncer(server))
  const postgres = server && { n1: server.url, n2: bouncer!.url, n3: bouncer!.url }
  const where = { peers: await addresses(MEMBERS), http: await addresses(MEMBERS), postgres }
  const fleet = new Fleet(dir, where, `http://127.0.0.1:${(collector.address() as AddressInfo).port}`, plan)
  const scraper = setInterval(() => void fleet.scrape(), 1000)
  try {
    await play(fleet, plan)
  } catch (error) {
    fleet.violations.push((error as Error).message)
  } finally {
    clearInterval(scraper)
    await fleet.endAll('SIGKILL')
    collector.close().closeAllConnections()
    await Promise.all([bouncer?.close(), server?.close()])
  }
  const { violations, counts, missing } = fleet
  if (violations.length === 0) await rm(dir, { recursive: true, force: true })
  return { violations, counts, missing, dir: violations.length === 0 ? undefined : dir }
}

async function play(fleet: Fleet, { seed, seconds, from, isOnPostgres, tell }: CombinedPlan): Promise<void> {
  const endMs = performance.now() + seconds * 1000
  const first = from === undefined ? THIS_VERSION : pathToFileURL(resolve(from, 'dist/runtime/index.js')).href
  await Promise.all(MEMBERS.map((name) => fleet.startMember(name, first)))
  await Promise.all([
    isOnPostgres === true ? undefined : fleet.startClient('socket', THIS_VERSION),
    fleet.startClient('http', first),
    isOnPostgres === true || from === undefined ? undefined : fleet.startClient('earlier-socket', first),
  ])
  const faults = from === undefined ? randomFaults(fleet, new Stream(seed, 'faults')) : upgrade(fleet, first)
  const hasEnoughFaults = (): boolean =>
    from === undefined && performance.now() > endMs && REQUIRED_OF_FAULTS.every((what) => fleet.counts[what])
  for (const [what, fault] of faults) {
    // The first random fault waits for a backup and its restore by itself.
    if (from !== undefined || fleet.own.faults > 0) await fleet.requireProgress(hasEnoughFaults)
    if (fleet.violations.length > 0 || hasEnoughFaults()) break
    tell(what)
    await fault()
    fleet.own.faults++
  }
  await fleet.waitUntil(() => performance.now() > endMs, Infinity)
  await fleet.waitUntil(() => fleet.missing.length === 0, STEP_MS)
  if (fleet.violations.length > 0) return
  tell('the last checks')
  await fleet.askAll('stop writing')
  await fleet.requireOwedRuns()
  await fleet.askAll('check')
  await inTime('closing', fleet.endAll('SIGTERM'))
  fleet.coordination.check(true)
  fleet.schedule.check(true)
}

type Fault = readonly [what: string, run: () => Promise<void>]

function* randomFaults(fleet: Fleet, random: Stream): Generator<Fault> {
  for (let n = 0; ; n++) {
    const name = random.pick(MEMBERS)
    if (n % 6 === 0) yield ['kill another member during a restore', () => fleet.killDuringRestore(1)]
    if (n % 6 === 3) yield ['kill the member that restores', () => fleet.killDuringRestore(0)]
    if (n % 3 === 0) yield ['kill the runner of the schedule', () => fleet.killRunner()]
    if (n % 3 === 0) yield [`kill ${name}`, () => fleet.restart(name, 'SIGKILL', THIS_VERSION)]
    else if (n % 3 === 1) yield [`pause ${name}`, () => fleet.pause(name)]
    else yield [`restart ${name}`, () => fleet.restart(name, 'SIGTERM', THIS_VERSION)]
  }
}

/** The first member goes back to the earlier version once. */
function* upgrade(fleet: Fleet, earlier: string): Generator<Fault> {
  yield ['upgrade n1', () => fleet.restart('n1', 'SIGTERM', THIS_VERSION)]
  yield ['upgrade n2', () => fleet.restart('n2', 'SIGTERM', THIS_VERSION)]
  yield ['take n1 back', () => fleet.restart('n1', 'SIGTERM', earlier)]
  yield ['upgrade n3', () => fleet.restart('n3', 'SIGTERM', THIS_VERSION)]
  yield ['upgrade n1 again', () => fleet.restart('n1', 'SIGTERM', THIS_VERSION)]
  yield ['kill n2', () => fleet.restart('n2', 'SIGKILL', THIS_VERSION)]
}

interface Addresses {
  readonly peers: Readonly<Record<string, string>>
  readonly http: Readonly<Record<string, string>>
  /** The URL of the database for each member; undefined under Raft. */
  readonly postgres: Readonly<Record<string, string>> | undefined
}

class Fleet {
  readonly violations: string[] = []
  /** What this process has done or received. */
  readonly own = { scrapes: 0, exports: 0, faults: 0, runnersKilled: 0, restoresUnderFault: 0 }
  readonly coordination = new CoordinationChecker()
  readonly schedule = new ScheduleChecker()
  readonly #required: readonly string[]
  readonly #dir: string
  readonly #where: Addresses
  readonly #collectorUrl: string
  readonly #burstKeys: number
  readonly #watches: number
  readonly #isShort: boolean
  readonly #running = new Map<string, ApplicationProcess>()
  readonly #all: ApplicationProcess[] = []
  /** Of the running processes. An application gets a new name at each start. */
  readonly #applicationNames = new Map<string, string>()
  readonly #clocks: Stream
  #onLongRun: ((name: string) => void) | undefined

  constructor(
    dir: string,
    where: Addresses,
    collectorUrl: string,
    { seed, burstKeys, isShort, from }: CombinedPlan,
  ) {
    this.#clocks = new Stream(seed, 'clocks')
    this.#required = REQUIRED.concat(
      REQUIRED_OF_COORDINATION,
      from === undefined ? REQUIRED_OF_FAULTS : [],
      isShort ? ['fullBursts'] : [],
    )
    this.#burstKeys = burstKeys
    // More watches add load, but no kind of message between two versions.
    this.#watches = from === undefined ? WATCHES : rounds(4, WATCHES)
    this.#isShort = isShort
    this.#dir = dir
    this.#where = where
    this.#collectorUrl = collectorUrl
  }

  get counts(): Record<string, number> {
    const sums: Record<string, number> = { ...this.own }
    for (const { counts } of this.#all) {
      for (const [what, count] of Object.entries(counts)) sums[what] = (sums[what] ?? 0) + count
    }
    return sums
  }

  get missing(): string[] {
    const { counts } = this
    return this.#required.filter((what) => !counts[what])
  }

  /** Also ends at a violation, and after `limitMs`. */
  async waitUntil(holds: () => boolean, limitMs: number): Promise<void> {
    const endMs = performance.now() + limitMs
    while (!holds() && this.violations.length === 0 && performance.now() < endMs) await pause(200)
  }

  /** Waits until every part of the workload has got further than it is now, or until `isNeedless`. */
  async requireProgress(isNeedless: () => boolean): Promise<void> {
    const before = this.counts
    const stalled = (): string[] => {
      if (isNeedless()) return []
      const { counts } = this
      return this.#required.filter((what) => !NOT_AWAITED.has(what) && counts[what] === before[what])
    }
    await this.waitUntil(() => stalled().length === 0, STEP_MS)
    if (this.violations.length === 0 && stalled().length > 0)
      throw new Error(`no more ${stalled().join(', ')} for ${STEP_MS} ms without a fault`)
  }

  startMember(name: string, entry: string): Promise<void> {
    return this.#start(name, entry, { config: this.#configOf(name) })
  }

  startClient(name: 'socket' | 'earlier-socket' | 'http', entry: string): Promise<void> {
    const urls = Object.values(this.#where.http).map((address) => `http://${address}`)
    return this.#start(name, entry, { connectTo: name === 'http' ? urls : join(this.#dir, 'n1') })
  }

  #start(name: string, entry: string, role: Orders['role']): Promise<void> {
    const orders = {
      name: `${name}-${this.#all.length}`,
      entry,
      token: TOKEN,
      role,
      isOperator: name === 'http',
      burstKeys: this.#burstKeys,
      watches: this.#watches,
      isShort: this.#isShort,
      wallOffsetMs: Math.round(this.#clocks.between(-SKEW_MS, SKEW_MS)),
    }
    const application = new ApplicationProcess(
      orders,
      this.#dir,
      (message) => this.violations.push(message),
      (observation) => this.coordination.observe(observation),
      (observation) => {
        this.schedule.observe(observation)
        if (observation.kind === 'started' && observation.isLong) this.#onLongRun?.(name)
      },
    )
    this.#all.push(application)
    this.#running.set(name, application)
    this.#applicationNames.set(name, orders.name)
    return inTime(`the start of ${name}`, application.ready)
  }

  async restart(name: string, signal: 'SIGKILL' | 'SIGTERM', entry: string): Promise<void> {
    await inTime(`the end of ${name}`, this.#running.get(name)!.end(signal))
    await this.startMember(name, entry)
  }

  /** Kills the next application that begins a long run of the schedule, and starts it again. */
  async killRunner(): Promise<void> {
    const name = await inTime('a long run', new Promise<string>((found) => (this.#onLongRun = found)))
    if (MEMBERS.includes(name)) await this.restart(name, 'SIGKILL', THIS_VERSION)
    else {
      await this.#running.get(name)!.end('SIGKILL')
      await this.startClient(name as 'socket' | 'http', THIS_VERSION)
    }
    this.own.runnersKilled++
  }

  /**
   * Has the operator restore a backup. The member that does it kills a member in the middle of it, which is started
   * again. Resolves when that restore, or a later one, has succeeded and was checked.
   *
   * @param distance from the member that restores to its victim, in `MEMBERS`; with 0 it kills itself.
   */
  async killDuringRestore(distance: number): Promise<void> {
    const members = MEMBERS.map((name) => this.#running.get(name)!)
    const killed = Promise.race(members.map((member, at) => member.ended.then(() => at)))
    const aim = (victimOf: (at: number) => number | undefined): Promise<unknown> =>
      inTime(
        'the order to kill',
        Promise.all(members.map((member, at) => member.ask({ killsDuringRestore: victimOf(at) }))),
      )
    for (const member of members) member.mayBeKilled = true
    await aim((at) => members[(at + distance) % members.length]!.pid)
    const restored = this.#running.get('http')!.ask('restore')
    const victim = MEMBERS[await this.#unlessViolated('the kill during a restore', killed)]!
    await aim(() => undefined)
    for (const member of members) member.mayBeKilled = false
    await this.startMember(victim, THIS_VERSION)
    await this.#unlessViolated('a restore after the kill', restored)
    this.own.restoresUnderFault++
  }

  /** Like `inTime`, but also gives up at a violation, which may be what prevents `work`. */
  async #unlessViolated<T>(what: string, work: Promise<T>): Promise<T> {
    let isDone = false
    void work.then(() => (isDone = true))
    await this.waitUntil(() => isDone, STEP_MS)
    if (!isDone) throw new Error(`${what} has not happened`)
    return work
  }

  /** To be called when all applications have stopped writing. @throws Violation */
  async requireOwedRuns(): Promise<void> {
    const findMissed = () => this.schedule.findMissed([...this.#applicationNames.values()])
    const endMs = performance.now() + OWED_RUNS_MS
    while (findMissed() !== undefined) {
      if (performance.now() > endMs) throw findMissed()!
      await pause(200)
    }
  }

  async pause(name: string): Promise<void> {
    this.#running.get(name)!.setPaused(true)
    await pause(PAUSE_MS)
    this.#running.get(name)!.setPaused(false)
  }

  askAll(command: 'stop writing' | 'check'): Promise<unknown> {
    return inTime(command, Promise.all([...this.#running.values()].map((each) => each.ask(command))))
  }

  endAll(signal: 'SIGKILL' | 'SIGTERM'): Promise<unknown> {
    return Promise.all([...this.#running.values()].map((each) => each.end(signal)))
  }

  /** A member that is down, or has no leader, does not count. */
  async scrape(): Promise<void> {
    const address = this.#where.http[MEMBERS[Math.floor(performance.now() / 1000) % MEMBERS.length]!]
    const request = { headers: { authorization: `Bearer ${TOKEN}` }, signal: AbortSignal.timeout(5000) }
    const page = await fetch(`http://${address}/metrics`, request)
      .then((response) => response.text())
      .catch(() => '')
    if (page.includes('concord_revision')) this.own.scrapes++
  }

  #configOf(name: string): Config {
    const { peers, http, postgres } = this.#where
    const dir = join(this.#dir, name)
    const cluster = {
      name: 'combined',
      members: peers,
      listen: peers[name],
      secret: 'a secret of some length',
    }
    return {
      node: { id: name },
      ...(postgres === undefined
        ? { storage: { dir, segmentBytes: 4 * 1024 * 1024 }, cluster }
        : { storage: { postgres: { url: postgres[name]! } } }),
      snapshot: { logBytes: 2 * 1024 * 1024, keepBytes: 512 * 1024 },
      log: { level: 'info', format: 'json' },
      shutdownMs: 3000,
      pluginTimeoutMs: 60_000,
      plugins: {
        'audit-log': { reads: 0.01, rotateBytes: 8 * 1024 * 1024, ...(postgres && { dir }) },
        auth: { bootstrapToken: TOKEN },
        backup: { dir: join(this.#dir, 'backups'), key: 'the passphrase of the combined workload' },
        compression: true,
        'event-stream': { retainBytes: 2 * 1024 * 1024, retainMs: 1000 },
        http: { port: Number(http[name]!.split(':')[1]) },
        otel: { exporter: 'otlp', endpoint: this.#collectorUrl },
        prometheus: { listen: false },
        query: true,
      },
    }
  }
}

async function inTime<T>(what: string, work: Promise<T>): Promise<T> {
  const late = Promise.withResolvers<never>()
  const timer = setTimeout(() => late.reject(new Error(`${what} took more than ${STEP_MS} ms`)), STEP_MS)
  return Promise.race([work, late.promise]).finally(() => clearTimeout(timer))
}
