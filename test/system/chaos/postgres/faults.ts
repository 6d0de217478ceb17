/** What happens to a fleet on PostgreSQL. Each fault lasts until clients have seen its effect, and then repairs itself. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { until } from '../../../support/until.ts'
import { pause } from '../node-cluster.ts'
import { eraOf } from './consecutive.ts'
import { POOLED, type PostgresFleet } from './fleet.ts'

export interface Scene {
  readonly fleet: PostgresFleet
  readonly random: Stream
  /** A number of calls, reduced for a shorter episode. */
  readonly scaled: (calls: number) => number
  /** Resolves when each of these processes (default: all) has acknowledged that many calls that begin from now on. */
  readonly progress: (calls: number, names?: readonly string[]) => Promise<void>
  /** Resolves when the lock of the lockers has been granted again. */
  readonly grant: () => Promise<void>
  /** Resolves when another call has failed. */
  readonly failure: () => Promise<void>
}

export interface PostgresFault {
  readonly name: string
  run(scene: Scene): Promise<void>
}

export const POSTGRES_FAULTS: readonly PostgresFault[] = [
  {
    name: 'kill',
    async run({ fleet, random, progress }) {
      const node = random.pick(fleet.processes)
      await node.kill()
      await progress(20, othersThan(node.name, fleet))
      await node.start()
    },
  },
  {
    name: 'kill-all',
    async run({ fleet }) {
      await Promise.all(fleet.processes.map((node) => node.kill()))
      await Promise.all(fleet.processes.map((node) => node.start()))
    },
  },
  {
    // Until the others have compacted the log that it lacks.
    name: 'pause',
    async run(scene) {
      const node = scene.random.pick(scene.fleet.processes)
      node.pause()
      await progressUntilCompacted(scene, 500, othersThan(node.name, scene.fleet)).finally(() =>
        node.resume(),
      )
    },
  },
  {
    // By the network and by the server in turn.
    name: 'resets',
    async run({ fleet, progress }) {
      for (let n = 0; n < 6; n++) {
        if (n % 2 === 0) fleet.servers.address.reset()
        else await fleet.servers.primary.resetConnections()
        await progress(3)
      }
    },
  },
  silence('lost-replies', 'replies'),
  silence('blackhole', 'both'),
  {
    // A gateway forgets the open connections without a reset. New ones work, and a lock with the default TTL survives.
    // Not so behind PgBouncer, which hands out each of its own silent connections once.
    name: 'silent-drop',
    async run({ fleet, random, progress }) {
      const holder = random.pick(othersThan(POOLED, fleet))
      const lock = await (await fleet.remote(holder)).lock('kept')
      fleet.servers.address.silence()
      fleet.servers.gate.silence()
      await progress(20)
      if (lock.signal.aborted) throw new Error(`${holder} has lost its lock`)
      await lock.release()
    },
  },
  {
    // The server and the file never change at the same moment, so the processes have a wrong password for a while.
    name: 'password',
    async run({ fleet, random, failure }) {
      const password = `rotated-${random.below(1_000_000)}`
      const steps = [() => fleet.servers.changePassword(password), async () => fleet.givePassword(password)]
      if (random.chance(0.5)) steps.reverse()
      await steps[0]!()
      fleet.servers.address.reset()
      fleet.servers.gate.reset()
      await failure()
      await steps[1]!()
    },
  },
  {
    name: 'crash',
    async run({ fleet, failure }) {
      await fleet.servers.primary.crash()
      await failure()
      await fleet.servers.primary.start()
    },
  },
  {
    name: 'restart',
    async run({ fleet }) {
      await fleet.servers.primary.stop()
      await fleet.servers.primary.start()
    },
  },
  {
    // Commits wait for the standby meanwhile.
    name: 'standby-crash',
    async run({ fleet, failure }) {
      await fleet.servers.standby.crash()
      await failure()
      await fleet.servers.standby.start()
    },
  },
  {
    name: 'failover',
    async run(scene) {
      const { fleet, random } = scene
      // The standby falls behind first: the primary then dies with commits that only it has.
      await fleet.servers.standby.stopReplication()
      await pause(random.between(50, 500))
      await fleet.servers.failOver()
      await fleet.servers.addStandby()
    },
  },
  {
    // The process behind PgBouncer has no statement under way, so it keeps its connection and sees no error.
    name: 'pooled-failover',
    async run({ fleet: { servers }, random }) {
      const { promise: failedOver, resolve } = Promise.withResolvers<void>()
      let remaining = random.between(1, 50)
      servers.gate.beforeStatement = () => (--remaining <= 0 ? failedOver : undefined)
      try {
        await until('a statement is held', () => remaining <= 0)
        await servers.standby.stopReplication()
        await pause(random.between(50, 500))
        await servers.failOver()
      } finally {
        servers.gate.beforeStatement = undefined
        resolve()
      }
      await servers.addStandby()
    },
  },
  { name: 'async-failover', run: (scene) => loseCommits(scene, scene.fleet.founders, 15) },
  {
    // The paused process has seen none of the lost commits, and the others have taken snapshots of them.
    name: 'async-failover-paused',
    async run(scene) {
      const node = scene.random.pick(scene.fleet.processes)
      node.pause()
      await loseCommits(scene, othersThan(node.name, scene.fleet), 200).finally(() => node.resume())
    },
  },
]

