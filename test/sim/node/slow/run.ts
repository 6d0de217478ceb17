/**
 * One run with slowness. It limits the links, disks and event loops of a healthy cluster, offers a steady load, and then
 * lifts the limits while the load goes on. This file checks Progress and Recovery, and probe.ts checks Memory and
 * Honesty. All checks of an ordinary run apply too.
 */
import { Violation } from '../../raft/invariants.ts'
import type { Outcome } from '../../raft/simulator.ts'
import { placeCall } from '../clients.ts'
import { fail, leaderOf, log, type Member, running, type SimulatedCluster } from '../cluster.ts'
import type { Counters } from '../counters.ts'
import { passes } from '../passing.ts'
import { runWith } from '../run.ts'
import { placeWatchers } from '../watchers.ts'
import { BusyLoop } from './busy-loop.ts'
import { ableMembers, type Limit, settlingMsOf } from './limits.ts'
import { hasSucceeded, type LoadCall, OfferedLoad, TIMEOUT_MS } from './load.ts'
import type { SlowPlan } from './plan.ts'
import { Probe } from './probe.ts'
import { SlowDisk } from './slow-disk.ts'

const START_MS = 60_000
/** The share of the puts, and of the gets, that must succeed at a member that has the capacity. */
const MIN_SUCCESS = 0.95
const RECOVERY_MS = 10_000
/** A member has recovered when this many of its calls in a row have succeeded. */
const RECOVERED_CALLS = 10
/** How often the conditions for the end of a phase are tested. */
const POLL_MS = 100

export const run = (plan: SlowPlan, trace?: (line: string) => void): Promise<Outcome<Counters>> =>
  runWith({ ...plan, faults: [] }, (cluster) => play(cluster, plan), trace)

async function play(cluster: SimulatedCluster, plan: SlowPlan): Promise<void> {
  const { simulation } = cluster
  const { profile } = plan
  const probes = await openProbes(cluster, plan)
  const leader = leaderOf(cluster)!
  const members = [leader, ...cluster.members.filter((member) => member !== leader)]
  const beganMs = simulation.now

  for (const limit of plan.faults) impose(cluster, members, limit)
  const load = new OfferedLoad(cluster, profile)
  for (const probe of probes) probe.start(load)
  plan.operations.forEach((operation, at) =>
    simulation.after(operation.at, () => placeCall(cluster, operation, at + 1)),
  )
  placeWatchers(cluster)
  await passes(cluster, plan.horizonMs, () => false)

  const endedMs = simulation.now
  const lastLeader = members.indexOf(leaderOf(cluster) ?? leader)
  endSlowness(cluster)
  await requireRecovery(cluster, probes, load)
  load.stop()
  await polls(cluster, 2 * TIMEOUT_MS, () => load.calls.every(({ end }) => end !== undefined))
  for (const probe of probes) probe.stop()

  const settledMs = beganMs + settlingMsOf(profile)
  const owed = load.calls.filter((call) => call.beganMs >= settledMs && call.beganMs < endedMs)
  for (const position of ableMembers(plan.faults, profile.nodes, profile, lastLeader))
    requireSuccess(cluster, members[position]!, owed)
}

/** Waits until every member is ready and has its mirror. */
async function openProbes(cluster: SimulatedCluster, plan: SlowPlan): Promise<readonly Probe[]> {
  const { members } = cluster
  const probes: Probe[] = []
  const open = async (member: Member): Promise<void> => {
    await member.node!.ready({ timeoutMs: START_MS })
    probes.push(await Probe.open(cluster, plan, member))
  }
  await passes(cluster, START_MS, () => running(cluster).length === members.length)
  for (const member of running(cluster)) open(member).catch((error: unknown) => fail(cluster, error))
  if (await passes(cluster, START_MS, () => probes.length === members.length)) return probes
  throw new Violation('life', 'not every member becomes ready')
}

function impose(cluster: SimulatedCluster, members: readonly Member[], limit: Limit): void {
  const { simulation, network, counters } = cluster
  if (limit.kind === 'link') {
    const [from, to] = [members[limit.from]!.name, members[limit.to]!.name]
    log(cluster, `the link ${from} > ${to} carries ${Math.round(limit.bytesPerSecond)} bytes a second`)
    network.limit(from, to, limit.bytesPerSecond)
    counters.narrowLinks++
    return
  }
  const member = members[limit.member]!
  if (limit.kind === 'disk') {
    const speed = `${Math.round(limit.bytesPerSecond)} bytes a second, ${Math.round(limit.latencyMs)} ms late`
    log(cluster, `the disk of ${member.name} writes ${speed}`)
    member.slowDisk = new SlowDisk(simulation.clock, limit)
    counters.slowDisks++
    return
  }
  log(cluster, `each pass at ${member.name} takes ${Math.round(limit.passMs)} ms`)
  member.busyLoop = new BusyLoop(simulation, limit)
  member.computer.process!.loop = member.busyLoop
  counters.busyLoops++
}

function endSlowness(cluster: SimulatedCluster): void {
  log(cluster, 'the slowness ends')
  cluster.network.endSlowness()
  for (const { slowDisk, busyLoop } of cluster.members) {
    slowDisk?.endSlowness()
    busyLoop?.endSlowness()
  }
}

/** Recovery: every member becomes ready, serves calls, and has a fresh mirror. */
async function requireRecovery(
  cluster: SimulatedCluster,
  probes: readonly Probe[],
  load: OfferedLoad,
): Promise<void> {
  const earlierCalls = load.calls.length
  const hasRecovered = ({ member, isReady, isMirrorStale }: Probe): boolean => {
    const ended = load.calls
      .slice(earlierCalls)
      .filter((call) => call.member === member && call.end !== undefined)
    const latest = ended.slice(-RECOVERED_CALLS)
    const serves = latest.length === RECOVERED_CALLS && latest.every(hasSucceeded)
    return isReady && !isMirrorStale && serves && latest.some(({ kind }) => kind === 'put')
  }
  if (await polls(cluster, RECOVERY_MS, () => probes.every(hasRecovered))) return
  const names = probes.filter((probe) => !hasRecovered(probe)).map(({ member }) => member.name)
  throw new Violation('recovery', `${names.join(', ')} did not serve again within ${RECOVERY_MS} ms`)
}

/** Progress: nearly all puts and gets at this member have succeeded. */
function requireSuccess({ counters }: SimulatedCluster, member: Member, owed: readonly LoadCall[]): void {
  for (const kind of ['put', 'get']) {
    const calls = owed.filter((call) => call.member === member && call.kind === kind)
    const failed = calls.filter((call) => !hasSucceeded(call))
    counters.callsOwed += calls.length
    if (calls.length - failed.length >= MIN_SUCCESS * calls.length) continue
    const codes = [...new Set(failed.map(({ end }) => end?.errorCode ?? 'no answer'))].join(', ')
    throw new Violation(
      'progress',
      `${failed.length} of ${calls.length} ${kind}s at ${member.name} have failed: ${codes}`,
    )
  }
}

/** Like `passes`, for a condition that is too costly to test after each event. */
async function polls(cluster: SimulatedCluster, forMs: number, until: () => boolean): Promise<boolean> {
  const latestMs = cluster.simulation.now + forMs
  while (!until()) {
    if (cluster.simulation.now > latestMs) return false
    await passes(cluster, POLL_MS, () => false)
  }
  return true
}
