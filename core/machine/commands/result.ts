/**
 * The output of the machine: one result per command, for the caller, and one change per key, for watchers.
 * Types only.
 *
 * Results are the objects that the API resolves with, so that they need not be copied. Values inside are still
 * `Stored`, and are decoded before users get them.
 */
import type { Stored } from '../../codec/index.ts'
import type { ErrorCode } from '../../errors.ts'

/** The state of a key at one moment. */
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

/** One changed key, as observing hooks see it. A `touch` keeps the value and changes the deadline. */
export interface Change {
  readonly space: number
  readonly type: 'put' | 'touch' | 'delete' | 'expire'
  readonly key: string
  readonly revision: number
  /** Of the record after the change or, when the key was removed, before it. */
  readonly createRevision: number
  readonly version: number
  /** Absent when the key was removed. */
  readonly value?: Stored | undefined
  /** The record that the change replaced or removed; absent when it created the key. */
  readonly previous?: RecordView | undefined
  /** After a put or touch: when the key is due to expire, 0 for never. Otherwise: the deadline that it had. */
  readonly expiresAt: number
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

/** The `results` are those of the branch that ran. */
export interface TxnDone extends BatchDone {
  /** All compares held, and the operations of `success` ran. */
  readonly succeeded: boolean
  /** The first compare that did not hold, and the current record of its key. */
  readonly conflict?: { readonly index: number; readonly current: RecordView | undefined } | undefined
}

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

/** The space of a plugin's keys, new or existing. Also the result of registering a slice. */
export interface SpaceDone {
  readonly space: number
  readonly revision: number
}

export interface RetireDone {
  readonly retired: boolean
  readonly revision: number
}

/** The answer of a slice. */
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
