/**
 * One episode on PostgreSQL: the clients and watches of ../episode.ts run while each fault happens once, in the order
 * of the seed. After each, every process must serve again. The history goes to the same checker, branch by branch.
 *
 * No process may end. A watch that has received a change that a failover has lost may continue only with a snapshot.
 * Fencing tokens never repeat or fall. In the end, all processes must agree with a new one, which knows only the
 * database.
 */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { until } from '../../../support/until.ts'
import { Client } from '../clients.ts'
import { type Episode, historyOf, keepRecords, lastLook, stopAll, summary } from '../episode.ts'
import { shuffled } from '../faults/fault.ts'
import type { Operation, Problem } from '../history.ts'
import { Recorder } from '../recorder.ts'
import { Watchers } from '../watchers/watchers.ts'
import type { PostgresFault, Scene } from './faults.ts'
import { PostgresFleet } from './fleet.ts'
import { Lockers, checkTokens } from './lockers.ts'
import { checkBranches } from './lost-commits.ts'

const CLIENTS = 9
/** Of each process, between two faults. */
const CALM_CALLS = 60

export interface PostgresPlan {
  readonly seed: number
  readonly faults: readonly PostgresFault[]
  /** All reads are eventual, to show that the checker detects stale ones. */
  readonly isWeak: boolean
  /** Scales the calls between two faults, and the least that a long fault lasts. Default 100. */
  readonly callsPercent?: number
  readonly tell: (line: string) => void
}

export type PostgresEpisode = Pick<Episode, 'problems' | 'facts' | 'dir'>

export async function runPostgresEpisode(plan: PostgresPlan): Promise<PostgresEpisode> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-chaos-'))
  const fleet = new PostgresFleet()
  try {
    await fleet.start(join(dir, 'records'), plan.seed)
    const episode = await played(fleet, plan, dir)
    if (episode.dir === undefined) await rm(dir, { recursive: true, force: true })
    else {
      await writeFile(join(dir, 'postgres.log'), fleet.servers.primary.log())
      await writeFile(join(dir, 'failovers.json'), JSON.stringify(fleet.failovers))
    }
    return episode
  } finally {
    await fleet.close()
  }
}

async function played(fleet: PostgresFleet, plan: PostgresPlan, dir: string): Promise<PostgresEpisode> {
  const { seed, isWeak, callsPercent = 100 } = plan
  const startRevision = await fleet.settle()
  const recorder = new Recorder()
  const clients = Array.from({ length: CLIENTS }, (_, at) => {
    const name = `c${at}`
    const random = new Stream(seed, name)
    return new Client({ name, targets: () => fleet.targets(), random, recorder, isReader: at === 0, isWeak })
  })
  const running = clients.map((client) => client.run())
  const watchers = new Watchers(fleet, seed)
  watchers.start()
  const lockers = new Lockers(fleet)
  const isWell = await runFaults(
    sceneOf(fleet, recorder, lockers, new Stream(seed, 'faults'), callsPercent / 100),
    plan,
  )
  for (const client of clients) client.stop()
  await Promise.all([...running, lockers.stop()])
  await Promise.all(clients.map((client) => client.close()))
  const watchRecords = await watchers.finish(isWell)
  if (isWell) fleet.problems.push(...(await compareWithDatabase(fleet, recorder)))
  await stopAll(fleet)
  watchRecords.push(...watchers.insideTapes(isWell))
  const recorded = { ...(await historyOf(fleet, recorder)), watchRecords, startRevision }
  const { problems: violations, trunk, lostWrites } = checkBranches(recorded, fleet.failovers)
  const problems = [...fleet.problems, ...recorder.problems, ...violations, ...checkTokens(lockers.grants)]
  if (lostWrites.includes(0))
    problems.push({
      rule: 'faults have an effect',
      message: 'a failover has lost no write',
      evidence: fleet.failovers,
    })
  if (problems.length > 0) await keepRecords(dir, recorded, problems)
  const facts = {
    ...summary(trunk, recorder),
    grants: lockers.grants.length,
    lostWrites,
    restarts: fleet.processes.map(({ restarts }) => restarts),
  }
  return { problems, facts, dir: problems.length > 0 ? dir : undefined }
}

/** The processes agree with each other, and after a loss of commits with a new one, which knows only the database. */
async function compareWithDatabase(fleet: PostgresFleet, recorder: Recorder): Promise<Problem[]> {
  const problems = await lastLook(fleet, recorder)
  if (problems.length > 0 || fleet.failovers.length === 0) return problems
  await fleet.node('n1').stop()
  await fleet.node('n1').start()
  return lastLook(fleet, recorder)
}

/** Resolves with whether the fleet has recovered from all of them. */
async function runFaults(scene: Scene, { faults, tell }: PostgresPlan): Promise<boolean> {
  const { fleet, random, scaled, progress, grant } = scene
  let current = 'the start'
  try {
    await progress(scaled(CALM_CALLS))
    for (const fault of shuffled(faults, random)) {
      current = fault.name
      const beganMs = performance.now()
      await fault.run(scene)
      await Promise.all([progress(scaled(CALM_CALLS)), grant()])
      await Promise.all(fleet.founders.map((name) => fleet.status(name)))
      fleet.checkServerLog()
      fleet.checkRestarts()
      tell(`${fault.name}, ${Math.round(performance.now() - beganMs)} ms`)
    }
    return true
  } catch (error) {
    const message = `after ${current}: ${(error as Error).message}`
    fleet.problems.push({ rule: 'every process serves again', message, evidence: [] })
    return false
  }
}

function sceneOf(
  fleet: PostgresFleet,
  recorder: Recorder,
  lockers: Lockers,
  random: Stream,
  share: number,
): Scene {
  /** Waits for a condition on the calls that end from now on. */
  const observe = async (what: string, holds: (calls: readonly Operation[]) => boolean): Promise<void> => {
    const from = recorder.operations.length
    await until(what, () => {
      if (fleet.problems.length > 0) throw new Error(fleet.problems[0]!.message)
      return holds(recorder.operations.slice(from))
    })
  }
  return {
    fleet,
    random,
    scaled: (calls) => Math.ceil(calls * share),
    progress(count, names = fleet.founders) {
      const nowMs = recorder.nowMs()
      return observe(`${names.join(', ')} have each acknowledged ${count} calls`, (calls) => {
        const acknowledged = calls.filter(({ outcome, startMs }) => outcome === 'ok' && startMs > nowMs)
        return names.every((name) => acknowledged.filter(({ node }) => node === name).length >= count)
      })
    },
    grant() {
      const nowMs = recorder.nowMs()
      return observe('the lock is granted', () => (lockers.grants.at(-1)?.startMs ?? 0) > nowMs)
    },
    failure: () => observe('a call fails', (calls) => calls.some(({ outcome }) => outcome !== 'ok')),
  }
}
