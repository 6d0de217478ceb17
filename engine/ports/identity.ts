/**
 * The types of a node's identity: the facts about itself and its cluster that a node stores besides the log. A
 * restarted node needs them to know who it is and which cluster it belongs to, before it talks to any peer.
 * runtime/storage/file/identity.ts has their form on disk.
 *
 * The identity begins with the data directory, for which the node generates a random "incarnation". A node that starts
 * on an empty directory keeps its name, but is a new incarnation, and so a different member. A restart on the same
 * directory keeps the incarnation, and only begins a new "run".
 *
 * The node then joins a cluster, or founds (creates) one with other nodes, and stores the cluster's id. Most other
 * fields record unusual events that the node must still know of after a restart, such as a loss of log entries.
 */
import type { EntryId, NodeId, Term } from '../../core/raft/types.ts'

/** A node by its name, its incarnation, and the address (`host:port`) at which its peers reach it. */
export interface NodeDescriptor {
  readonly name: string
  readonly incarnation: string
  /** Empty on a single node, which opens no port for peers. */
  readonly address: string
}

/**
 * One attempt to found a cluster. One node, the coordinator, proposes it to the other first voters. If the attempt
 * succeeds, its id becomes the cluster's id.
 */
export interface Founding {
  readonly id: string
  /** The coordinator; only it may withdraw the attempt. */
  readonly by: { readonly name: string; readonly incarnation: string }
  /** Counts the coordinator's attempts, from 1, so that a delayed message does not undo a later attempt. */
  readonly attempt: number
  /** The first voters. */
  readonly members: readonly NodeDescriptor[]
  /** Milliseconds since 1970 UTC: the wall time at which the log begins. */
  readonly foundedAt: number
  /** The cluster serves no call until its first state is restored (runtime/lifecycle/managed/first-state.ts). */
  readonly awaitsState?: true | undefined
}

/** Why a node stopped by itself. */
export interface Failure {
  readonly code: string
  readonly message: string
  /** Milliseconds since 1970 UTC. */
  readonly at: number
}

/** The versions that a member has confirmed. They cannot change during one of its runs. */
export interface ConfirmedVersions {
  /** The newest version of the rules for applying the log that the member supports; 0 if unknown. */
  readonly applyVersion: number
  /** The member's slices, each at this version or above. A slice is a plugin's part of the replicated state. */
  readonly slices: readonly (readonly [name: string, version: number])[]
}

/**
 * What a member is known to have had on its disk. With this record, a node recognizes a member that returns with an
 * older copy of its data (engine/raft-driver/cluster/member-history.ts).
 */
export interface MemberRecord {
  readonly id: NodeId
  /** The last committed entry that it is known to have had on its disk. */
  readonly entry: EntryId
  /** The run in which it had that entry. */
  readonly run: string
  /** Pairs of runs, in which `after` was started on the data that `before` left. At most 8, with the latest last. */
  readonly runs: readonly (readonly [before: string, after: string])[]
  /** The versions that `run` has confirmed. Absent if they are unknown, or the member has started again since. */
  readonly versions?: ConfirmedVersions | undefined
}

/** The identity of a node, on stable storage. */
export interface IdentityStore {
  readonly name: string
  /**
   * Generated with the data directory, and never used again. Votes count per incarnation, so a node that has lost its
   * data, and with it the memory of its vote, cannot vote a second time as the same member.
   */
  readonly incarnation: string
  /** Empty until the node has founded or joined a cluster; then the id of `founding`. */
  readonly clusterId: string
  /** The attempt that the node has accepted, and later the one that founded its cluster. */
  readonly founding: Founding | null
  /**
   * The cluster that removed this node's previous incarnation while it was away. If this is set, the node joins only
   * that cluster, and does not found one.
   */
  readonly formerClusterId?: string | undefined
  /**
   * The id of a cluster that has ended, and whose data an earlier incarnation of this node has set aside. The field is
   * cleared once this node has been ready in the next cluster.
   *
   * A cluster can "end" if a plugin manages its members. Its nodes all stop in an orderly way, and the last voter saves
   * the state, from which a new cluster can continue (runtime/lifecycle/managed/end-watch.ts).
   */
  readonly endedClusterId?: string | undefined
  /**
   * The term in which this node, as the last voter, recorded the end of its cluster. It matters only until the log has
   * an entry of a later term.
   */
  readonly endTerm?: Term | undefined
  /**
   * Set to the cluster's id if the cluster started empty because it found no backup. It is stored here because a
   * restarted node needs to know this before it has applied its log.
   */
  readonly unaskedClusterId?: string | undefined
  /** `cluster.name`; absent until the node has known a leader, and on a single node. */
  readonly clusterName?: string | undefined
  /**
   * Set when the node carries on although its log may have lost acknowledged entries, as in a power failure. Either an
   * operator has accepted that, or the node is the only voter and has nobody to catch up with. The value is the term of
   * the log's last entry at that moment. It matters only until the log has an entry of a later term.
   */
  readonly lossTerm?: Term | undefined
  /** The run that recorded `lossTerm`. Entries that the node acknowledged in that run are not part of the loss. */
  readonly lossRun?: string | undefined
  /** What this node knew of the members' data when it was last stopped. */
  readonly history?: readonly MemberRecord[] | undefined
  /** The last failure, in this run or an earlier one. */
  readonly failure?: Failure | undefined
  /**
   * The longest lease that this node may have confirmed to a leader, in ms. During a lease, the leader answers reads
   * alone, trusting that no other leader is elected. So after a restart, the node grants no votes for this long,
   * because the lease may still be running.
   */
  readonly promisedMs?: number | undefined
  /**
   * Stores a change, and resolves when it is durable. Make only one call at a time. Rejects with `STORAGE_FAILED`, and
   * then the node stops.
   *
   * With `mayDefer`, the call also resolves if the volume is full, and the node writes the change when there is space.
   * Use it only for a change that is safe to lose in a restart.
   */
  update(change: IdentityChange, options?: { readonly mayDefer?: boolean }): Promise<void>
}

/** The fields that `update` can set. A field without a comment is described in `IdentityStore`. */
export interface IdentityChange {
  readonly clusterId?: string
  readonly founding?: Founding | null
  readonly clusterName?: string
  readonly lossTerm?: Term
  readonly lossRun?: string
  readonly history?: readonly MemberRecord[]
  /** The reason why no node may start on this data again. */
  readonly quarantine?: string
  /** With `quarantine`: the data is intact, but the cluster has another history. */
  readonly hasOtherHistory?: boolean
  /** The node was removed while it was away: the next start is that of a new incarnation. */
  readonly mustRejoin?: boolean
  /** With `mustRejoin`: the cluster has ended, so the new incarnation may found or join another. */
  readonly hasEnded?: boolean
  readonly endedClusterId?: string | undefined
  readonly endTerm?: Term
  readonly unaskedClusterId?: string
  readonly failure?: Failure
  readonly promisedMs?: number
}
