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
  /** The coordinator. No other node may withdraw the attempt. */
  readonly by: { readonly name: string; readonly incarnation: string }
  /** Counts the coordinator's attempts, from 1, so that a delayed message does not undo a later attempt. */
  readonly attempt: number
  /** The first voters. */
  readonly members: readonly NodeDescriptor[]
  /** Milliseconds since 1970 UTC: the wall time at which the log begins. */
  readonly foundedAt: number
  /**
   * If set, the new cluster serves no call until its initial data has been restored
   * (runtime/lifecycle/managed/first-state.ts).
   */
  readonly awaitsState?: true | undefined
}

/** Why a node stopped by itself. */
export interface Failure {
  readonly code: string
  readonly message: string
  /** Milliseconds since 1970 UTC. */
  readonly at: number
}

/** What the code of a member supports, as the member has reported it. This cannot change until the member restarts. */
export interface ConfirmedVersions {
  /** The newest version of the rules for applying the log that the member supports; 0 if unknown. */
  readonly applyVersion: number
  /**
   * The slices that the member has, each with a lower bound for its version. A slice is a plugin's part of the
   * replicated state.
   */
  readonly slices: readonly (readonly [name: string, version: number])[]
}

/**
 * What a member is known to have had on its disk. With this record, a node recognizes a member that returns with an
 * older copy of its data (engine/raft-driver/cluster/member-history.ts).
 */
export interface MemberRecord {
  readonly id: NodeId
  /** The last committed entry that the member is known to have had on its disk. */
  readonly entry: EntryId
  /** The id of the run in which the member had `entry`. */
  readonly run: string
  /**
   * The member's recent restarts, oldest first, and at most 8. Each is a pair of run ids: the run `after` was started
   * on the data that the run `before` left.
   */
  readonly runs: readonly (readonly [before: string, after: string])[]
  /**
   * The versions that the member supported during `run`. Absent if they are unknown, or the member has started again
   * since.
   */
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
  /**
   * The attempt to found a cluster that the node has accepted. Once the node has a cluster, this is the attempt that
   * founded it.
   */
  readonly founding: Founding | null
  /**
   * Set if a cluster removed this node while it was away, and the node has begun again as a new incarnation. It is the
   * id of that cluster. The node then joins only that cluster, and does not found one.
   */
  readonly formerClusterId?: string | undefined
  /**
   * If a plugin manages the members, a cluster can "end": its nodes all stop in an orderly way, and give up their votes
   * until one is left. This "last voter" saves the state, from which a new cluster can continue
   * (runtime/lifecycle/managed/end-watch.ts).
   *
   * This is the id of the node's previous cluster, if that has ended. The node has moved its data from that cluster to
   * the folder `before-rejoin`. The field is cleared once the node has become ready in the next cluster.
   */
  readonly endedClusterId?: string | undefined
  /**
   * The term in which this node, as the last voter, recorded the end of its cluster. As long as the log's last entry is
   * of this term, the node has seen no write since the end.
   */
  readonly endTerm?: Term | undefined
  /**
   * Equals `clusterId` if the cluster looked for a backup to start from, found none, and so started empty. The fact is
   * stored here because a restarted node needs it before it has applied its log.
   */
  readonly unaskedClusterId?: string | undefined
  /** The config option `cluster.name`. Absent until the node has known a leader. Always absent on a single node. */
  readonly clusterName?: string | undefined
  /**
   * Set when the node carries on although its log may have lost acknowledged entries, as in a power failure. Either an
   * operator has accepted that, or the node is the only voter, so it cannot get the entries back from a leader.
   *
   * The value is the term of the log's last entry at that moment. Until the log has an entry of a later term, the node
   * tells each peer that it may have lost entries. That explains to the peer why the node lacks entries which it once
   * had (see `MemberRecord`).
   */
  readonly lossTerm?: Term | undefined
  /**
   * The id of the run in which `lossTerm` was stored. Entries that the node acknowledged in that run are not part of
   * the loss.
   */
  readonly lossRun?: string | undefined
  /** What this node knew of the members' data when it was last stopped. */
  readonly history?: readonly MemberRecord[] | undefined
  /** The last failure, in this run or an earlier one. */
  readonly failure?: Failure | undefined
  /**
   * How long the node must grant no votes after a restart, in ms. During a "lease", a leader answers reads without
   * asking the other nodes, because they have promised to elect no other leader. Such a promise may outlast a restart
   * of this node, so this is the duration of the longest lease that the node may have confirmed.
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
  /** Set together with `quarantine` if the data is intact, but its log contradicts the leader's log. */
  readonly hasOtherHistory?: boolean
  /** Makes the node begin as a new incarnation at its next start, for example because it was removed while away. */
  readonly mustRejoin?: boolean
  /** Set together with `mustRejoin` if the cluster has ended, so that the new incarnation may found or join another. */
  readonly hasEnded?: boolean
  readonly endedClusterId?: string | undefined
  readonly endTerm?: Term
  readonly unaskedClusterId?: string
  readonly failure?: Failure
  readonly promisedMs?: number
}
