/**
 * One episode: a cluster from its founding to its end, with some minutes of clients and faults. Then all
 * faults end, every key is read on every node, the states are compared, the nodes stop, their directories are
 * checked offline, and the history is checked by checker/.
 *
 * A stop without a fault, an undocumented error, and an event loop that is blocked for 15 s are violations too.
 */
import { spawn } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Stream } from '../../../runtime/testing/prng.ts'
import { type Measure, isConclusive, measuresOf } from './conclusive.ts'
import { ask } from './ask.ts'
import { COUNTERS, Client, KEYS } from './clients.ts'
import { compileShim } from './disk-shim.ts'
import type { Fault } from './faults/fault.ts'
import { NodeCluster, type Nodes, pause, soon } from './node-cluster.ts'
import type { History, Problem } from './history.ts'
import { checkHistory } from './checker/checker.ts'
import { type ProcessPlan, childEnvironment } from './process.ts'
import { Recorder } from './recorder.ts'
import { type Tally, runFaults } from './schedule.ts'
import { settle } from './settle.ts'
import { readObservedHistories } from './observed-changes.ts'
import { Watchers, watchPlanOf } from './watchers/watchers.ts'
import { watchFacts } from './watchers/watch-record.ts'

const CLIENTS = 12
const FOUND_MS = 30_000
/** Time without faults before the first one, to measure the normal behaviour. */
const CALM_MS = 3000
/** The minimum time with faults, however long the start has taken. */
const MIN_MS = 10_000
/** Small enough that applications which pause for a while miss some changes. */
const KEPT_BYTES = 512 * 1024
const CONCORD = join(import.meta.dirname, '../../../runtime/cli/concord.ts')

export interface EpisodePlan {
  readonly seed: number
  readonly nodes: number
  readonly seconds: number
  readonly faults: readonly Fault[]
  readonly isWeak: boolean
  readonly tell: (line: string) => void
}

export interface Episode {
  readonly problems: readonly Problem[]
  readonly measures: readonly Measure[]
  readonly counts: boolean
  readonly tallies: ReadonlyMap<string, Tally>
  readonly facts: Readonly<Record<string, unknown>>
  /** The directory with the records, if there are problems. */
  readonly dir: string | undefined
}

export async function runEpisode(plan: EpisodePlan): Promise<Episode> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-chaos-'))
  const founders = Array.from({ length: plan.nodes }, (_, at) => `n${at + 1}`)
  const wantsVolumes = plan.faults.some(({ name }) => name === 'disk-full')
  const wantsShim = plan.faults.some(({ name }) => name.startsWith('fsync'))
  const shim = wantsShim ? compileShim(dir) : undefined
  if (shim !== undefined && 'why' in shim) plan.tell(`no false fsyncs: ${shim.why}`)
  const cluster = await NodeCluster.make({
    dir,
    founders,
    spares: [`n${plan.nodes + 1}`],
    snapshotLogBytes: 256 * 1024,
    onVolumes: wantsVolumes ? founders.slice(0, Math.ceil(founders.length / 2)) : [],
    shim: shim !== undefined && 'library' in shim ? shim.library : undefined,
    watches: { retainBytes: KEPT_BYTES, planOf: (name) => watchPlanOf(plan.seed, name) },
  })
  const end = endWithProcess(cluster)
  let isKept = true
  try {
    const episode = await played(cluster, plan, dir)
    isKept = episode.problems.length > 0
    return episode
  } finally {
    await cluster.close()
    end()
    if (!isKept) await rm(dir, { recursive: true, force: true })
  }
}

async function played(cluster: NodeCluster, plan: EpisodePlan, dir: string): Promise<Episode> {
  const recorder = new Recorder()
  const { problems } = cluster
  const startedMs = performance.now()
  await cluster.start()
  cluster.watch()
  const isFounded = await soon(() => cluster.leader !== undefined, FOUND_MS)
  if (!isFounded) throw new Error(`no leader within ${FOUND_MS} ms of the start: ${dir}/records`)
  const clients = Array.from({ length: CLIENTS + 1 }, (_, at) => {
    const name = at === CLIENTS ? 'reader' : `c${at}`
    const random = new Stream(plan.seed, name)
    return new Client({
      name,
      targets: () => cluster.targets(),
      random,
      recorder,
      isReader: at === CLIENTS,
      isWeak: plan.isWeak,
    })
  })
  const beganMs = performance.now()
  const running = clients.map((client) => client.run())
  const watchers = new Watchers(cluster, plan.seed)
  watchers.start()
  await pause(CALM_MS)
  const firstFaultMs = performance.now()
  const faults = possible(cluster, plan)
  // The time includes the start, so that a short run is also short on a busy machine.
  const untilMs = Math.max(startedMs + plan.seconds * 1000, firstFaultMs + MIN_MS)
  const tallies = await runFaults(cluster, {
    ...plan,
    faults,
    random: new Stream(plan.seed, 'faults'),
    untilMs,
  })
  const isSettled = await settle(cluster, plan.tell)
  const endedMs = performance.now()
  for (const client of clients) client.stop()
  await Promise.all(running)
  await Promise.all(clients.map((client) => client.close()))
  if (isSettled) problems.push(...(await lastLook(cluster, recorder)))
  const watchRecords = await watchers.finish(isSettled)
  await stopAll(cluster)
  watchRecords.push(...watchers.insideTapes(isSettled))
  problems.push(...(await fsck(cluster)))
  const history = { ...(await historyOf(cluster, recorder)), watchRecords }
  const found = [...problems, ...recorder.problems, ...checkHistory(history)]
  if (found.length > 0) await Promise.all([keepRecords(dir, history, found), keepPlan(dir, plan)])
  const facts = { operations: recorder.operations, firstFaultMs, beganMs, endedMs, tallies }
  const measures = measuresOf({ ...facts, leaderships: cluster.leaders.size })
  return {
    problems: found,
    measures,
    counts: isConclusive(measures),
    tallies,
    facts: { ...summary(history, recorder), stalls: cluster.stalls.length, rests: watchers.rests },
    dir: found.length > 0 ? dir : undefined,
  }
}