/** Like `progress`. A shorter episode goes on sooner if a snapshot has replaced the log to beyond its present end. */
async function progressUntilCompacted(
  { fleet, scaled, progress }: Scene,
  calls: number,
  names: readonly string[],
): Promise<void> {
  const indexOf = async (end: 'min' | 'max'): Promise<number> => {
    const [row] = await fleet.servers.primary.query<{ idx: string }>(
      `SELECT ${end}(idx) AS idx FROM concord.log`,
    )
    return Number(row!.idx)
  }
  const next = (await indexOf('max')) + 1
  for (let done = 0; done < calls; done += scaled(calls)) {
    await progress(scaled(calls), names)
    if ((await indexOf('min')) > next) return
  }
}

/** Promotes a standby that lacks a grant of the lock, and up to that many calls of each of these processes. */
async function loseCommits(scene: Scene, names: readonly string[], calls: number): Promise<void> {
  const { fleet, grant } = scene
  const { servers } = fleet
  const era = eraOf((await fleet.status(names[0]!)).revision)
  const asynchronousMs = performance.now()
  await servers.primary.configure({ synchronous_standby_names: '' })
  await servers.standby.stopReplication()
  await Promise.all([progressUntilCompacted(scene, calls, names), grant()])
  await servers.primary.discard()
  const endedMs = performance.now()
  await servers.standby.promote()
  const [kept] = await servers.standby.query<{ idx: string }>('SELECT max(idx) AS idx FROM concord.log')
  fleet.failovers.push({ asynchronousMs, endedMs, era, keptIndex: Number(kept!.idx) })
  await servers.moveAddress()
  await servers.addStandby()
}

/** @throws RangeError for an unknown fault. */
export function postgresFaultsNamed(names: readonly string[]): readonly PostgresFault[] {
  return names.map((name) => {
    const fault = POSTGRES_FAULTS.find((each) => each.name === name)
    if (fault !== undefined) return fault
    const known = POSTGRES_FAULTS.map((each) => each.name).join(', ')
    throw new RangeError(`--fault ${name}: there is none of that name; there are ${known}, boundaries`)
  })
}

function silence(name: string, direction: 'both' | 'replies'): PostgresFault {
  return {
    name,
    async run({ fleet, failure }) {
      const proxy = fleet.servers.address
      proxy.blackhole(direction)
      await failure()
      proxy.restore()
      proxy.reset()
    },
  }
}

const othersThan = (name: string, { founders }: PostgresFleet): string[] =>
  founders.filter((each) => each !== name)
