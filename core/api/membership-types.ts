/** `ctx.membership`, as types: how the plugin with `managesMembers` sees and changes the members of a cluster. */
import type { CallOptions } from './types.ts'

/** A member in `MembershipView`. Only the leader knows `silentMs` and the fields after it for other members than itself. */
export interface ManagedMember {
  /** As in `Member`: `name/incarnation`. */
  readonly id: string
  /** As in its config: `node.id`. */
  readonly name: string
  /** A voter that a change replaces is a voter until the change is complete. */
  readonly role: 'voter' | 'learner'
  /** It is this node. */
  readonly isSelf: boolean
  /** Since its last answer to this leader, at most since this node began to lead or the member joined, in ms. 0 for this node. */
  readonly silentMs: number
  /**
   * Since it last asked this leader whether it is still a member, in ms; undefined if it has not. It asks each second, even while its
   * disk stalls. A member that is removed within 3 s of that takes it for an operator's act, and stops instead of joining again.
   */
  readonly askedMs?: number | undefined
  // COMPAT(wire, e996b295): members of that build do not report it.
  /**
   * Since it could first take a vote after its last known start, in ms; 0 until it has answered this leader. For a member without
   * the plugin, or of an earlier version: since its first answer to this leader.
   */
  readonly readyMs: number
  /** It answers and keeps up with the log, and has told this leader whether it is leaving: `change` can promote it now. */
  readonly isCaughtUp: boolean
  /** It has announced that it leaves. A new leader does not know this of a member that has already stopped. */
  readonly isLeaving: boolean
  /** `node.zone` of its config. Undefined too for a member without the plugin, and until it has answered this leader. */
  readonly zone: string | undefined
  /** `learner` after `cluster.demote`. `voter` after `cluster.promote`, while it votes and not all members have restarted. */
  readonly operatorChoice: 'voter' | 'learner' | undefined
}

/** The membership as this node sees it now. */
export interface MembershipView {
  /** The index of the log at which the membership last changed: `expected` of the next change. */
  readonly index: number
  /** The membership is committed, and no change is in progress. */
  readonly isSettled: boolean
  /** This node leads, and can commit. */
  readonly isLeader: boolean
  /** `cluster.voters`, if the config sets it. */
  readonly wantedVoters: number | undefined
  /** Voters, then learners: those that a step has demoted, then the others in the order of joining; empty while the node belongs to no cluster. */
  readonly members: readonly ManagedMember[]
}

/** One change of the membership. Members are given by id, each at most once. */
export interface MembershipStep {
  /** `index` of the view that the step was computed from. */
  readonly expected: number
  /** Learners that get a vote. */
  readonly promote?: readonly string[] | undefined
  /** Voters that become learners. Not this node: transfer its leadership first. */
  readonly demote?: readonly string[] | undefined
  /** Voters or learners that are removed permanently. Not this node. */
  readonly remove?: readonly string[] | undefined
}

/** `timeoutMs` defaults to that of the config. */
export type MembershipCallOptions = Pick<CallOptions, 'timeoutMs' | 'signal'>

/** See `Context.membership`. Usable from `onReady` on; `onChange` also during `setup`. */
export interface MembershipControl {
  /** Synchronous, without a request to other nodes. */
  view(): MembershipView
  /**
   * On the leader: carries out the step as one joint change, and resolves when that is committed. It is not recorded as an
   * operator's choice. A step that moves votes begins only if a majority of the new voters answers a request within 1 s.
   *
   * @throws `CHANGE_REFUSED` - nothing was changed; `details.reason` is `changedMeanwhile`, `notCaughtUp`, `leaving`,
   *   `staysLearner`, `noQuorum`, `stillAnswers`, `notLeader` (during a transfer), `lastVoter` or `invalid`.
   *   `INVALID_ARGUMENT`, `NOT_LEADER`, `TIMEOUT`, `STOPPED`, `AbortError`.
   */
  change(step: MembershipStep, options?: MembershipCallOptions): Promise<void>
  /**
   * On the leader: hands leadership to the voter with this id.
   *
   * @throws `CHANGE_REFUSED` - `details.reason` is `timedOut`, `notLeader`, `replaced` or `notAVoter`. `TIMEOUT`, `STOPPED`.
   */
  transferLeadership(id: string, options?: MembershipCallOptions): Promise<void>
  /**
   * Calls `fn` soon after anything in the view has changed, except `silentMs`, `askedMs` and `readyMs`. Its errors are reported. Returns a function that
   * removes `fn`.
   */
  onChange(fn: () => void): () => void
}
