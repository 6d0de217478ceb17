/**
 * All inputs of the core, except proposals (`propose`, `proposeMembership`: functions, because the caller
 * needs the ids of the entries at once).
 *
 * The driver passes messages and disk results before a tick: after a stall, the leader's heartbeats are then
 * processed before a timer concludes that there is no leader.
 */
import type { Message } from './message.ts'
import type { Entry, Index, NodeId, SnapshotMeta } from './types.ts'

export type Input =
  /** Time has passed. Due at `nextDeadline`, harmless at any other time. */
  | { readonly type: 'tick' }
  | { readonly type: 'message'; readonly from: NodeId; readonly message: Message }
  /** The write `Ready.persist` with this sequence is completely durable. Once for each, in order. */
  | { readonly type: 'persisted'; readonly sequence: number }
  /** The write was refused for lack of space, and none of it is on disk. Replaces `persisted`. */
  | { readonly type: 'persistRefused'; readonly sequence: number }
  /** A write or fsync failed. The core sends nothing any more. */
  | { readonly type: 'storageFailed' }
  /** A linearizable read; answered in `Ready.reads` or `Ready.refusedReads` under this id, exactly once. */
  | { readonly type: 'read'; readonly id: number }
  /**
   * A snapshot of this node's own machine is durable; `meta` came from `snapshotMeta`. Entries up to `dropThrough`, at
   * most `meta.index`, are not retained for followers; those up to `keepAfter` only for followers that respond.
   */
  | {
      readonly type: 'snapshotTaken'
      readonly meta: SnapshotMeta
      readonly dropThrough?: number | undefined
      readonly keepAfter?: number | undefined
    }
  /** The log's volume lacks space: entries up to the snapshot are retained only for followers that respond. */
  | { readonly type: 'spaceNeeded' }
  /**
   * Answers one `Ready.entryReads`, exactly once, with all of its entries or the first ones. Empty: they cannot be read.
   * They are then requested again at once, until a snapshot covers them.
   */
  | {
      readonly type: 'entriesRead'
      readonly to: NodeId
      readonly from: Index
      readonly entries: readonly Entry[]
    }
  /** Answers one `Ready.snapshotReads`. `data` may be shorter than requested; empty only with `done`. */
  | {
      readonly type: 'snapshotChunkRead'
      readonly to: NodeId
      readonly index: Index
      readonly offset: number
      readonly data: Uint8Array
      readonly done: boolean
    }
  /**
   * The snapshot requested in `Ready.snapshotReads` was deleted or cannot be read: the newest one is tried
   * next.
   */
  | { readonly type: 'snapshotReadFailed'; readonly to: NodeId; readonly index: Index }
  /** Answers a chunk of `Ready.snapshotWrites` that is not the last: its bytes up to `offset` are written. */
  | { readonly type: 'snapshotChunkWritten'; readonly index: Index; readonly offset: number }
  /** Answers the last chunk: the snapshot is complete, verified, durable and the newest in the store. */
  | { readonly type: 'snapshotReceived'; readonly index: Index }
  /**
   * Answers a chunk: the snapshot is invalid or could not be stored, and was discarded. The leader sends it
   * again from the start.
   */
  | { readonly type: 'snapshotRejected'; readonly index: Index }
  /** The connection to this peer was reset and a new one refused: it is probably dead. */
  | { readonly type: 'peerLost'; readonly peer: NodeId }
  /**
   * The peer has returned with less than it had acknowledged (a power failure under a relaxed fsync mode):
   * the leader's record of its progress is void. Passed before anything is sent over the new connection.
   */
  | { readonly type: 'peerRegressed'; readonly peer: NodeId }
  /**
   * Hand leadership to this voter (3.10); without `to`, to the responding voter with the most complete log.
   * `Ready.transfersEnded` reports the result. A request for the successor of a pending transfer ends
   * together with it; a request for another node replaces it.
   */
  | { readonly type: 'transfer'; readonly to?: NodeId | undefined }
