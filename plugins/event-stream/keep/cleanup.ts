/** Removes kept versions: after `compactHistory`, beyond their share of the memory, and when they are no longer wanted. */
import type { Revision } from '../../../engine/plugin.ts'
import { hasPrefix, type VersionTable } from './table.ts'
import { isRemoval, retained, weightOf } from './versions.ts'

/** How long versions outlast the deletion of their key, or the last member that kept their prefix. */
const ABANDONED_MS = 30 * 86_400_000
/** The share of the table's bound that stays in use after an eviction. An eviction reads the whole table, so it frees enough to be rare. */
const AFTER_EVICTION = 3 / 4

async function allIds(table: VersionTable): Promise<string[]> {
  const ids: string[] = []
  for await (const id of table.ids()) ids.push(id)
  return ids
}

/** Erases the changes up to the revision `through`, and those of any compaction that is incomplete. */
export async function eraseCompacted(table: VersionTable, through: Revision = 0): Promise<void> {
  const compacted = Math.max(through, table.state.compacted)
  if (!table.exists || table.state.erased >= compacted) return
  // This write defeats every copy that was planned before the compaction, and is still on its way.
  await table.update({ raised: { compacted } })
  await table.update({ ids: await allIds(table), raised: { erased: compacted } })
}

/**
 * Removes the versions of keys that were deleted long ago, and of prefixes that no member keeps. Those of other members count as
 * kept while their cursors are renewed.
 *
 * @param own the prefixes of this member.
 */
export async function removeAbandoned(
  table: VersionTable,
  own: readonly string[],
  wallMs: number,
): Promise<void> {
  const isOld = (time = 0): boolean => wallMs - time > ABANDONED_MS
  const isWanted = (prefix: string): boolean => own.includes(prefix) || !isOld(table.cursor(prefix)?.time)
  const ids = await allIds(table)
  const wanted = [...own, ...table.prefixes().filter(isWanted)]
  await table.update({
    ids,
    versions(id, stored) {
      const [last] = stored
      const isLongGone = last !== undefined && isRemoval(last) && isOld(last.change?.time)
      return isLongGone || !wanted.some((prefix) => hasPrefix(id, prefix)) ? [] : stored
    },
  })
  for (const prefix of table.prefixes())
    await table.update({ cursor: () => (isWanted(prefix) ? undefined : [prefix, null]) })
}

/** A change that can be evicted. */
interface Candidate {
  readonly id: string
  readonly revision: Revision
  readonly freedBytes: number
  /** The order of eviction: the highest rank goes first. */
  readonly rank: number
}

/**
 * Shortens the largest histories first. Only when every key is down to its last change do whole keys go, beginning with
 * the one that has been unchanged for longest.
 */
export async function evict(table: VersionTable): Promise<void> {
  const candidates: Candidate[] = []
  for await (const id of table.ids()) {
    const versions = table.versions(id)
    let bytes = 0
    for (const [at, version] of versions.entries()) {
      const { revision, change } = version
      if (change === undefined) continue
      // A value is evicted together with the change that replaced it.
      const replaced =
        versions[at + 1]?.revision === change.previousRevision ? weightOf(id, versions[at + 1]!) : 0
      const own = versions[at - 1]?.change?.previousRevision === revision ? 0 : weightOf(id, version)
      bytes += own + replaced
      candidates.push({ id, revision, freedBytes: own + replaced, rank: at === 0 ? -revision : bytes })
    }
  }
  const evictedThrough = new Map<string, Revision>()
  let excessBytes = table.state.bytes - table.maxBytes * AFTER_EVICTION
  for (const { id, revision, freedBytes } of candidates.sort((a, b) => b.rank - a.rank)) {
    if (excessBytes <= 0) break
    evictedThrough.set(id, Math.max(revision, evictedThrough.get(id) ?? 0))
    excessBytes -= freedBytes
  }
  await table.update({
    ids: [...evictedThrough.keys()],
    versions: (id, stored) => retained(stored, evictedThrough.get(id)!),
  })
}
