/** How the store and a plugin's space keep the reads and writes of an operation in the order of its caller. */
import type { Touches } from './overlaps.ts'

/** One call of an operation. Each wait is undefined if there is nothing to wait for, and rejects like `CallOrder.wait`. */
export interface Steps {
  /** Resolves when the earlier writes that overlap the call are applied. */
  waitToRead(): Promise<void> | undefined
  /** Resolves when all earlier calls have proposed their writes. */
  waitToWrite(): Promise<void> | undefined
  /** Whether they have. */
  readonly mayWrite: boolean
  /** @param mayRepeat the write is made again after a conflict. */
  beginWrite(mayRepeat: boolean): WriteStep
  /** Whether `check` is wanted. */
  readonly isChecked: boolean
  /** Compares what a call of the store touches with the declaration. */
  check(touches: Touches, isRead: boolean): void
  /** Waits for work that needs an answer of every member. Unrelated writes may pass meanwhile. */
  askMembers<R>(work: Promise<R>): Promise<R>
}

/** One write of an operation. */
export interface WriteStep {
  /** The promise that `run` has got for it. */
  promise: Promise<unknown> | undefined
  /**
   * It is in the log before the writes that are made from now on. May be called again.
   *
   * @param result undefined if it waits for more than a quorum, and so does not show whether the log answers.
   */
  proposed(result: Promise<unknown> | undefined): void
  /** One of these is called at its end. */
  done(): void
  failed(): void
}

/**
 * The call whose `run` is on the stack, if that has started before the earlier writes were applied. The reads that its service
 * makes through `ctx` wait for them too.
 */
export const startingCall: { steps: Steps | undefined } = { steps: undefined }

/** See `Steps.waitToRead`. @param steps undefined if the read is not made through the `call` of an operation. */
export const waitToRead = (steps: Steps | undefined): Promise<void> | undefined =>
  (steps ?? startingCall.steps)?.waitToRead()
