/**
 * Decides which past states of a key are preserved by the option `keep`. These are pure functions on lists of versions.
 *
 * A "version" is the state of one key after a write, and is numbered by that write's revision. Lists of versions are
 * ordered newest first. A version normally has a `change`, which describes the write that made it. But to undo the
 * oldest kept change, the value before that change is needed too. That value is kept as a version without `change`.
 *
 * For example, a key was written at the revisions 10, 20, 30 and 40, and two changes are to be kept. The list then has
 * the versions 40 and 30 with their changes, and the version 20 with only its value.
 */
import type { ChangeBatch, LoggedChange, Revision, Value } from '../../../engine/plugin.ts'
import { factsOf } from '../history/facts.ts'
import type { HistoryChange } from '../history/types.ts'

/** Describes a write. It has the fields that `db.history` shows, such as type and time, and two that reveal gaps. */
export interface KeptChange extends Omit<HistoryChange, 'revision' | 'value'> {
  /** The revision of the key before this change; 0 if the key was absent. */
  readonly previousRevision: Revision
  /**
   * The node that saved this change had missed no change between the revision `seenAfter` and this change. Readers need
   * this when a key was deleted and created again. `previousRevision` is then 0, so it cannot show whether changes are
   * missing in between.
   */
  readonly seenAfter: Revision
}

/** The state of a key after one revision. */
export interface Version {
  readonly revision: Revision
  /** Size of the value as it is stored; 0 if the key was deleted or has expired. */
  readonly bytes: number
  readonly uncompressedBytes: number
  /** The write that made this version. Absent if only the value is kept, so that the next change can be undone. */
  readonly change?: KeptChange
  /** The encoded value, in a version that has yet to be saved. */
  readonly encoded?: Value | undefined
}

/**
 * A change from the node's log of recent changes, whose values can be read without decoding them. A compressed value
 * that is copied in this form stays compressed.
 */
interface EncodedChange extends LoggedChange {
  stored(field: 'value' | 'previous'): Value | undefined
}

/**
 * Returns the version that a write has made, followed by a version with the value that it replaced, if there was one.
 *
 * @param batch the changes that one revision made to one key. A transaction may change a key several times.
 */
export function versionsIn(batch: ChangeBatch, seenAfter: Revision): Version[] {
  const first = batch.changes[0] as EncodedChange
  const last = batch.changes.at(-1) as EncodedChange
  const { revision, ...facts } = factsOf(batch)
  const newVersion: Version = {
    revision,
    bytes: last.valueBytes,
    uncompressedBytes: last.uncompressedValueBytes,
    change: { ...facts, previousRevision: first.previousRevision, seenAfter },
    encoded: last.stored('value'),
  }
  if (first.previousBytes === 0) return [newVersion]
  const replaced: Version = {
    revision: first.previousRevision,
    bytes: first.previousBytes,
    uncompressedBytes: first.uncompressedPreviousBytes,
    encoded: first.stored('previous'),
  }
  return [newVersion, replaced]
}

/**
 * Merges two lists into one that has each revision once. If both have a revision, the version in `knownVersions`
 * wins, unless it has only a value and the version in `added` has a `change`.
 */
export function merged(knownVersions: readonly Version[], added: readonly Version[]): Version[] {
  const all = new Map(knownVersions.map((version) => [version.revision, version]))
  for (const version of added) {
    const knownVersion = all.get(version.revision)
    if (knownVersion === undefined || (knownVersion.change === undefined && version.change !== undefined))
      all.set(version.revision, version)
  }
  return [...all.values()].sort((a, b) => b.revision - a.revision)
}

/**
 * Returns the versions to keep: the last `count` changes after the revision `after`, and the values that those changes
 * replaced. A version that is kept only as such a replaced value is returned without its `change`.
 */
export function retained(versions: readonly Version[], after: Revision, count = Infinity): Version[] {
  const keptVersions: Version[] = []
  let changes = 0
  for (const version of versions) {
    if (version.change !== undefined && version.revision > after && changes++ < count)
      keptVersions.push(version)
    else if (keptVersions.at(-1)?.change?.previousRevision === version.revision) {
      const { change, ...value } = version
      keptVersions.push(change === undefined ? version : value)
    }
  }
  return keptVersions
}

/** Whether the key was deleted or has expired in this version. */
export const isRemoval = ({ bytes }: Version): boolean => bytes === 0

/** A version is stored as two records, its description and its value. This estimates their fixed cost in memory. */
const RECORD_BYTES = 400

/** Estimates the memory of a stored version. `id` stands for its key, and is part of the names of both records. */
export const weightOf = (id: string, { bytes }: Version): number => RECORD_BYTES + 2 * id.length + bytes

export const totalWeightOf = (id: string, versions: readonly Version[]): number =>
  versions.reduce((sum, version) => sum + weightOf(id, version), 0)
