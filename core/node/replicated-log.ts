/**
 * The interface of the replicated log: propose, read barrier and status for the store, and the life cycle for the code
 * that opens a node. Neither needs anything else, so the log need not be that of Raft.
 */
import type { Writer } from '../codec/bytes.ts'
import type { CommandResult, RightsRevision, Machine } from '../machine/index.ts'
import type { Deadline } from '../ports.ts'
import type { Consistency, Member, MemberStatus, Status } from '../api/types.ts'
import type { DueKey } from './expiry.ts'
import type { AdminResult, AdminRequest } from './admin.ts'
import type { ReadPoint } from './read-waiters.ts'
import type { Readiness } from './readiness.ts'
import type { ReplayProgress } from './replay.ts'
import type { NodeFigures } from './figures.ts'
import type { ManagedMembership } from './managed-membership.ts'
import type { Observer } from './waiters.ts'

/** How long a caller waits, and what makes it stop waiting. */
export interface CallDeadline extends Deadline {
  /** If set, a retry is safe, even when the outcome is unknown. */
  readonly requestId?: string | undefined
  /** Its command is accepted at the memory quota. */
  readonly freesMemory?: boolean | undefined
}

/** A call, and the state that authorized it: the node that carries it out checks whether that still holds. */
export interface AuthorizedCall extends CallDeadline {
  readonly rights?: RightsRevision | undefined
}

