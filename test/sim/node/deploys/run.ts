/**
 * One run of deploys: instances found a cluster, go through the steps of the plan, and are left in peace at the end.
 *
 * A run checks these rules:
 * - Only one cluster ever elects a leader, and no node ends by itself. After an orderly stop of all instances, that is
 *   either the old cluster or one successor.
 * - After a stop of all, every instance becomes ready without an operator. The exception is a fork, where none leads
 *   before the operator's choice. If all disks were lost, the writes from before the newest backup exist.
 * - A failed release gets no vote, unless its instance is the third member. A leaving voter has its successor within 1
 *   s.
 * - Increments and reads of a counter are linearizable. No acknowledged write is lost or applied twice, and no refused
 *   one exists.
 * - If a fault leaves a majority of the voters, every other instance acknowledges a write within 15 s. Otherwise that
 *   time counts from the repair.
 * - Without a fault no call fails, and `close()` hands the vote over.
 * - After a quiet time, the members are the instances that run. The votes have the promised number and spread, follow
 *   the operators' choices, and stay where they are.
 *
 * The simulator has limits. To save time, its timers are shorter than the defaults. Faults do not overlap each other,
 * and spare one instance. The bucket for backups damages no file, and its outage is the only fault that hits an orderly
 * stop of all.
 */
import { status } from '../../../../core/raft/index.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { mix } from '../../raft/hash.ts'
import { Violation } from '../../raft/invariants.ts'
import type { Failure, Outcome } from '../../raft/simulator.ts'
import type { Counters } from './counters.ts'
import { type Parties, injectFault } from './faults.ts'
import { drill, expiry, fork, outage } from './forks.ts'
import type { EpisodeKind, Plan, Step } from './plan.ts'
import { Platform } from './platform.ts'
import { addPlugin, evict, failedRelease, switchBack } from './releases.ts'
import { crashAll, loseAll, restartAll, returnUnlisted, stopAll, takeTurns } from './total-stops.ts'
import { Traffic } from './traffic.ts'
import { brokenPromise, leaderOf } from './votes.ts'
import { REMOVE_AFTER_MS, type World, createWorld } from './world.ts'

/** For a removal that a change of the leader delays, and the return of a node that was removed. */
const SETTLE_MS = 3 * REMOVE_AFTER_MS + 20_000
/** A membership that keeps the promises must not change for so long. */
const STEADY_MS = 1500

const EPISODES = {
  failedRelease,
  switchBack,
  evict,
  addPlugin,
  restartAll,
  stopAll,
  takeTurns,
  returnUnlisted,
  crashAll,
  loseAll,
  outage,
  expiry,
  drill,
  fork,
}

export async function run(plan: Plan, trace?: (line: string) => void): Promise<Outcome<Counters>> {
  const { seed } = plan.options
  const world = await createWorld(seed, plan.profile, trace)
  const traffic = new Traffic(world)
  const parties = { world, traffic, platform: new Platform(world, traffic) }
  const { simulation, counters } = world
  let failure: Failure | undefined
  world.log(JSON.stringify(plan.profile))
  try {
    await world.play(async () => {
      world.spawn(traffic.run())
      await found(parties)
      for (const step of plan.faults) await take(parties, step)
      await settle(parties)
      // Beside an operator's voter, `settle` does not wait for the spread over zones, which a new leader begins after a second,
      // and only with learners that are no longer new.
      if ([...parties.platform.choices.values()].some((choice) => choice !== 'learner'))
        await world.sleep(STEADY_MS + plan.profile.promoteAfterMs)
      await requireSteady(world)
      await traffic.checkData(world.instances.at(-1)!.db!)
    })
  } catch (error) {
    const isViolation = error instanceof Violation
    failure = {
      invariant: isViolation ? error.invariant : 'no crash',
      message: `${isViolation ? error.message : (error as Error).stack}\n${describe(world)}`,
      atEvent: simulation.events,
      atMs: simulation.now,
    }
  }
  const { events, now } = simulation
  return { seed, events, simulatedMs: now, traceHash: mix(traffic.hash, events), counters, failure }
}

async function found(parties: Parties): Promise<void> {
  const { world, platform } = parties
  const { nodes, startSpreadMs, foundingFault } = world.profile
  const chance = world.simulation.stream('founding')
  const fault = async (): Promise<void> => {
    if (foundingFault === undefined) return
    // Half of the faults wait for the few milliseconds between the first acceptance and the first leader.
    if (chance.chance(0.5)) await world.sleep(chance.between(0, startSpreadMs + world.dnsAgeMs + 500))
    else await untilFounding(world, chance)
    await injectFault(parties, foundingFault, chance, false)
  }
  await Promise.all([platform.startNew(nodes, world.simulation.stream('founders'), startSpreadMs), fault()])
  await recover(parties)
  if (foundingFault === undefined) world.orderlySinceMs = world.now
}

