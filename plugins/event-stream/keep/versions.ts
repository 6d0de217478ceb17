/** The kept versions of one key, and the rules for which of them stay. Lists of versions are ordered newest first. */
import type { ChangeBatch, LoggedChange, Revision, Value } from '../../../engine/plugin.ts'
import { factsOf } from '../history/facts.ts'
import type { HistoryChange } from '../history/types.ts'

export interface KeptChange extends Omit<HistoryChange, 'revision' | 'value'> {
  /** The revision of the key before this change; 0 if the key was absent. */
  readonly previousRevision: Revision
  /** The revision after which the copying member had seen every change, up to this one. */
  readonly seenAfter: Revision
}

/** The state of a key after one revision. */
export interface Version {
  readonly revision: Revision
  /** Size of the value as it is stored; 0 if the key was deleted or has expired. */
  readonly bytes: number
  readonly uncompressedBytes: number
  /** The change that made this version. Absent if only the value is kept, which allows the next change to be undone. */
  readonly change?: KeptChange
  /** The encoded value, in a version that has yet to be saved. */
  readonly encoded?: Value | undefined
}

/** A change whose values can be read without decoding them. A value that is written in that form stays compressed. */
interface EncodedChange extends LoggedChange {
  stored(field: 'value' | 'previous'): Value | undefined
}

/**
 * The version that a batch has made, and the value that it replaced.
 *
 * @param batch the changes of one key.
 */
export function versionsIn(batch: ChangeBatch, seenAfter: Revision): Version[] {
  const first = batch.changes[0] as EncodedChange
  const last = batch.changes.at(-1) as EncodedChange
  const { revision, ...facts } = factsOf(batch)
  const made: Version = {
    revision,
    bytes: last.valueBytes,
    uncompressedBytes: last.uncompressedValueBytes,
    change: { ...facts, previousRevision: first.previousRevision, seenAfter },
    encoded: last.stored('value'),
  }
  if (first.previousBytes === 0) return [made]
  const replaced: Version = {
    revision: first.previousRevision,
    bytes: first.previousBytes,
    uncompressedBytes: first.uncompressedPreviousBytes,
    encoded: first.stored('previous'),
  }
  return [made, replaced]
}

/** Merges two lists into one with each revision once. A version of `known` is replaced only by one that adds its change. */
export function merged(known: readonly Version[], added: readonly Version[]): Version[] {
  const all = new Map(known.map((version) => [version.revision, version]))
  for (const version of added) {
    const found = all.get(version.revision)
    if (found === undefined || (found.change === undefined && version.change !== undefined))
      all.set(version.revision, version)
  }
  return [...all.values()].sort((a, b) => b.revision - a.revision)
}

/** The last `count` changes after the revision `after`, and the values that they replaced. */
export function retained(versions: readonly Version[], after: Revision, count = Infinity): Version[] {
  const kept: Version[] = []
  let changes = 0
  for (const version of versions) {
    if (version.change !== undefined && version.revision > after && changes++ < count) kept.push(version)
    else if (kept.at(-1)?.change?.previousRevision === version.revision) {
      const { change, ...value } = version
      kept.push(change === undefined ? version : value)
    }
  }
  return kept
}

export const isRemoval = ({ bytes }: Version): boolean => bytes === 0

/** Estimated memory of the two records of a version, without their names and the value. */
const RECORD_BYTES = 400

/** The memory that a version is charged with. `id` is that of its key. */
export const weightOf = (id: string, { bytes }: Version): number => RECORD_BYTES + 2 * id.length + bytes

export const totalWeightOf = (id: string, versions: readonly Version[]): number =>
  versions.reduce((sum, version) => sum + weightOf(id, version), 0)
