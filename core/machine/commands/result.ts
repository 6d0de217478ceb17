/**
 * Defines what applying a command produces. Every node applies the commands in the log to its copy of the replicated
 * state. Each command gives one `CommandResult`, for its caller. Each change of a key gives one `Change`, for watchers.
 *
 * Results already have the shape in which the API returns them, so they need not be copied. But the keys' values in
 * them have the type `Stored`, in which objects are still encoded. These values are decoded before users get them.
 *
 * Terms:
 * - The revision is a counter for the whole store, which rises with each write that changes a key. The `revision` of a
 *   result is the revision of the command's changes, or the store's current revision if nothing changed.
 * - `clusterTime` is the time that the leader wrote into a log entry. TTLs are measured by it.
 * - A space is a separate set of keys. The users' keys are one space, and a plugin can have its own.
 * - A slice is a plugin's part of the state machine: code that runs on every node for the plugin's commands.
 */
import type { Stored } from '../../codec/index.ts'
import type { ErrorCode } from '../../errors.ts'

/** The "record" of a key: its value and metadata at one moment. */
export interface RecordView {
  readonly key: string
  readonly value: Stored
  /** Revision of the last change. */
  readonly revision: number
  /** Revision of the change that created the key. */
  readonly createRevision: number
  /** Number of changes since the key was created; the first is 1. */
  readonly version: number
  /** When the key is due to expire, in ms of clusterTime; 0 when it does not expire. */
  readonly expiresAt: number
}

/** One changed key, as hooks such as `applied` are told of it. A `touch` keeps the value and sets a new expiry. */
export interface Change {
  readonly space: number
  readonly type: 'put' | 'touch' | 'delete' | 'expire'
  readonly key: string
  readonly revision: number
  /** Revision of the change that created the key. A removed key keeps the one that it had. */
  readonly createRevision: number
  /** The key's version after this change. For a removed key, the version before the removal. */
  readonly version: number
  /** Absent when the key was removed. */
  readonly value?: Stored | undefined
  /** The record that the change replaced or removed; absent when it created the key. */
  readonly previous?: RecordView | undefined
  /** When the key is due to expire, or 0 for never. For a removed key, this is the deadline that the key had. */
  readonly expiresAt: number
  /** The index of the log entry that made the change. */
  readonly index: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly actor?: string | undefined
  readonly requestId?: string | undefined
  readonly trace?: string | undefined
}

export interface PutDone {
  readonly revision: number
}

export interface DeleteDone {
  readonly deleted: boolean
  readonly revision: number
}

export interface TouchDone {
  readonly touched: boolean
  readonly revision: number
}

/** Why an increment is impossible: the value is not a number, or the sum exceeds the range of its type. */
export type IncrementFailure = 'not-a-number' | 'overflow'

export type IncrementDone =
  | { readonly ok: true; readonly value: number | bigint; readonly revision: number }
  | { readonly ok: false; readonly reason: IncrementFailure; readonly current: Stored }

export interface GetDone {
  readonly entry: RecordView | undefined
}

export type OpResult = PutDone | DeleteDone | TouchDone | IncrementDone | GetDone

/** The increment that made a whole batch or transaction fail without changing anything. */
export interface FailedOp {
  readonly index: number
  readonly reason: IncrementFailure
  readonly current: Stored
}

export interface BatchDone {
  /** Revision of the batch's changes, or of the store when nothing changed. */
  readonly revision: number
  /** One per operation, in request order; empty when `failed`. */
  readonly results: readonly OpResult[]
  readonly failed?: FailedOp | undefined
}

/** The result of a transaction. `results` belongs to the branch that ran, which is `success` or `failure`. */
export interface TxnDone extends BatchDone {
  /** True if all of the transaction's conditions (`compares`) held, so that the operations of `success` ran. */
  readonly succeeded: boolean
  /** The position of the first condition that did not hold, and the current record of its key. */
  readonly conflict?: { readonly index: number; readonly current: RecordView | undefined } | undefined
}

/** The result of the command with which the leader removes expired keys. `expired` counts the removed keys. */
export interface ExpireDone {
  readonly expired: number
  readonly revision: number
}

/** How a restore has changed the users' keys. */
export interface RestoreDone {
  /** Number of keys that existed before. */
  readonly removed: number
  /** Number of keys restored from the backup. */
  readonly restored: number
  /** Number of keys that were left out because their TTL had ended since the backup. */
  readonly expired: number
  /** Revision of all restored keys. */
  readonly revision: number
}

/** The result of creating a plugin's space or registering a slice. `space` is the id of the new or existing space. */
export interface SpaceDone {
  readonly space: number
  readonly revision: number
}

/** The result of deactivating a slice. `retired` is false if the slice was not active. */
export interface RetireDone {
  readonly retired: boolean
  readonly revision: number
}

/** The result of a plugin's command. `answer` is what the plugin's slice returned. */
export interface SliceDone {
  readonly answer: unknown
  readonly revision: number
}

/** A refusal, which is the same on every node. The command has changed nothing. */
export interface Refused {
  readonly refused: ErrorCode
  readonly details: Readonly<Record<string, unknown>>
}

export type CommandResult =
  | PutDone
  | DeleteDone
  | TouchDone
  | IncrementDone
  | BatchDone
  | TxnDone
  | ExpireDone
  | SpaceDone
  | RetireDone
  | SliceDone
  | RestoreDone
  | Refused

export const refusal = (code: ErrorCode, details: Refused['details']): Refused => ({ refused: code, details })