async function untilFounding(world: World, chance: Stream): Promise<void> {
  const { delayMs, diskMs } = world.profile
  while (!world.instances.some(({ identity }) => identity?.founding) && world.now < 60_000)
    await world.sleep(5)
  await world.sleep(chance.between(0, 6 * (delayMs + diskMs)))
}

async function take(parties: Parties, { episode, change, fault, settles, pick }: Step): Promise<void> {
  const { world, platform } = parties
  if (episode !== undefined) await play(parties, episode, new Stream(pick, 'episode'))
  let isChanging = change !== undefined
  const changing = async (): Promise<void> => {
    if (change !== undefined) await platform.change(change, new Stream(pick, 'change'))
    isChanging = false
  }
  const failing = async (): Promise<void> => {
    if (fault === undefined) return
    const chance = new Stream(pick, 'fault')
    // Most faults in a deploy hit a handover.
    const waits = chance.chance(0.7)
    while (waits && isChanging && !world.instances.some(({ isRetiring }) => isRetiring)) await world.sleep(10)
    await world.sleep(chance.scaled(1, 1000))
    await injectFault(parties, fault, chance, change !== undefined)
  }
  await Promise.all([changing(), failing()])
  await recover(parties)
  await platform.requireThirdVoter()
  if (settles) await settle(parties)
}

async function play(parties: Parties, episode: EpisodeKind, chance: Stream): Promise<void> {
  if (episode === 'failedRelease' && chance.chance(0.4))
    await parties.platform.scaleTo(chance.pick([1, 1, 2]), chance)
  if (episode === 'failedRelease' || episode === 'addPlugin') await settle(parties)
  parties.world.log(`EPISODE ${episode}`)
  parties.world.counters[episode]++
  await EPISODES[episode](parties, chance)
}

/** Nothing is broken any more, so all instances serve, also one that has to join again. */
async function recover({ world, platform, traffic }: Parties): Promise<void> {
  await platform.requireReady(world.instances)
  await traffic.requireWritable(world.instances, SETTLE_MS)
}

async function settle(parties: Parties): Promise<void> {
  const { world, platform } = parties
  const { counters, instances } = world
  const isKept = () =>
    world.require('the policy keeps its promises', SETTLE_MS, () => brokenPromise(world, platform.choices))
  await isKept()
  if (world.orderlySinceMs === Infinity) {
    await recover(parties)
    await isKept()
    world.orderlySinceMs = world.now
  }
  world.log('SETTLED')
  const { voters, learners } = status(leaderOf(world)!.log!.raft).membership
  counters.settled++
  if (voters.length === 5) counters.fiveVoters++
  if (world.profile.zones > 0 && learners.length > 0) counters.zonesCompared++
  if (instances.some(({ log }) => (platform.choices.get(log!.id) ?? 'either') !== 'either'))
    counters.choicesKept++
}

async function requireSteady(world: World): Promise<void> {
  const { log } = leaderOf(world)!
  const rolesNow = (): string => {
    const { voters, learners } = status(log!.raft).membership
    return `voters ${voters.join(', ')}, learners ${learners.join(', ')}`
  }
  const before = rolesNow()
  for (const untilMs = world.now + STEADY_MS; world.now < untilMs; await world.sleep(100))
    if (rolesNow() !== before) throw new Violation('votes stay where they are', `they were ${before}`)
}

/** What each instance knows, for the report of a failure. */
function describe({ instances }: World): string {
  const short = (ids: readonly string[]): string =>
    ids.map((id) => id.slice(0, id.indexOf('/') + 3)).join(' ')
  const lines = instances.map(({ name, zone = '', log, isReady, isRetiring, isFaulty }) => {
    const flags = Object.entries({ isReady, isRetiring, isFaulty }).flatMap(([flag, isSet]) =>
      isSet ? [flag] : [],
    )
    if (log === undefined) return `  ${name} is down`
    const { id, role, term, commitIndex, lastIndex, membership, membershipIndex } = status(log.raft)
    const { voters, outgoing, learners } = membership
    return (
      `  ${short([id])} ${zone} ${flags.join(' ')}: ${role} in term ${term}, committed ${commitIndex} of ${lastIndex}; ` +
      `at ${membershipIndex} voters [${short(voters)}] outgoing [${short(outgoing)}] learners [${short(learners)}]`
    )
  })
  return lines.join('\n')
}
