/**
 * Removes saved history of keys, on request or to free memory. kept-versions.ts calls the functions here.
 *
 * With the option `keep`, the members (the nodes of the cluster) save the last changes of the keys under chosen
 * prefixes in a replicated "table" (table.ts). There each key has an id and a list of "versions", newest first. A
 * version is the key's state after one write, and is numbered by that write's revision. Each prefix has a "cursor",
 * which records how far its changes have been saved, and when.
 *
 * Besides the limit on versions per key, which copier.ts applies, there are three reasons to remove versions:
 *
 * - `eraseCompacted`: someone has called `compactHistory` to delete all changes up to a revision.
 * - `removeAbandoned`: the key was deleted 30 days ago, or no member has kept its prefix for that long.
 * - `evict`: the versions take more memory than they are allowed.
 */
import { provenAges } from '../../../engine/helpers/ages.ts'
import type { Revision } from '../../../engine/plugin.ts'
import { hasPrefix, type VersionTable } from './table.ts'
import { isRemoval, retained, weightOf } from './versions.ts'

/** How long versions stay after their key was deleted, or after their prefix's cursor was last written. */
const ABANDONED_MS = 30 * 86_400_000
/**
 * An eviction shrinks the table to this share of its memory limit. An eviction has to read the whole table, so it frees
 * enough that the next one is not needed soon.
 */
const AFTER_EVICTION = 3 / 4

async function allIds(table: VersionTable): Promise<string[]> {
  const ids: string[] = []
  for await (const id of table.ids()) ids.push(id)
  return ids
}

/**
 * Erases the changes up to the revision `through`, for `compactHistory`. That takes two steps. Raising the revision
 * `state.compacted` hides the changes from readers. Then they are deleted, and `state.erased` is raised to match.
 *
 * A crash between the steps leaves changes hidden but not deleted. Any later call deletes them, even without `through`.
 */
export async function eraseCompacted(table: VersionTable, through: Revision = 0): Promise<void> {
  const compacted = Math.max(through, table.state.compacted)
  if (!table.exists || table.state.erased >= compacted) return
  // First write the new `compacted`. Another member's transaction that saves older changes may still be on its way.
  // This write makes that transaction fail, so it cannot add versions that the erasure below would miss.
  await table.update({ raised: { compacted } })
  // Every update drops the compacted versions of the keys that it visits, so it is enough to visit all keys.
  await table.update({ ids: await allIds(table), raised: { erased: compacted } })
}

/**
 * Removes the versions of keys that were deleted long ago, and the versions and cursors of prefixes that no member
 * keeps any more. A prefix that is missing from this member's option `keep` may still be in another member's. Each
 * member rewrites the cursors of its prefixes daily, so a prefix with a recent cursor counts as kept.
 *
 * @param ownPrefixes the prefixes that this member keeps.
 * @param runningMs see `provenAges`, which keeps a wrong date from making versions look old.
 */
export async function removeAbandoned(
  table: VersionTable,
  ownPrefixes: readonly string[],
  wallMs: number,
  runningMs: number,
): Promise<void> {
  const ids: string[] = []
  const times = table.prefixes().map((prefix) => table.cursor(prefix)!.time)
  for await (const id of table.ids()) {
    ids.push(id)
    times.push(table.versions(id)[0]?.change?.time ?? 0)
  }
  const ages = provenAges(times, wallMs, runningMs)
  const isOld = (time?: number): boolean => time === undefined || (ages.get(time) ?? 0) > ABANDONED_MS
  const isWanted = (prefix: string): boolean =>
    ownPrefixes.includes(prefix) || !isOld(table.cursor(prefix)?.time)
  const wanted = [...ownPrefixes, ...table.prefixes().filter(isWanted)]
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
  /**
   * The order of eviction: the highest rank goes first.
   *
   * - For a key's newest change, the rank is its negated revision, so it goes only after all positive ranks.
   * - For an older change, the rank is the size of the key's history from the newest change back to this one, in bytes.
   *
   * For example, a key has changes at the revisions 90, 80 and 70, and each frees 500 bytes. Their ranks are -90, 1000
   * and 1500, so the change at 70 goes first.
   */
  readonly rank: number
}

/**
 * Frees memory by removing the oldest changes of the keys whose histories are largest. Only when every key is down to
 * its last change are whole histories removed, beginning with the key that has been unchanged for longest.
 */
export async function evict(table: VersionTable): Promise<void> {
  const candidates: Candidate[] = []
  for await (const id of table.ids()) {
    const versions = table.versions(id)
    let bytes = 0
    for (const [at, version] of versions.entries()) {
      const { revision, change } = version
      // A version without `change` is only an old value. It is freed together with the change that has replaced it.
      if (change === undefined) continue
      // So that a change can be undone, the table also keeps the version that the change has replaced. For example, a
      // key has the changes 90 and 80, and the version 70 that 80 has replaced. Evicting the change 80 frees only the
      // version 70, because 90 still needs the version 80. Evicting 90 then frees both 80 and 90.
      // - `replaced`: the size of the version that this change has replaced, if the table has it.
      // - `ownBytes`: the size of this change's own version, unless the next newer change needs it.
      const replaced =
        versions[at + 1]?.revision === change.previousRevision ? weightOf(id, versions[at + 1]!) : 0
      const ownBytes = versions[at - 1]?.change?.previousRevision === revision ? 0 : weightOf(id, version)
      bytes += ownBytes + replaced
      candidates.push({ id, revision, freedBytes: ownBytes + replaced, rank: at === 0 ? -revision : bytes })
    }
  }
  // For each key's id, the revision up to which its changes are evicted.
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
