/**
 * Reads the kept versions of one key, and finds the gaps between them. A `KeptKey` is valid only in the pass of the
 * event loop that made it.
 */
import type { Key, Revision } from '../../../engine/plugin.ts'
import { idOf, type Span, type VersionTable } from './table.ts'
import { isRemoval, type Version } from './versions.ts'

/** A part of the history without a gap. */
export interface Stretch {
  /** The versions, newest first. Only the last one may lack its change. */
  readonly versions: readonly Version[]
  /** The revision before which further changes are kept, beyond a gap; undefined if there are none. */
  readonly beforeGap: Revision | undefined
}

export class KeptKey {
  readonly #table: VersionTable
  readonly #id: string
  readonly #versions: readonly Version[]
  readonly #copied: readonly Span[]

  /** @param copied spans in which no change of the key was missed. */
  constructor(table: VersionTable, key: Key, copied: readonly Span[]) {
    this.#table = table
    this.#id = idOf(key)
    this.#versions = table.versions(this.#id)
    this.#copied = copied
  }

  at(revision: Revision): Version | undefined {
    return this.#versions.find((version) => version.revision === revision)
  }

  /** Returns the value of a version as it is stored, before the `read` taps. */
  value({ revision }: Version): unknown {
    return this.#table.value(this.#id, revision)
  }

  /**
   * The versions from the revision `through` back to the first gap.
   *
   * @param expected the revision that the key had at `through`; 0: it was absent. Undefined: not known.
   */
  stretch(through: Revision, expected: Revision | undefined): Stretch {
    const all = this.#versions
    const from = all.findIndex(({ revision }) => revision <= (expected || through))
    if (from < 0) return { versions: [], beforeGap: undefined }
    let to = from
    if (this.#wasCurrent(from, through, expected)) {
      to++
      while (to < all.length && follows(all[to - 1]!, all[to]!)) to++
    }
    const older = all.slice(to).find(({ change }) => change !== undefined)
    return { versions: all.slice(from, to), beforeGap: older && older.revision + 1 }
  }

  /** Whether the version at this index is known to be the last one up to `through`. */
  #wasCurrent(at: number, through: Revision, expected: Revision | undefined): boolean {
    const version = this.#versions[at]!
    if (expected !== undefined && expected > 0) return version.revision === expected
    if (expected === 0 && !isRemoval(version)) return false
    if (version.revision === through) return true
    if (at > 0) return follows(this.#versions[at - 1]!, version)
    // After the configured prefixes have changed, the span of one prefix may continue that of another.
    let reached = version.revision
    for (const span of this.#copied.toSorted((a, b) => a.after - b.after))
      if (span.after <= reached) reached = Math.max(reached, span.through)
    return through <= reached
  }
}

/** Whether no change lies between two versions. The creation of a key does not name the deletion before it. */
function follows({ change }: Version, older: Version): boolean {
  if (change === undefined) return false
  if (change.previousRevision > 0) return change.previousRevision === older.revision
  return isRemoval(older) && change.seenAfter <= older.revision
}
