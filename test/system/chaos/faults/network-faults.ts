/** Partitions of every shape, and links that are bad but not dead. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import type { NodeCluster } from '../node-cluster.ts'
import { type Fault, shuffled, victim } from './fault.ts'

type Pair = readonly [from: string, to: string]

/** All ordered pairs with one node from each list. */
const between = (some: readonly string[], others: readonly string[]): Pair[] =>
  some.flatMap((a) =>
    others.flatMap((b): Pair[] => [
      [a, b],
      [b, a],
    ]),
  )

/**
 * A partition: nothing passes on these links. Half of them drop data silently, the others reset and refuse
 * connections.
 */
function partition(
  name: string,
  draw: (cluster: NodeCluster, random: Stream) => readonly Pair[],
  isOneWay = false,
): Fault {
  return {
    name,
    kind: 'network',
    lastsMs: [200, 5000],
    begin: async (cluster, random) => {
      const { net } = cluster
      const pairs = draw(cluster, random)
      const isSilent = isOneWay || random.chance(0.5)
      const before = net.counts.parted
      for (const [from, to] of pairs) {
        if (isSilent) net.silence(from, to)
        else net.cut(from, to)
      }
      return async () => {
        const { parted } = net.counts
        await net.heal()
        return parted > before
      }
    },
  }
}

/** The links from the leader to the other nodes, and back. */
function leaderWays(cluster: NodeCluster, random: Stream): { readonly out: Pair[]; readonly back: Pair[] } {
  const leader = cluster.leader ?? random.pick(cluster.founders)
  const others = all(cluster).filter((name) => name !== leader)
  return {
    out: others.map((other): Pair => [leader, other]),
    back: others.map((other): Pair => [other, leader]),
  }
}

const all = (cluster: NodeCluster): readonly string[] => [...cluster.founders, ...cluster.spares]

export const NETWORK_FAULTS: readonly Fault[] = [
  partition('isolate-leader', (cluster, random) => {
    const { out, back } = leaderWays(cluster, random)
    return [...out, ...back]
  }),
  partition('halves', (cluster, random) => {
    const names = shuffled(all(cluster), random)
    const cut = 1 + random.below(names.length - 1)
    return between(names.slice(0, cut), names.slice(cut))
  }),
  partition('bridge', (cluster, random) => {
    const [, ...names] = shuffled(cluster.founders, random)
    const cut = Math.ceil(names.length / 2)
    return between(names.slice(0, cut), [...names.slice(cut), ...cluster.spares])
  }),
  partition(
    'one-way',
    (cluster, random) => {
      const { out, back } = leaderWays(cluster, random)
      const dice = random.float()
      if (dice < 0.3) return out
      if (dice < 0.6) return back
      return [...out, ...back].filter(() => random.chance(0.5))
    },
    true,
  ),
  {
    name: 'resets',
    kind: 'network',
    lastsMs: [300, 2000],
    begin: async (cluster, random) => {
      const { net } = cluster
      const before = net.counts.parted
      const name = cluster.leader ?? random.pick(cluster.founders)
      let ended = false
      const again = (): void => {
        if (ended) return
        void net.reset(name)
        setTimeout(again, random.between(20, 300))
      }
      again()
      return async () => {
        ended = true
        return net.counts.parted > before
      }
    },
  },
  {
    name: 'slow-link',
    kind: 'network',
    lastsMs: [500, 5000],
    begin: async (cluster, random) => {
      const { net } = cluster
      const name = victim(cluster, random)
      const bytesPerSecond = random.scaled(4000, 125_000)
      const before = net.counts.passedBytes
      for (const [from, to] of between(
        [name],
        all(cluster).filter((other) => other !== name),
      )) {
        net.throttle(from, to, bytesPerSecond)
      }
      return async () => {
        const { passedBytes } = net.counts
        await net.heal()
        return passedBytes > before
      }
    },
  },
  {
    name: 'delay',
    kind: 'network',
    lastsMs: [500, 5000],
    begin: async (cluster, random) => {
      const { net } = cluster
      const before = net.counts.passedBytes
      for (const name of all(cluster)) {
        for (const other of all(cluster)) {
          if (name !== other && random.chance(0.6)) net.delay(name, other, random.scaled(5, 400))
        }
      }
      return async () => {
        const { passedBytes } = net.counts
        await net.heal()
        return passedBytes > before
      }
    },
  },
]
