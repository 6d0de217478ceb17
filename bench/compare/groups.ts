/** What `compare` measures. A turn makes a fixed number of calls, so both builds do the same work. All writes are durable. */
import { join } from 'node:path'
import { type Concord, type Config, connect, type Store } from '../../runtime/index.ts'
import { featureRows, type Row } from '../features/rows.ts'
import { Connection } from '../http/connection.ts'
import { KEY, VALUE } from '../http/requests.ts'
import { expect } from '../measure.ts'
import { operations } from '../operations.ts'
import { freePorts } from '../servers.ts'
import { type Started, startNode, startThree, withPlugins } from '../single/nodes.ts'
import type { Figures } from '../single/rounds.ts'
import { residentBytes, usedBy } from '../single/usage.ts'
import { openStore, temporaryDirectory } from '../stores.ts'
import { fill, strings, type Subject } from '../subject.ts'
import * as http from '../suites/http.ts'
import { roundsOf } from '../suites/messages.ts'
import * as scenarios from '../suites/scenarios.ts'
import * as start from '../suites/start.ts'
import { CPU, type Turn, turnOf } from '../turns.ts'

/** Starts the nodes that its cases share. */
type Group = (stack: AsyncDisposableStack) => Promise<Record<string, Turn>>

const KEYS = 16_384
/** Of the keys and calls of the suite `features`, which would take minutes with two builds. */
const FEATURES_SHARE = 1 / 3
const { put, get, putMany } = operations

export const GROUPS: Readonly<Record<string, Group>> = {
  async process(stack) {
    const subject = await filled(stack.use(await openStore('fsync')).db)
    return {
      'put, 256 callers': turnOf(put(subject, 256), 5000),
      'put, 1 caller': turnOf(put(subject, 1), 80),
      'get, 256 callers': turnOf(get(subject, 256), 30_000),
      'putMany of 500': turnOf(putMany(subject, 4), 16),
    }
  },

  async operations(stack) {
    const config = { use: [scenarios.empty], plugins: { coordination: true, empty: true } } as Config
    const { db } = stack.use(await openStore('fsync', config))
    const turnFor = async (scenario: scenarios.Scenario, calls: number): Promise<Turn> =>
      turnOf(scenarios.caseOf(scenario.name, scenario, await scenario.concord(db)), calls)
    return {
      limit: await turnFor(scenarios.limits, 2000),
      lock: await turnFor(scenarios.locks, 600),
      "a plugin's empty operation": await turnFor(scenarios.emptyOperations, 15_000),
    }
  },

  async socket(stack) {
    const { db, pids } = await startNode(stack)
    const subject = await filled(db)
    return {
      'put, 256 callers': turnOf(put(subject, 256), 3000, pids),
      'put, 1 caller': turnOf(put(subject, 1), 80, pids),
      'get, 256 callers': turnOf(get(subject, 256), 5000, pids),
      'get, 1 caller': turnOf(get(subject, 1), 400, pids),
      'putMany of 500': turnOf(putMany(subject, 4), 12, pids),
    }
  },

  async cluster(stack) {
    const { db, pids } = await startThree(stack)
    const subject = await filled(db)
    return {
      'put, 256 callers': turnOf(put(subject, 256), 2000, pids),
      'put, 1 caller': turnOf(put(subject, 1), 30, pids),
    }
  },

  async production(stack) {
    const [port] = await freePorts(1)
    const { db, pids } = await startNode(stack, withPlugins(port!))
    const subject = await filled(db)
    return {
      'put, 256 callers': turnOf(put(subject, 256), 2000, pids),
      'get, 256 callers': turnOf(get(subject, 256), 4000, pids),
    }
  },

  async messages(stack) {
    const { dir } = stack.use(await temporaryDirectory())
    const { db, pids } = await startNode(stack, { plugins: { 'event-stream': true } }, dir)
    const listener = stack.use(await connect(join(dir, 'data')))
    const round = await roundsOf({
      pids,
      publish: (message) => db.publish('orders', message),
      subscribe: (handler) => listener.subscribe('orders', handler),
    })
    return { '64 in flight': () => round(1500) }
  },

  async http(stack) {
    const [port] = await freePorts(1)
    const { db, pids } = await startNode(stack, { plugins: { http: { host: '127.0.0.1', port: port! } } })
    await db.put(KEY, VALUE)
    const connections = await Promise.all(
      Array.from({ length: http.CONNECTIONS }, () => Connection.to(port!)),
    )
    const server = { name: 'concord', connections, cpuMicros: async () => usedBy(pids).cpuMicros }
    return {
      GET: turnOf(http.caseOf(server, 'GET', undefined), 1200),
      PUT: turnOf(http.caseOf(server, 'PUT', undefined), 600),
    }
  },

  async features() {
    // Only one row has its stores open, because idle nodes use CPU time too. Its first turn, a warm-up, fills them.
    let stack = new AsyncDisposableStack()
    let current: { readonly row: Row; readonly feature: Turn } | undefined
    const run = async (row: Row): Promise<Figures> => {
      if (current?.row !== row) {
        await stack.disposeAsync()
        stack = new AsyncDisposableStack()
        current = { row, feature: (await row.prepare(stack)).feature }
      }
      return current.feature()
    }
    const rows = Object.entries(featureRows(FEATURES_SHARE))
    return Object.fromEntries(rows.map(([name, row]) => [name, () => run(row)]))
  },

  async start(stack) {
    const { dir } = stack.use(await temporaryDirectory())
    const records = strings(100)
    const withNode = async <T>(use: (node: Started) => Promise<T>): Promise<T> => {
      await using own = new AsyncDisposableStack()
      return await use(await startNode(own, {}, dir))
    }
    await withNode(({ db }) => fill(db, records))
    return {
      'open() in memory': turnOf(start.caseOf('open()', start.OPENING), 1),
      'restart with 131,072 keys': () =>
        withNode(async ({ db, pids }) => {
          const found = await db.get(records.keys.at(-1)!)
          expect(found === records.values.at(-1), 'get after a restart', found)
          return { [CPU]: usedBy(pids).cpuMicros, 'memory, MiB': residentBytes(pids[0]!) / 2 ** 20 }
        }),
    }
  },
}

async function filled(db: Store): Promise<Subject> {
  const records = strings(100, KEYS)
  await fill(db, records)
  return { ...records, db: db as Concord, durable: 'fsync' }
}
