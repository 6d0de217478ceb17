/**
 * Applications that watch keys with `db.watch`, as documented: each ends its watch now and then, or loses it
 * with the node, and continues after its last batch on another node. ../../support/watches/watch-checker.ts checks what they
 * receive.
 */
import type { WatchBatch } from '../../../plugins/event-stream/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Stream } from '../../../runtime/testing/prng.ts'
import { Violation } from '../raft/invariants.ts'
import { WatchChecker } from '../../support/watches/watch-checker.ts'
import { seenOf } from '../../support/watches/change-history.ts'
import { mayBeGone } from './change-reader.ts'
import { isPastItsLife } from './call.ts'
import { textOf } from './history.ts'
import { selectsRestored } from './history-changes.ts'
import { attempt, fail, type Member, running, log, streamOf, type SimulatedCluster } from './cluster.ts'

/** Errors with which a watch may end during faults. */
const EXPECTED: ReadonlySet<string> = new Set([
  'CANNOT_CONNECT',
  'LEADERSHIP_LOST',
  'NO_LEADER',
  'NOT_LEADER',
  'NOT_READY',
  'OVERLOADED',
  'STOPPED',
  'TIMEOUT',
])

/** Most applications start a watch again at once, some after a while. */
const PAUSE_MS = { short: 20, long: 3000 }

interface Watcher {
  readonly checker: WatchChecker
  readonly random: Stream
  /** The maximum time for processing a batch; 0 for no pause between batches. */
  readonly slowMs: number
}

/** The nodes that their application has closed. Only their watches may end without an error. */
export const closedNodes = new WeakSet<object>()

export function placeWatchers(cluster: SimulatedCluster): void {
  cluster.plan.watches.forEach((wish, at) => {
    const name = `watcher ${at + 1}`
    const checker = new WatchChecker(name, wish, cluster.history, {
      isGone: () => mayBeGone(cluster) || (cluster.counters.restores > 0 && selectsRestored(wish)),
      // Plugins write keys with a TTL, too. For these only the deadline in cluster time is known.
      isOverdue: ({ value, expiresAt = Infinity }, clusterTime = -Infinity) =>
        cluster.lives.has(value ?? '') ? isPastItsLife(cluster, value) : expiresAt <= clusterTime,
    })
    cluster.watchers.push(checker)
    const random = streamOf(cluster, name)
    begin(cluster, { checker, random, slowMs: random.chance(0.3) ? random.scaled(10, 2000) : 0 })
  })
}

function begin(cluster: SimulatedCluster, watcher: Watcher): void {
  const { checker, random } = watcher
  const nodes = running(cluster)
  const member = nodes[random.below(Math.max(1, nodes.length))]
  const forMs = random.scaled(20, 5000)
  const pauseMs = random.chance(0.8) ? random.between(1, PAUSE_MS.short) : random.between(1, PAUSE_MS.long)
  const over = new AbortController()
  if (member !== undefined) {
    log(cluster, `${checker.name} watches at ${member.name} after ${checker.application.position}`)
    // The application is in the process of the node, and is paused with it.
    member.computer.process!.reach(() => {
      watch(cluster, member, watcher, over.signal).catch((error: unknown) => fail(cluster, error))
    })
  }
  cluster.simulation.after(forMs, () => {
    over.abort()
    cluster.simulation.after(pauseMs, () => begin(cluster, watcher))
  })
}

/** Watches until the application stops, the node ends, or the watch fails with a reason. */
async function watch(
  cluster: SimulatedCluster,
  member: Member,
  watcher: Watcher,
  over: AbortSignal,
): Promise<void> {
  const { checker, random, slowMs } = watcher
  const { process } = member.computer
  const isHeard = (): boolean => !over.aborted && member.computer.process === process
  if (process === undefined || member.node === undefined || over.aborted) return
  const options = checker.begin(cluster.floor)
  const { node } = member
  const stream = node.watch(options)
  cluster.streams.add(stream)
  over.addEventListener('abort', () => process.reach(() => void stream.return?.()))
  cluster.counters.watches++
  if (options.after !== undefined) cluster.counters.watchesResumed++
  try {
    for await (const batch of stream) {
      if (!isHeard()) return
      attempt(cluster, () => deal(cluster, checker, batch))
      const { promise, resolve } = Promise.withResolvers<void>()
      if (slowMs > 0 && !cluster.isHealed)
        cluster.simulation.after(random.between(0, slowMs), () => process.reach(resolve))
      else resolve()
      await promise
    }
    if (isHeard() && !closedNodes.has(node))
      throw new Violation('a watch ends for a reason', `${checker.name}: the loop is over`)
  } catch (error) {
    if (isHeard()) attempt(cluster, () => ended(cluster, checker, error))
  } finally {
    cluster.streams.delete(stream)
  }
}

function deal(cluster: SimulatedCluster, checker: WatchChecker, batch: WatchBatch): void {
  const { snapshots, repairs } = checker
  checker.receive(seenOf(batch, textOf))
  cluster.counters.watchBatches++
  cluster.counters.watchSnapshots += checker.snapshots - snapshots
  cluster.counters.watchesRepaired += checker.repairs - repairs
  cluster.floor = Math.max(cluster.floor, batch.revision)
}

function ended(cluster: SimulatedCluster, checker: WatchChecker, error: unknown): void {
  if (!ConcordError.is(error)) throw error
  const { code, message } = error
  log(cluster, `${checker.name} is told ${code}`)
  if (EXPECTED.has(code)) return
  checker.refused(code, message)
  cluster.counters.watchesCompacted++
}

/** The difference between the copy of an application and the keys of a node; undefined when all are equal. */
export async function differenceOfCopies(cluster: SimulatedCluster): Promise<string | undefined> {
  const [member] = running(cluster)
  if (member?.node === undefined) return 'no node runs'
  const store = new Map<string, string>()
  for await (const { key, value } of member.node.entries()) store.set(key, textOf(value))
  for (const checker of cluster.watchers) {
    const difference = checker.differsFrom(store)
    if (difference !== undefined) return difference
  }
  return undefined
}
