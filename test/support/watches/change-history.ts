/**
 * The history of a store's changes, with which watches are compared, and the batches of watches in the same
 * form.
 */

/** One change of one key, the same on every node. */
export interface RecordedChange {
  readonly type: string
  readonly key: string
  /** The value as text; undefined when the key is gone. */
  readonly value: string | undefined
  readonly createRevision: number
  readonly version: number
  readonly requestId: string | undefined
  /** The approximate encoded size of the value; if unknown, no limit of a watch is checked. */
  readonly valueBytes?: number | undefined
  /** When the key expires, in ms of cluster time; undefined if it does not, or if that is not recorded. */
  readonly expiresAt?: number | undefined
}

export interface ChangeHistory {
  /** The newest known revision. */
  readonly top: number
  /** All keys that ever existed. */
  readonly keys: Iterable<string>
  /** In order; empty when the revision changed no key of a user. */
  changesAt(revision: number): readonly RecordedChange[]
  /** The last change of a key up to a revision. */
  lastChange(key: string, revision: number): RecordedChange | undefined
}

export interface SeenChange extends RecordedChange {
  readonly previous?: string | undefined
  readonly selections?: readonly string[] | undefined
}

/** A batch that a watch has delivered. */
export interface SeenBatch {
  readonly revision: number
  readonly clusterTime?: number | undefined
  readonly changes: readonly SeenChange[]
  readonly snapshot?: 'begin' | 'part' | 'end' | undefined
  readonly leaderlessMs?: number | undefined
  readonly disconnectedMs?: number | undefined
}

/** A batch of a watch, in the process or from JSON. */
interface ReportedBatch {
  readonly revision: number
  readonly clusterTime?: number | undefined
  readonly changes: readonly (Omit<SeenChange, 'value' | 'previous' | 'requestId'> & {
    readonly value?: unknown
    readonly previous?: unknown
    readonly requestId?: string | undefined
  })[]
  readonly snapshot?: 'begin' | 'part' | 'end' | undefined
  readonly leaderlessMs?: number | undefined
  readonly disconnectedMs?: number | undefined
}

export function seenOf(batch: ReportedBatch, textOf: (value: unknown) => string): SeenBatch {
  const { revision, clusterTime, snapshot, leaderlessMs, disconnectedMs, changes } = batch
  const text = (value: unknown): string | undefined => (value === undefined ? undefined : textOf(value))
  return {
    revision,
    clusterTime,
    snapshot,
    leaderlessMs,
    disconnectedMs,
    changes: changes.map(
      ({ type, key, value, previous, createRevision, version, requestId, selections }) => ({
        ...{ type, key, createRevision, version, requestId, selections },
        value: text(value),
        previous: text(previous),
      }),
    ),
  }
}
