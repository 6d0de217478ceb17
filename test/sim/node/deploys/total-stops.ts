/** The steps in which no instance runs for a while. None of them may need an operator. */
import { LIST_LAG_MS } from '../../../../engine/raft-driver/cluster/founding-protocol.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import type { Parties } from './faults.ts'
import { shuffled } from './platform.ts'
import type { Instance, World } from './world.ts'

/** The default of `cluster.expect`. */
export const FOUNDERS = 3
/** An instance with a disk and without a leader asks the bucket after this time. */
const CLAIM_AFTER_MS = 5000

/** All instances stop at once, and return with their disks. */
export async function restartAll(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform } = parties
  platform.disturb()
  if (chance.chance(0.5)) await closeAll(parties, chance, 0)
  else for (const instance of world.instances) world.kill(instance)
  await bringBack(world, world.instances, chance, 500 * world.instances.length)
}

/** All instances stop in order. Any subset of the disks returns, some of them late, beside new instances. No write may be lost. */
export async function stopAll(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform, traffic } = parties
  if (!world.profile.hasBucket) return restartAll(parties, chance)
  const { clusterId, counters } = world
  platform.disturb()
  await closeAll(parties, chance, chance.pick([0, 30, 500, 3000]))
  const keptShare = chance.pick([0, 0.3, 0.6, 0.9])
  for (const instance of world.instances.slice()) if (!chance.chance(keptShare)) world.remove(instance)
  const late = world.instances.filter(() => chance.chance(0.2))
  const early = world.instances.filter((one) => !late.includes(one))
  await world.sleep(chance.scaled(10, 60_000))

  const spreadMs = chance.pick([0, 300, 2000, 8000])
  const added = Math.max(0, FOUNDERS - early.length) + chance.pick([0, 0, 1, 3])
  await Promise.all([
    bringBack(world, early, chance, spreadMs),
    platform.startNew(added, chance, spreadMs),
    chance.chance(0.4) && crashOne(world, chance),
  ])
  await platform.requireReady(early)
  await traffic.requireWritable(world.instances)
  if (world.clusterId === clusterId) counters.resumed++
  else counters[early.length > 0 ? 'refoundedWithDisks' : 'refoundedEmpty']++
  counters.returnedLate += late.length
  await bringBack(world, late, chance, spreadMs)
}

/**
 * After an orderly stop, either the last voter or the others run, accept writes and are killed. The other side then runs alone, and
 * must not go on from the state of the stop. In a race both begin, cut off from each other, and reach the bucket at about the same time.
 */
export async function takeTurns(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform, traffic } = parties
  if (!world.profile.hasBucket || world.instances.length === 1) return stopAll(parties, chance)
  platform.disturb()
  const voters = await closeAll(parties, chance, 0)
  const others = (): Instance[] => world.instances.filter((one) => !voters.includes(one))
  const startOthers = async (): Promise<void> => {
    await bringBack(world, others(), chance, 0)
    while (others().length < FOUNDERS) world.add()
  }
  const startVoter = (): Promise<void> => bringBack(world, voters, chance, 0)
  const order = chance.pick(['voter', 'others', 'race', 'race'] as const)
  world.log(`FIRST ${order}`)
  const losesDisks = order !== 'race' && chance.chance(0.5)
  if (losesDisks) for (const instance of others()) world.remove(instance)
  await (order === 'voter' ? startVoter() : startOthers())
  const first = order === 'others' ? others() : voters
  if (order === 'race') {
    world.cutOff(voters)
    await world.sleep(CLAIM_AFTER_MS + chance.between(-1200, 1000))
    await startVoter()
    await world.sleep(6000)
  } else await platform.requireReady(first)
  await traffic.requireWritable(first)
  for (const instance of first) world.kill(instance)
  world.cutOff([])
  if (order !== 'race') await (order === 'voter' ? startOthers() : startVoter())
  // Empty instances wait for a last voter only as long as DNS may take to list it. Those with disks wait for ever.
  await world.sleep(losesDisks ? LIST_LAG_MS - world.dnsAgeMs - 1000 : 1.5 * LIST_LAG_MS + world.dnsAgeMs)
  await bringBack(world, first, chance, 500)
}

/** After an orderly stop, the last voter and enough empty instances start at about the same time, before DNS lists them all. */
export async function returnUnlisted(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform } = parties
  if (!world.profile.hasBucket) return restartAll(parties, chance)
  platform.disturb()
  const voters = await closeAll(parties, chance, 0)
  for (const instance of world.instances.slice()) if (!voters.includes(instance)) world.remove(instance)
  await world.sleep(world.dnsAgeMs)
  await Promise.all([
    platform.startNew(FOUNDERS, chance),
    bringBack(world, voters, chance, 1.5 * world.dnsAgeMs + 1000),
  ])
}

/** All instances are killed. One returns beside enough new ones for a founding, which must wait for the others. */
export async function crashAll({ world, platform }: Parties, chance: Stream): Promise<void> {
  const [first, ...rest] = shuffled(world.instances, chance)
  platform.disturb()
  for (const instance of world.instances) world.kill(instance)
  await bringBack(world, [first!], chance, 500)
  await world.sleep(world.dnsAgeMs)
  for (let added = 0; added < FOUNDERS; added++) world.add()
  await world.sleep(chance.between(2000, 15_000))
  await bringBack(world, rest, chance, 500)
}

/** All instances are lost with their disks. New ones must have the writes from before the newest backup, if there is a bucket. */
export async function loseAll({ world, platform, traffic }: Parties, chance: Stream): Promise<void> {
  const saved = world.profile.hasBucket ? traffic.acknowledged() : undefined
  if (saved !== undefined) await chance.pick(world.instances).db!.backup.create()
  platform.disturb()
  for (const instance of world.instances.slice()) world.remove(instance)
  world.clusterId = undefined
  traffic.forget(saved)
  await platform.startNew(FOUNDERS + chance.below(4), chance, world.profile.startSpreadMs)
}

/** Resolves with the instances that have kept their votes. */
export async function closeAll(
  { world, platform }: Parties,
  chance: Stream,
  spreadMs: number,
  running: readonly Instance[] = world.instances,
): Promise<Instance[]> {
  const voters: Instance[] = []
  const close = async (instance: Instance): Promise<void> => {
    await world.sleep(chance.between(0, spreadMs))
    instance.isRetiring = true
    const { closed } = instance.db!
    await platform.close(instance)
    if ((await closed).keptVote !== undefined) voters.push(instance)
  }
  await Promise.all(running.map(close))
  // Either the same cluster continues, or one that restores its last backup.
  if (world.profile.hasBucket) world.clusterId = undefined
  return voters
}

/** Kills an instance at some moment of the restart, and starts it again with its disk. */
async function crashOne(world: World, chance: Stream): Promise<void> {
  await world.sleep(chance.between(0, 2 * CLAIM_AFTER_MS + world.dnsAgeMs))
  const [victim] = shuffled(
    world.instances.filter(({ db }) => db !== undefined),
    chance,
  )
  if (victim === undefined) return
  world.kill(victim)
  world.start(victim)
}

export async function bringBack(
  world: World,
  instances: readonly Instance[],
  chance: Stream,
  spreadMs: number,
): Promise<void> {
  const start = async (instance: Instance): Promise<void> => {
    await world.sleep(chance.between(0, spreadMs))
    instance.isRetiring = false
    world.counters.returned++
    world.start(instance)
  }
  await Promise.all(instances.map(start))
}
