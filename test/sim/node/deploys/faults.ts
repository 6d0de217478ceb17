/**
 * Kills, pauses and partitions. If a fault leaves a majority of the voters, the cluster must accept writes while it lasts, and a
 * killed instance is usually gone for good. Otherwise the fault is repaired, and the cluster must continue then.
 */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import type { FaultKind } from './plan.ts'
import { type Platform, shuffled } from './platform.ts'
import type { Traffic } from './traffic.ts'
import { areMajority, leaderOf } from './votes.ts'
import { type Instance, REMOVE_AFTER_MS, type World, namesOf, serves } from './world.ts'

/** A change that the leader has begun before a fault can reach its log within so many network delays. */
const IN_FLIGHT_DELAYS = 6

export interface Parties {
  readonly world: World
  readonly platform: Platform
  readonly traffic: Traffic
}

/** @param isInDeploy instances may be leaving, which wait only so long for a majority. */
export async function injectFault(
  { world, platform, traffic }: Parties,
  kind: FaultKind,
  chance: Stream,
  isInDeploy: boolean,
): Promise<void> {
  if (kind === 'isolation') return isolateNewcomers(world, platform, chance)
  const victims = victimsOf(world, platform, chance)
  if (victims.length === 0) return
  const { counters, profile } = world
  world.log(`FAULT ${kind} ${namesOf(victims).join(', ')}`)
  counters[kind]++
  if (world.clusterId === undefined) counters.faultsInFounding++
  if (world.instances.some(({ isRetiring }) => isRetiring)) counters.faultsInDeploys++
  if (victims.includes(leaderOf(world)!)) counters.leadersFailed++
  platform.disturb()
  for (const victim of victims) {
    victim.isFaulty = true
    if (kind === 'kill') world.kill(victim)
    if (kind === 'pause') victim.computer.process!.pause()
  }
  if (kind === 'partition') world.cutOff(victims)

  await world.sleep(IN_FLIGHT_DELAYS * profile.delayMs)
  const rest = world.instances.filter((one) => !victims.includes(one))
  const isFounded = world.clusterId !== undefined
  const isMajorityLeft = isFounded && areMajority(world, rest)
  if (isFounded) counters[isMajorityLeft ? 'majorityLeft' : 'majorityLost']++
  world.log(`FAULT leaves ${isMajorityLeft ? 'a' : 'no'} majority`)

  if (kind === 'kill' && (isMajorityLeft || !isFounded) && chance.chance(0.8)) {
    for (const victim of victims) world.remove(victim)
    const isReplaced = !isFounded || chance.chance(0.6)
    await Promise.all([
      isMajorityLeft && traffic.requireWritable(rest),
      isReplaced && platform.startNew(victims.length, chance, 2000),
    ])
    return
  }

  const isBrief = chance.chance(0.4) || (isInDeploy && !isMajorityLeft)
  const lasts = world.sleep(isBrief ? chance.scaled(100, 4000) : REMOVE_AFTER_MS + chance.between(0, 6000))
  // Instances that find no leader must not found a cluster of their own.
  const newcomers = !isMajorityLeft && !isInDeploy && chance.chance(0.5) && platform.startNew(3, chance)
  if (newcomers) world.spawn(newcomers)
  await Promise.all([lasts, isMajorityLeft && !isBrief && traffic.requireWritable(rest)])

  world.log('FAULT ends')
  world.cutOff([])
  for (const victim of victims) {
    victim.isFaulty = false
    if (kind === 'pause') victim.computer.process?.resume()
    if (kind !== 'kill') continue
    counters.returned++
    world.start(victim)
  }
  await newcomers
}

/** Enough instances for a founding start, and DNS lists others that they cannot reach. */
async function isolateNewcomers(world: World, platform: Platform, chance: Stream): Promise<void> {
  world.log('FAULT isolation')
  world.counters.isolation++
  platform.disturb()
  world.cutOff([...world.instances])
  const heal = async (): Promise<void> => {
    // Give them longer if answers are cut: they need many to find each other.
    await world.sleep(world.dnsAgeMs + chance.between(500, world.profile.dnsRecords > 0 ? 50_000 : 5000))
    world.log('FAULT ends')
    world.cutOff([])
  }
  await Promise.all([platform.startNew(3, chance), heal()])
}

/** Usually one or two, often with the leader. One instance that may vote always goes on serving, once there is one. */
function victimsOf(world: World, platform: Platform, chance: Stream): Instance[] {
  const running = shuffled(
    world.instances.filter(({ computer }) => computer.process !== undefined),
    chance,
  )
  const leader = leaderOf(world)
  const order = leader !== undefined && chance.chance(0.4) ? [...new Set([leader, ...running])] : running
  const victims = order.slice(0, Math.min(chance.pick([1, 1, 1, 2, 2, 3]), running.length - 1))
  if (!world.instances.some(serves)) return victims
  while (victims.length > 0 && !platform.hasHeirBeside(victims)) victims.pop()
  return victims
}
