/** What happens to a fleet on PostgreSQL. Each fault lasts until clients have seen its effect, and then repairs itself. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { until } from '../../../support/until.ts'
import { pause } from '../node-cluster.ts'
import type { PostgresFleet } from './fleet.ts'

export interface Scene {
  readonly fleet: PostgresFleet
  readonly random: Stream
  /** Resolves when each of these processes (default: all) has acknowledged that many calls that begin from now on. */
  readonly progress: (calls: number, names?: readonly string[]) => Promise<void>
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
    async run({ fleet, random, progress }) {
      const node = random.pick(fleet.processes)
      node.pause()
      await progress(500, othersThan(node.name, fleet)).finally(() => node.resume())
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
]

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
