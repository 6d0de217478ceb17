/** Runs the neighbours on a follower of a new simulated cluster, alone or beside the calls of one operation. */
import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { builtins } from '../../../plugins/index.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { foundCluster, type TestCluster } from '../../../runtime/testing/cluster.ts'
import { rounds, variants } from '../../support/repeats.ts'
import { MemoryPlace } from '../rights/fixture.ts'
import type { TestedOperation } from './operations.ts'
import type { Scene } from './samples.ts'

interface Load {
  readonly perSecond: number
  readonly calls: number
  readonly hasSilentMember: boolean
}

interface Outcome {
  readonly load: Load
  /** The median put, in simulated milliseconds. */
  readonly besideMs: number
  readonly failures: readonly string[]
}

interface Neighbours {
  readonly cluster: TestCluster
  readonly db: Store
  readonly failures: Failures
  /** The revision after which the watch starts. */
  readonly after: number
  /** The time between two puts. */
  readonly intervalMs: number
}

/** Runs are short, because a queue shows within a few calls at the higher rate. They are longer before a release. */
const LENGTH = rounds(1, 4)
const PUTS = 13 * LENGTH
const PUTS_ALONE = 60
const PUTS_PER_LOCK = 13
const PUTS_PER_GET = 4
const READ_KEY = 'neighbour'
/** The default timeout of a call. */
const TIMEOUT_MS = 5000

type Rate = Omit<Load, 'hasSilentMember'>

const RATE_ALONE: Rate = { perSecond: 5, calls: 3 }
const LOW_RATE: Rate = { perSecond: 200, calls: 13 * LENGTH }
const HIGH_RATE: Rate = { perSecond: 2000, calls: 65 * LENGTH }

/** The hardest load and the easiest, and before a release the other two. The low rate comes first. */
const ratesFor = (hasSilentMember: boolean): readonly Rate[] =>
  hasSilentMember ? variants([HIGH_RATE], [LOW_RATE]).toReversed() : variants([LOW_RATE], [HIGH_RATE])

/** The loads with a silent member come first, so that they include the first use of the operation. */
function loadsOf({ standsAlone, maxCalls = Infinity }: TestedOperation): Load[] {
  return [true, false].flatMap((hasSilentMember) =>
    (standsAlone ? [RATE_ALONE] : ratesFor(hasSilentMember)).map(({ perSecond, calls }) => ({
      perSecond,
      calls: Math.min(calls, maxCalls),
      hasSilentMember,
    })),
  )
}

/** Plugins that the neighbours do not need are on only for their own operations, because some take long to start. */
function configOf({ plugin, plugins, use = [] }: Partial<TestedOperation>): Config {
  const place = new MemoryPlace()
  return {
    use,
    plugins: {
      ...(plugin !== undefined && { [plugin]: true }),
      ...(plugin === 'backup' && { backup: { place: () => place } }),
      ...(plugin === 'audit-log' && { 'audit-log': { sync: 'never' } }),
      auth: { embedded: 'trusted' },
      coordination: true,
      'event-stream': true,
      ...plugins,
    },
  }
}

/** Runs `work` in a new cluster. */
async function inCluster<T>(
  { nodes, segmentBytes }: TestedOperation,
  config: Config,
  work: (db: Store, scene: Scene) => Promise<T>,
): Promise<T> {
  const cluster = await foundCluster({ nodes, config }, builtins, segmentBytes)
  try {
    const leader = await cluster.leader()
    const [own, silent, spare] = cluster.nodes.filter(({ name }) => name !== leader.name)
    return await cluster.settle(
      work(own!.db, { cluster, own: own!.name, silent: silent!.name, spare: spare?.name }),
    )
  } finally {
    await cluster.close()
  }
}

/** Slows the disks, so that a commit takes about 4 ms, and cuts off a member if the load says so. */
async function prepareNeighbours(db: Store, { cluster, silent }: Scene, load: Load): Promise<Neighbours> {
  for (const { name } of cluster.nodes) cluster.slowDisk(name, 1)
  if (load.hasSilentMember) cluster.partition([silent])
  const { revision: after } = await db.put(READ_KEY, true)
  return {
    cluster,
    db,
    failures: new Failures(),
    after,
    intervalMs: (1000 * load.calls) / load.perSecond / PUTS,
  }
}

const mediansAlone = new Map<string, number>()

/** The median put without an operation, in simulated milliseconds. It is measured once for each size and load. */
export async function medianAlone(operation: TestedOperation, load: Load): Promise<number> {
  const key = JSON.stringify([operation.nodes, operation.segmentBytes, load])
  if (!mediansAlone.has(key)) {
    await inCluster(operation, configOf({}), async (db, scene) => {
      const neighbours = await prepareNeighbours(db, scene, load)
      const medianMs = await runNeighbours(neighbours, PUTS_ALONE)
      assert.deepEqual(neighbours.failures.lines, [])
      mediansAlone.set(key, medianMs)
    })
  }
  return mediansAlone.get(key)!
}