export interface ReplicatedLog {
  /** This node's applied state: read-only, and only valid within one tick. */
  readonly machine: Machine
  /** Every call is refused from now on. */
  readonly isStopped: boolean
  /** Why it has stopped. */
  readonly stopCause?: Error | undefined
  /**
   * For a log that skips revisions after a failure of its storage: from this time on (ms since 1970 UTC), it skips at most
   * 1000 for each ms that passes.
   */
  readonly skipsSinceMs?: number | undefined
  /** Absent for a log that takes no calls before it has replayed its entries. */
  readonly replay?: ReplayProgress | undefined
  /** Absent when no plugin reads it. No user's key has changed after the revision `lastChange`. */
  readonly changeLog?: { readonly lastChange: number } | undefined
  nowMs(): number
  /**
   * Encodes one command at the end of the entry that is being collected, and resolves with its result,
   * mapped, once it is applied on this node. If `encode` throws, the call rejects, and nothing is proposed;
   * see also `PostponedProposal`.
   *
   * @param observer receives the outcome of the command once, also when it is refused.
   * @throws `STOPPED`, `OVERLOADED`, `STORAGE_FULL`, `MEMORY_FULL` - nothing was applied. Later: see `Store`.
   */
  propose<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map?: (result: CommandResult) => R,
    observer?: Observer,
  ): Promise<R>
  /** Whether this machine may be read right now, within this tick, at this level; if not, ask `readPoint`. */
  canReadNow(consistency: Consistency): boolean
  /**
   * Cluster time in ms, as far as this node knows: keys that are due by then must not be visible to a read
   * now.
   */
  clusterTimeNow(): number
  /** Waits until this machine may be read, at this level and revision. */
  readPoint(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint>
  /**
   * The log confirms reads, but accepts no entries. Reads then hide due keys without expiring them: the cluster time of
   * their read point is the log's own, so no later entry has an earlier one.
   */
  readonly isReadOnly?: boolean | undefined
  /** Expires, with their own changes, keys that are due at the cluster time of a read; or finds that the log is read-only. */
  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void>
  /** Waits for the work of a caller's function or a plugin, but no longer than the caller does. */
  within<R>(work: PromiseLike<R>, deadline: CallDeadline): Promise<R>
  /** Yields to timers, sockets and the disk. For callers that read a great many keys. */
  pause(): Promise<void>
  status(): LogStatus
  /**
   * Carries out an operation on the cluster, on its leader.
   *
   * @throws `RIGHTS_CHANGED` - the leader's state is not the one that authorized it.
   */
  operate(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult>
  /** The current members; `status().members` may be some seconds older. */
  members(deadline: CallDeadline): Promise<Member[]>
  /** The status of all members; one that does not answer soon is reported as such. */
  memberStates(deadline: CallDeadline): Promise<MemberStatus[]>
  /**
   * Resolves when every member has confirmed that it has this slice, at this version or above: only then may
   * it become part of the state, since a member without it could not continue. A slice with settings becomes
   * part of the state by this call. A member that is down counts with what it has confirmed in its last known run.
   *
   * @throws `SLICE_MISSING`, `NOT_READY` - a member lacks it, has other settings, or could not be asked.
   */
  confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void>
  /**
   * Resolves when every member has confirmed that it supports these rules for applying the log, or the cluster has them already.
   * Changes nothing.
   *
   * @throws `UNSUPPORTED`, `NOT_READY` - a member lacks them, or could not be asked.
   */
  confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void>
  /**
   * Like `confirmApplyVersion`, and puts the rules into effect: from then on no node that lacks them can take part.
   */
  raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void>
  /**
   * Waits until the members can start without the slices that have been retired. Resolves before the deadline, with the
   * names of those that have not confirmed it.
   */
  confirmRetirement(deadline: CallDeadline): Promise<string[]>
  /** Takes a snapshot of the machine, and drops the log behind it. */
  snapshot(): Promise<{ readonly index: number; readonly revision: number }>
}

/** A `ReplicatedLog` with its life cycle and its health, for the code that opens and closes a node. */
export interface ManagedLog extends ReplicatedLog {
  start(): void
  readonly readiness: Readiness
  /**
   * Puts the settings that this node's config has for slices into effect, unless they are, and activates these slices.
   *
   * @throws like `confirmSlice`. `PLUGIN_FAILED` - the `configure` of a slice has failed.
   */
  configureSlices(deadline: CallDeadline): Promise<void>
  /**
   * Whether a plugin that every member must run is active, by a current state; activates it if it can. False: a member has
   * answered that it lacks the plugin, or the plugin was retired.
   *
   * @throws `NOT_READY` - neither is known, because a member does not answer. The errors of `readPoint`.
   */
  confirmEveryMember(plugin: string, deadline: CallDeadline): Promise<boolean>
  /** Present if a plugin manages the members of this node's cluster. */
  readonly managed?: ManagedMembership | undefined
  /** Before a clean stop: hands leadership to another node, if one can take over in time. Never rejects. */
  yieldLeadership(timeoutMs: number): Promise<void>
  /** Accepts no new commands. Resolves when no call and no membership change waits for this node any more, or after the timeout. */
  drain(timeoutMs: number): Promise<void>
  /** After `drain`: takes a snapshot if that shortens the next start. Never rejects. */
  snapshotBeforeClose(timeoutMs: number): Promise<void>
  /** Rejects all waiting calls. The ports stay open: the code that opened them closes them. */
  stop(error?: Error): Promise<void>
  /** How long ago this node's state was known to be up to date with a leader that has a quorum, in ms. */
  contactMs(): number
  /** The part of `contactMs` in which this process could listen: without the stalls of its event loop. */
  silenceMs(): number
  /** For metrics. */
  figures(): LogFigures
  /** The volume of the log is full: new commands are refused while it is. */
  readonly isFull: boolean
  /**
   * A power failure may have lost acknowledged writes, and no leader has sent them again yet: this node does
   * not vote until then.
   */
  readonly isTailInDoubt: boolean
  /** Settings of the system that holds the log which can lose acknowledged writes, for `status().unsafe`. */
  readonly unsafe?: readonly string[]
}

export type LogFigures = Omit<NodeFigures, 'calls' | 'transactions'>

export interface LogStatus extends Pick<
  Status,
  | 'role'
  | 'term'
  | 'leader'
  | 'readiness'
  | 'ready'
  | 'commitIndex'
  | 'appliedIndex'
  | 'lastIndex'
  | 'snapshotIndex'
  | 'stalls'
  | 'sliceFailures'
  | 'memory'
  | 'waitsFor'
> {
  readonly members: readonly Member[]
}

/**
 * Thrown by the `encode` of a proposal when its command has to wait for something before it can be proposed, such as its
 * values being compressed: nothing is proposed, and `instead` gives what answers the caller.
 */
export class PostponedProposal {
  readonly instead: () => Promise<unknown>

  constructor(instead: () => Promise<unknown>) {
    this.instead = instead
  }
}
