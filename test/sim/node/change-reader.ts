/**
 * A reader of the change log on every node, which continues at its position after each restart. Its changes
 * must be in order, complete and equal on all nodes; a gap is correct only after `COMPACTED`.
 */
import { parseMessageKey } from '../../../engine/helpers/message-keys.ts'
import type { ChangeBatch, Context } from '../../../engine/plugin.ts'
import { ConcordError } from '../../../core/errors.ts'
import { Violation } from '../raft/invariants.ts'
import { textOf, reportedChangeOf } from './history.ts'
import type { Observer } from './observer.ts'
import { fail, type Member, log, type SimulatedCluster } from './cluster.ts'

/** The restores of the simulation change no key. */
const needsPrefix = (): boolean => false

export function readChanges(cluster: SimulatedCluster, member: Member, ctx: Context<never, never>): void {
  const { computer } = member
  const { process } = computer
  const isAlive = (): boolean => computer.process === process
  const read = async (): Promise<void> => {
    while (isAlive()) {
      try {
        for await (const batch of ctx.changes.read({ after: member.readTo, needsPrefix })) {
          if (!isAlive()) return
          checker(cluster, member, batch)
        }
      } catch (error) {
        if (!isAlive() || !skips(cluster, member, error)) return
      }
    }
  }
  read().catch((error: unknown) => fail(cluster, error))
}

/** Reads everything that a node keeps. It must be complete, unless a fault may have deleted a part. */
export async function readAll(cluster: SimulatedCluster, member: Member): Promise<void> {
  const { changes } = member.node!.plugin('observer' as never) as Observer
  const { oldest } = changes.range
  if (oldest > 0 && !mayBeGone(cluster))
    throw new Violation('changes are kept', `${member.name} has none up to ${oldest}`)
  if ((cluster.history.nextAfter(oldest) ?? Infinity) <= cluster.compacted)
    throw new Violation('compacted changes are gone', `${member.name} has those after ${oldest}`)
  const reader = { ...member, readTo: oldest }
  // `oldest` rises without a write while the node still requests changes that a snapshot has skipped from
  // other members.
  while (cluster.history.nextAfter(reader.readTo) !== undefined) {
    try {
      for await (const batch of changes.read({ after: reader.readTo, needsPrefix })) {
        checker(cluster, reader, batch)
        if (cluster.history.nextAfter(batch.revision) === undefined) return
      }
    } catch (error) {
      if (!skips(cluster, reader, error)) throw error
    }
  }
}

function checker(cluster: SimulatedCluster, member: Member, { revision, changes }: ChangeBatch): void {
  if (parseMessageKey(changes[0]!.key) !== undefined) return
  const missed = cluster.history.nextAfter(member.readTo)
  if (missed !== revision) {
    const found = `${member.name} reads ${revision} after ${member.readTo}, expected ${missed}`
    throw new Violation('readers miss nothing', found)
  }
  cluster.history.report(member.name, revision, changes.map(reportedChangeOf))
  const seen = new Set<string>()
  for (const { key, previous } of changes) {
    const before = previous === undefined ? undefined : textOf(previous)
    if (!seen.has(key) && before !== cluster.history.valueAt(key, revision - 1))
      throw new Violation('readers see what was there before', `${member.name}: ${key} at ${revision}`)
    seen.add(key)
  }
  member.readTo = revision
  cluster.counters.changesRead++
}

/** Whether the reader continues after the changes that are gone according to the error. */
function skips(cluster: SimulatedCluster, member: Member, error: unknown): boolean {
  const code = ConcordError.is(error) ? error.code : undefined
  if (code === 'STOPPED') return false
  const oldest = ConcordError.is(error) ? error.details?.['oldest'] : undefined
  if (code !== 'COMPACTED' || typeof oldest !== 'number' || oldest <= member.readTo) throw error
  if (!mayBeGone(cluster)) throw new Violation('changes are kept', `${member.name}: ${String(error)}`)
  log(cluster, `${member.name} has lost the changes from ${member.readTo} to ${oldest}`)
  member.readTo = oldest
  cluster.counters.changesCompacted++
  return true
}

/** Whether a fault or a compaction may have deleted changes that a node had to keep. */
export function mayBeGone({ profile, counters }: SimulatedCluster): boolean {
  const { snapshotsInstalled, rot, replace, join, compactions } = counters
  const isFull = counters['disk-full'] > 0
  return (
    profile.retainBytes < 1 << 26 || isFull || snapshotsInstalled + rot + replace + join + compactions > 0
  )
}