function possible(cluster: NodeCluster, { faults, tell }: EpisodePlan): readonly Fault[] {
  return faults.filter((fault) => {
    const why = fault.cannot?.(cluster)
    if (why !== undefined) tell(`left out: ${fault.name}: ${why}`)
    return why === undefined
  })
}

// ------------------------------------------------------------------------------------------- the end

/** Every key is read on every node, and all states at the same index must be equal. */
export async function lastLook(cluster: Nodes, recorder: Recorder): Promise<Problem[]> {
  for (const name of cluster.founders) {
    const remote = await cluster.remote(name)
    for (const key of [...KEYS, ...COUNTERS]) {
      const call = { kind: 'get', key, level: 'strong' } as const
      const patience = { timeoutMs: 30_000 }
      const { outcome, code } = await recorder.record('last', name, call, () => ask(remote, call, patience))
      if (outcome !== 'ok')
        return [{ rule: 'all is well in the end', message: `${name}: ${code}`, evidence: [] }]
    }
  }
  const same = await soon(async () => {
    const states = await Promise.all(
      cluster.founders.map((name) => cluster.status(name).catch(() => undefined)),
    )
    for (const [at, state] of states.entries()) {
      if (state !== undefined) cluster.hashes.push({ source: cluster.founders[at]!, ...state.stateHash })
    }
    return new Set(states.map((state) => state?.appliedIndex)).size === 1
  }, 20_000)
  if (same) return []
  return [{ rule: 'all is well in the end', message: 'the nodes do not reach the same index', evidence: [] }]
}

export async function stopAll(cluster: Nodes): Promise<void> {
  for (const node of cluster.nodes.values()) {
    const ended = await node.stop().catch((error: Error) => error.message)
    if (ended === undefined || (typeof ended !== 'string' && ended.code === 0)) continue
    cluster.problems.push({ rule: 'a node stops as told', message: node.name, evidence: [ended] })
  }
}

/** Checks every directory offline. */
async function fsck(cluster: NodeCluster): Promise<Problem[]> {
  const verdicts = await Promise.all(cluster.founders.map((name) => checked(cluster.node(name).plan)))
  return verdicts
    .filter(({ code }) => code !== 0)
    .map(({ name, code, text }) => ({
      rule: 'every directory is sound',
      message: name,
      evidence: [code, text],
    }))
}

async function checked({
  name,
  data,
  records,
}: ProcessPlan): Promise<{ name: string; code: unknown; text: string }> {
  const child = spawn(process.execPath, [CONCORD, 'fsck', data, '-o', 'json'], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: childEnvironment(records),
  })
  let text = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => (text += chunk.toString()))
  const code = await new Promise((resolve) => child.once('close', resolve))
  return { name, code, text }
}

export async function historyOf(cluster: Nodes, recorder: Recorder): Promise<History> {
  const runs = [...cluster.nodes.values()].flatMap(({ histories }) => histories)
  const histories = []
  for (const { source, file } of runs) histories.push(...(await readObservedHistories(source, file)))
  return { operations: recorder.operations, histories, hashes: cluster.hashes }
}

/** Keeps everything that is needed for an analysis, in addition to the records of the nodes. */
export async function keepRecords(
  dir: string,
  history: History,
  problems: readonly Problem[],
): Promise<void> {
  const lines = (records: readonly unknown[]): string =>
    records.map((each) => `${JSON.stringify(each)}\n`).join('')
  await writeFile(join(dir, 'problems.jsonl'), lines(problems))
  await writeFile(join(dir, 'operations.jsonl'), lines(history.operations))
  await writeFile(join(dir, 'hashes.jsonl'), lines(history.hashes))
  await writeFile(join(dir, 'watches.jsonl'), lines(history.watchRecords ?? []))
}

async function keepPlan(dir: string, { seed, nodes, seconds, faults }: EpisodePlan): Promise<void> {
  const names = faults.map(({ name }) => name)
  await writeFile(join(dir, 'plan.json'), `${JSON.stringify({ seed, nodes, seconds, faults: names })}\n`)
}

export function summary(history: History, recorder: Recorder): Record<string, unknown> {
  const outcomes = { ok: 0, refused: 0, unknown: 0 }
  for (const { outcome } of history.operations) outcomes[outcome]++
  return {
    operations: history.operations.length,
    ...outcomes,
    codes: Object.fromEntries(recorder.codes),
    changes: Math.max(0, ...history.histories.map(({ changes }) => changes.at(-1)?.revision ?? 0)),
    runs: history.histories.length,
    hashes: history.hashes.length,
    watches: watchFacts(history.watchRecords ?? []),
  }
}

/** An interrupted run leaves no process and no mounted volume. */
export function endWithProcess(cluster: NodeCluster): () => void {
  const interrupt = (): void => {
    for (const node of cluster.nodes.values()) void node.kill()
    for (const volume of cluster.volumes.values()) volume.unmount()
    process.exit(130)
  }
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt)
  return () => void process.off('SIGINT', interrupt).off('SIGTERM', interrupt)
}
