/** Releases that fail, are taken back, or cannot take over. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { Violation } from '../../raft/invariants.ts'
import type { Parties } from './faults.ts'
import { hasVote } from './votes.ts'
import { type Instance, namesOf } from './world.ts'

/** Beside a settled cluster, new instances crash or hang before `promoteAfterMs`, up to three times each, and are rolled back. No call may fail. */
export async function failedRelease({ world, platform, traffic }: Parties, chance: Stream): Promise<void> {
  const { promoteAfterMs, heartbeatMs } = world.profile
  const olds = [...world.instances]
  const voters = olds.filter(hasVote)
  const addsZones = chance.chance(0.4)
  const fail = async (_: unknown, at: number): Promise<void> => {
    await world.sleep(chance.between(0, 200))
    const instance = world.add(addsZones ? `added${at}` : undefined)
    instance.isRetiring = true
    for (let runs = chance.pick([1, 1, 2, 3]); runs > 0; runs--) {
      await world.sleep(Math.min(1, chance.between(0.1, 1.5)) * (promoteAfterMs - heartbeatMs))
      if (instance.isReady) world.counters.crashedWhenReady++
      if (hasVote(instance) && voters.length !== 2)
        throw new Violation(
          'a new instance gets no vote',
          `${instance.name} beside ${namesOf(voters).join(', ')}`,
        )
      if (runs > 1) await interrupt(instance)
    }
    world.remove(instance)
  }
  const interrupt = async (instance: Instance): Promise<void> => {
    if (chance.chance(0.3)) {
      world.log(`HANG ${instance.name}`)
      instance.computer.process!.pause()
      await world.sleep(chance.between(2000, 4000))
      return instance.computer.process!.resume()
    }
    world.kill(instance)
    await world.sleep(chance.scaled(10, 4000))
    world.start(instance)
  }
  await Promise.all(Array.from({ length: 1 + chance.below(4) }, fail))
  await traffic.requireWritable(olds)
  // The third voter has crashed, which the next step meets as a fault.
  if (voters.length === 2) platform.disturb()
  // Stop old instances while the leader still remembers the answers of the failed ones.
  else if (chance.chance(0.4)) await platform.change('unavailable', chance)
}

/** A blue-green deploy is taken back at once, onto the former addresses. A cached list then names only empty instances. */
export async function switchBack({ world, platform }: Parties, chance: Stream): Promise<void> {
  await platform.change('blueGreen', chance)
  world.reusesAddresses = true
  await platform.change('blueGreen', chance)
  world.reusesAddresses = false
}

/** Only two instances are left before a replacement starts, as when a machine is drained. */
export async function evict({ platform }: Parties, chance: Stream): Promise<void> {
  await platform.scaleTo(2, chance)
  await platform.startNew(1, chance)
}

/** A new instance has the plugin, while the old ones run without it. A platform would end one of them if it were ready. */
export async function addPlugin({ world, platform }: Parties): Promise<void> {
  const olds = [...world.instances]
  const restart = (isManaged: boolean): Promise<void> => {
    for (const instance of olds) world.kill(instance)
    for (const instance of olds) world.start(instance, isManaged)
    return platform.requireReady(olds)
  }
  platform.disturb()
  await restart(false)
  const added = world.add()
  await world.sleep(2000)
  if (added.isReady && !hasVote(added))
    throw new Violation('a ready instance can get a vote', `the leader of ${added.name} lacks the plugin`)
  await restart(true)
}
