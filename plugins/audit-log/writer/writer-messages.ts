/** The messages between the node and the writer thread. */
import type { Batch } from './batch.ts'
import type { Head } from '../chain/chain.ts'
import type { LockResult, Removed, WriterOptions } from './log-writer.ts'
import type { StoreUse } from './room.ts'

/**
 * Id of the answers that belong to no message of the queue: the answer to the first `check` of a new thread, and the
 * report of a failed fsync in the background.
 */
export const NO_MESSAGE_ID = 0

/** The data with which the thread is started. */
export interface WriterStart extends WriterOptions {
  /**
   * `always`: everything is on disk before the thread answers. A number: it is on disk after this many milliseconds at
   * most; 0: when the operating system writes it.
   */
  readonly sync: 'always' | number
}

/** A message to the writer, with the current figures of the store. */
export type ToWriter = Request & { readonly store?: StoreUse | undefined }

type Request =
  | {
      readonly kind: 'entries'
      readonly id: number
      readonly batch: Batch
      /** Whether so many entries wait that the next ones may soon have to be dropped. */
      readonly isBehind: boolean
    }
  /** Checks the files, and tries again to write the entries that could not be written. `lock` replaces the earlier state. */
  | { readonly kind: 'check'; readonly id: number; readonly lock?: LockResult | undefined }
  | { readonly kind: 'rotate'; readonly id: number; readonly nowMs: number }
  | { readonly kind: 'cleanup'; readonly id: number; readonly nowMs: number }
  | {
      readonly kind: 'prune'
      readonly id: number
      readonly nowMs: number
      readonly maxBytes: number
      readonly user: string | undefined
    }
  | { readonly kind: 'sync'; readonly id: number }
  | { readonly kind: 'close'; readonly id: number }

/** The end of the log. */
export interface LogEnd {
  readonly head: Head
  /** Name of the current file; undefined if there is none yet. */
  readonly file: string | undefined
  /** Size of that file in bytes. */
  readonly bytes: number
}

/** The answer to a message, in the order of the messages; or one with `NO_MESSAGE_ID`. */
export interface FromWriter extends LogEnd {
  readonly id: number
  /** Undefined if everything up to this message is written. */
  readonly error: { readonly message: string; readonly code: string | undefined } | undefined
  readonly removed: Removed | undefined
  /** True if a `sync` has succeeded. `error` may still report that further entries cannot be written. */
  readonly hasSynced?: boolean
  /** Number of written entries that were found missing since the last answer. */
  readonly lost?: number
  /** The warning that the log is running out of space; undefined while it has enough. */
  readonly warning?: string | undefined
}