/** Runs all loads. They share a cluster where they can, because its start costs more than a load. */
export async function runBeside(operation: TestedOperation): Promise<Outcome[]> {
  const loads = loadsOf(operation)
  const outcomes: Outcome[] = []
  for (const group of operation.maxCalls === undefined ? [loads] : loads.map((load) => [load])) {
    await inCluster(operation, configOf(operation), async (db, scene) => {
      const { cluster, silent } = scene
      for (const load of group) {
        // Calls are prepared while all members answer, and have caught up.
        cluster.heal()
        await cluster.node(silent).db.get(READ_KEY)
        outcomes.push(await runOn(db, scene, operation, load))
      }
    })
  }
  return outcomes
}

async function runOn(db: Store, scene: Scene, operation: TestedOperation, load: Load): Promise<Outcome> {
  // No id is a prefix of another.
  const ids = Array.from(
    { length: load.calls },
    (_, at) => `call-${load.perSecond}-${load.hasSilentMember}-${at}-x`,
  )
  const calls = await Promise.all(ids.map((id) => operation.prepareCall(db, id, scene)))
  const neighbours = await prepareNeighbours(db, scene, load)
  const { cluster, failures } = neighbours
  const results = new Map<string, unknown>()
  const [, besideMs] = await Promise.all([
    atIntervals(cluster, load.calls, 1000 / load.perSecond, (at) =>
      failures.attempt('the operation', async () => {
        operation.justBefore?.(scene)
        results.set(ids[at]!, await calls[at]!())
      }),
    ),
    runNeighbours(neighbours, PUTS),
  ])
  // The checks share lists by the store object, so a new one makes them read the current lists.
  const reader = db.with({})
  await Promise.all(
    [...results].map(([id, result]) =>
      failures.attempt('the check of its work', async () => {
        if (!(await operation.check(result, reader, id, scene)))
          assert.fail(`the result was ${inspect(result, { breakLength: Infinity, compact: true })}`)
      }),
    ),
  )
  return { load, besideMs, failures: failures.lines }
}

/** Starts each call on time, whether or not the earlier ones have ended, as the requests of a server do. */
async function atIntervals(
  cluster: TestCluster,
  count: number,
  intervalMs: number,
  call: (at: number) => Promise<unknown>,
): Promise<void> {
  const calls: Promise<unknown>[] = []
  for (let at = 0; at < count; at++) {
    calls.push(call(at))
    await cluster.advance(intervalMs)
  }
  await Promise.all(calls)
}

/** Runs puts, gets, locks and a watch of the puts. Resolves with the time of the median put. */
async function runNeighbours(
  { cluster, db, failures, after, intervalMs }: Neighbours,
  puts: number,
): Promise<number> {
  const prefix = 'neighbours/'
  const options = { timeoutMs: TIMEOUT_MS }
  const times: number[] = []
  const written: string[] = []
  const watched: string[] = []
  const watch = db.watch({ prefix, after })
  const watching = failures.attempt('the watch', async () => {
    for await (const { changes } of watch) watched.push(...changes.map(({ key }) => key))
  })
  const put = async (key: string): Promise<void> => {
    const began = cluster.now
    await db.put(key, 1).finally(() => times.push(cluster.now - began))
    written.push(key)
  }
  await atIntervals(cluster, puts, intervalMs, (at) =>
    Promise.all([
      failures.attempt('a put', () => put(prefix + at)),
      at % PUTS_PER_GET === 0 &&
        failures.attempt('a get', async () => assert.equal(await db.get(READ_KEY, options), true)),
      at % PUTS_PER_LOCK === 3 &&
        failures.attempt('a lock', async () => (await db.lock(prefix + at, options)).release()),
    ]),
  )
  await failures.attempt('the watch', () =>
    cluster.until(() => written.every((key) => watched.includes(key)), TIMEOUT_MS),
  )
  await watch[Symbol.asyncDispose]()
  await watching
  return times.toSorted((a, b) => a - b)[puts >> 1]!
}

/** Collects errors by the kind of call. */
class Failures {
  readonly #errors = new Map<string, unknown[]>()

  async attempt(kind: string, call: () => Promise<unknown>): Promise<void> {
    try {
      await call()
    } catch (error) {
      this.#errors.set(kind, [...(this.#errors.get(kind) ?? []), error])
    }
  }

  get lines(): string[] {
    return [...this.#errors].map(
      ([kind, errors]) => `${kind} failed ${errors.length} times, first with ${String(errors[0])}`,
    )
  }
}
