/** The steps in which the bucket fails or loses files, and in which a second cluster runs while the disks of the first are away. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import type { Parties } from './faults.ts'
import { FOUNDERS, bringBack, closeAll, loseAll, restartAll, stopAll } from './total-stops.ts'
import type { Instance, World } from './world.ts'

/** Longer than a node needs to read the bucket, and than an election. */
const JUDGED_MS = 25_000
/** As `World.clusterId`: any leader is a violation. */
const NO_CLUSTER = 'no cluster'

/** The bucket fails for some seconds of an orderly stop, or of the start after it. No write may be lost. */
export async function outage(parties: Parties, chance: Stream): Promise<void> {
  const { world } = parties
  const [afterMs, forMs] = [chance.pick([0, 0, chance.scaled(100, 60_000)]), chance.between(1000, 8000)]
  const fail = async (): Promise<void> => {
    await world.sleep(afterMs)
    world.bucket.isDown = true
    await world.sleep(forMs)
    world.bucket.isDown = false
  }
  await Promise.all([fail(), chance.pick([stopAll, stopAll, restartAll])(parties, chance)])
}

/** A last voter returns after its successor has come and gone, and a rule of the bucket has deleted all marks. */
export async function expiry(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform, traffic } = parties
  platform.disturb()
  const voters = await closeAll(parties, chance, 0)
  removeAllBut(world, voters)
  const second = await foundBeside(parties, chance, voters)
  await traffic.requireWritable(second)
  await closeAll(parties, chance, 0, second)
  removeAllBut(world, voters)
  world.bucket.expire(chance.chance(0.5))
  world.clusterId = NO_CLUSTER
  await bringBack(world, voters, chance, 0)
  await world.sleep(JUDGED_MS)
  world.clusterId = undefined
  await platform.startNew(FOUNDERS, chance)
}

/** All instances are killed. A second cluster restores their backup, writes nothing, and stops. They return, and are lost later. */
export async function drill(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform, traffic } = parties
  const first = await killAfterBackup(parties, chance)
  const second = Array.from({ length: FOUNDERS }, () => world.add())
  // No traffic reaches them.
  for (const instance of second) instance.isRetiring = true
  await world.require('a drill becomes ready', 100_000, () => second.find(({ isReady }) => !isReady)?.name)
  await closeAll(parties, chance, 0, second)
  removeAllBut(world, first)
  await bringBack(world, first, chance, 500)
  await platform.requireReady(first)
  await traffic.requireWritable(first)
  await chance.pick([loseAll, stopAll])(parties, chance)
}

/** The same, but the second cluster writes. The first then waits until an operator has chosen one of the two. */
export async function fork(parties: Parties, chance: Stream): Promise<void> {
  const { world, platform, traffic } = parties
  world.bucket.hasEarlierHeaders = chance.chance(0.3)
  const saved = traffic.acknowledged()
  const first = await killAfterBackup(parties, chance)
  const firstId = first[0]!.identity!.clusterId
  const continueFirst = traffic.forget(saved)
  const second = await foundBeside(parties, chance, first)
  await traffic.requireWritable(second)
  const secondId = world.clusterId!
  await closeAll(parties, chance, 0, second)
  removeAllBut(world, first)
  world.bucket.hasEarlierHeaders = false
  if (chance.chance(0.5)) world.bucket.expire(false)

  world.clusterId = NO_CLUSTER
  await bringBack(world, first, chance, 500)
  await world.sleep(JUDGED_MS)
  const keepsFirst = chance.chance(0.5)
  world.log(`CHOOSE the ${keepsFirst ? 'first' : 'second'} cluster`)
  if (keepsFirst) {
    continueFirst()
    world.clusterId = firstId
    world.counters.choseFirst++
  }
  const service = chance.pick(first).db!.plugin('backup')
  await (keepsFirst ? service.choose(firstId, secondId) : service.choose(secondId))
  if (keepsFirst) {
    await platform.requireReady(first)
    await traffic.requireWritable(first)
    return loseAll(parties, chance)
  }
  removeAllBut(world, [])
  world.clusterId = undefined
  await platform.startNew(FOUNDERS, chance)
}

/** The instances have written after the backup, and keep their disks. */
async function killAfterBackup({ world, platform, traffic }: Parties, chance: Stream): Promise<Instance[]> {
  const all = world.instances.slice()
  await chance.pick(all).db!.backup.create()
  await traffic.requireWritable(all)
  platform.disturb()
  for (const instance of all) world.kill(instance)
  world.clusterId = undefined
  await world.sleep(world.dnsAgeMs + 1000)
  return all
}

async function foundBeside(
  { world, platform }: Parties,
  chance: Stream,
  stopped: readonly Instance[],
): Promise<Instance[]> {
  await platform.startNew(FOUNDERS, chance)
  return world.instances.filter((one) => !stopped.includes(one))
}

function removeAllBut(world: World, kept: readonly Instance[]): void {
  for (const instance of world.instances.slice()) if (!kept.includes(instance)) world.remove(instance)
}
