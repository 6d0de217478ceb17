/** What a member stores about its committed entries, besides the log. */
import type { CommitRecord } from '../../core/raft/types.ts'

/** The latest `CommitRecord` of a member, on stable storage. A record that is old or missing does no harm. */
export interface CommitStore {
  /** The record of an earlier run; valid once the log is recovered. */
  readonly recovered: CommitRecord | undefined
  /** Resolves when the record is durable. One call at a time. A failure leaves the record before it, and breaks nothing. */
  write(record: CommitRecord): Promise<void>
}
