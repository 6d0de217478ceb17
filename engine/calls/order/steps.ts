/** How the store and a plugin's space keep the writes of an operation in the order of its caller. */
import type { UsedKey } from '../operation.ts'
import type { Touches } from './overlaps.ts'

/** One call of an operation. */
export interface Steps {
  /** What the call has declared, with its guards and its token. */
  readonly touches: Touches
  /** Resolves when all earlier calls have proposed their writes; undefined if they have. See `TurnQueue.wait`. */
  waitToWrite(): Promise<void> | undefined
  /** Whether all earlier calls have proposed their writes. */
  readonly mayWrite: boolean
  /**
   * Registers a write of the call.
   *
   * @param mayRepeat the write is made again after a conflict.
   */
  beginWrite(mayRepeat: boolean): WriteStep
  /** Whether the store must call `check` for each read and write. */
  readonly isChecked: boolean
  /** Compares what a call of the store touches with the declaration. */
  check(usedKeys: readonly UsedKey[], isRead: boolean): void
  /** Waits for work that needs an answer of every member. Unrelated writes may pass meanwhile. */
  askMembers<R>(work: Promise<R>): Promise<R>
}

/** One write of an operation. */
export interface WriteStep {
  /** Records the promise that `run` receives for the write. */
  returnedAs(promise: Promise<unknown>): void
  /**
   * Records that the write has its place before the overlapping writes that are made from now on. May be called again.
   *
   * @param result undefined if it waits for more than a quorum, and so does not show whether the log answers.
   */
  proposed(result: Promise<unknown> | undefined): void
  /** Ends the write. Exactly one of `done` and `failed` is called. */
  done(): void
  failed(): void
}
