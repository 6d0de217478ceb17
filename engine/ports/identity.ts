/** What a node stores about itself and its cluster, besides the log. */
import type { EntryId, NodeId, Term } from '../../core/raft/types.ts'

/** A node by its name, its incarnation, and the address (`host:port`) at which its peers reach it. */
export interface NodeDescriptor {
  readonly name: string
  readonly incarnation: string
  /** Empty on a single node, which opens no port for peers. */
  readonly address: string
}

/** One attempt to found a cluster: its coordinator, and the exact members. Its id becomes that of the cluster. */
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
  /** The slices that the member has, each at this version or above. */
  readonly slices: readonly (readonly [name: string, version: number])[]
}

/** What is known of a member's data, which stays true for good. */
export interface MemberRecord {
  readonly id: NodeId
  /** The last committed entry that it is known to have had on its disk. */
  readonly entry: EntryId
  /** The run in which it had that entry. */
  readonly run: string
  /** The second run was started from the data of the first. The latest are last; at most 8. */
  readonly runs: readonly (readonly [before: string, after: string])[]
  /** The versions that `run` has confirmed. Absent if they are unknown, or the member has started again since. */
  readonly versions?: ConfirmedVersions | undefined
}

/** The identity of a node, on stable storage. */
export interface IdentityStore {
  readonly name: string
  /** Generated with the data directory, and never used again: votes count per incarnation. */
  readonly incarnation: string
  /** Empty until the node has founded or joined a cluster; then the id of `founding`. */
  readonly clusterId: string
  /** The attempt that the node has accepted, and later the one that founded its cluster. */
  readonly founding: Founding | null
  /** The cluster that removed the previous incarnation while it was away. This one joins no other, and founds none. */
  readonly formerClusterId?: string | undefined
  /** The ended cluster whose data an earlier incarnation has set aside; absent once this node has been ready in the next one. */
  readonly endedClusterId?: string | undefined
  /** The term in which this node, as the last voter, marked the end of its cluster. Relevant until the log has a later term. */
  readonly endTerm?: Term | undefined
  /**
   * The id of a cluster that started empty because it found no backup. A restarted node needs this before it has applied its
   * log.
   */
  readonly unaskedClusterId?: string | undefined
  /** `cluster.name`; absent until the node has known a leader, and on a single node. */
  readonly clusterName?: string | undefined
  /**
   * The term in which the log ended when acknowledged entries might have been missing, and an operator accepted the
   * loss. Relevant until the log has an entry of a later term.
   */
  readonly lossTerm?: Term | undefined
  /** The run that recorded `lossTerm`: what the node has acknowledged in that run is not part of the loss. */
  readonly lossRun?: string | undefined
  /** What this node knew of the members' data when it was last stopped. */
  readonly history?: readonly MemberRecord[] | undefined
  /** The last failure, in this run or an earlier one. */
  readonly failure?: Failure | undefined
  /** The longest lease that it may have promised, in ms: see `RaftConfig.promisedMs`. */
  readonly promisedMs?: number | undefined
  /**
   * Resolves when the change is durable. One call at a time. Rejects with `STORAGE_FAILED`, and then the node stops.
   *
   * With `mayDefer`, the call also resolves if the volume is full, and the node writes the change when there is space. Use it
   * only for a change that is safe to lose in a restart.
   */
  update(change: IdentityChange, options?: { readonly mayDefer?: boolean }): Promise<void>
}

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
