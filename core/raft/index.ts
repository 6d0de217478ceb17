/**
 * The interface of the Raft core: everything that a driver needs, and none of the fields of its state. Start
 * reading at README.md.
 */
import { proposeMembership as proposeMembershipIn } from './membership-change.ts'
import type { MembershipProposal } from './membership-change.ts'
import { clusterTimeNow as clusterTimeIn } from './clock.ts'
import { commitRecord as commitRecordOf } from './committed-conflict.ts'
import { type Storing, contactAtMs, storing as storingIn } from './contact.ts'
import type { Input } from './input.ts'
import { checkInvariants as checkInvariantsOf } from './invariants.ts'
import type { CheckedState } from './invariants.ts'
import { effectiveMembership, lastStamp } from './log.ts'
import { isJoint, isSoleVoter, isVoter } from './membership.ts'
import type { MembershipChange } from './membership.ts'
import type { CurrentMembership } from './next-membership.ts'
import { membershipDue as membershipDueIn, promotable as promotableIn } from './promotion.ts'
import { quietUntilMs as quietUntilMsOf } from './quiet.ts'
import { recoverRaft as recover } from './raft.ts'
import type { RaftState, Room } from './raft.ts'
import { leaseRead as leaseReadIn } from './read.ts'
import { hasReady as hasReadyIn, takeReady as takeReadyOf } from './ready.ts'
import type { Ready } from './ready.ts'
import { quorumRoomBytes as quorumRoomBytesOf } from './replication.ts'
import { snapshotMeta as snapshotMetaOf } from './snapshot.ts'
import { status as statusOf, committedOn as committedOnIn, durableEnd as durableEndIn } from './status.ts'
import type { Status } from './status.ts'
import {
  advanceTime,
  propose as proposeTo,
  step as stepIn,
  uncommittedBytes as uncommittedIn,
} from './step.ts'
import {
  successorWithFasterDisk as successorWithFasterDiskOf,
  successorWithRoom as successorWithRoomOf,
} from './transfer.ts'
import { nextDeadline as nextDeadlineOf } from './timer.ts'
import type {
  CommitRecord,
  EntryId,
  Index,
  NodeId,
  RaftConfig,
  Recovered,
  SnapshotMeta,
  Term,
  Time,
} from './types.ts'

declare const opaque: unique symbol
/** The whole state of one node's consensus. The same state and the same inputs give the same outputs. */
export interface Raft {
  readonly [opaque]: never
}

export type * from './types.ts'
export type * from './message.ts'
export type { Input } from './input.ts'
export type {
  EntryRead,
  Leadership,
  Persist,
  ReadAnswer,
  Ready,
  RefusedRead,
  SnapshotRead,
  SnapshotWrite,
} from './ready.ts'
export { CommittedConflict } from './committed-conflict.ts'
export { addRemoved } from './membership.ts'
export type { MembershipChange } from './membership.ts'
export {
  addLearner,
  changeDue,
  demote,
  exchange,
  promote,
  readdress,
  remove,
  replace,
} from './next-membership.ts'
export type { CurrentMembership, Exchange } from './next-membership.ts'
export { quorumValue } from './quorum.ts'
export type { Room } from './raft.ts'
export type { Removal } from './removal.ts'
export type { TransferEnd } from './transfer.ts'
export type { MembershipProposal } from './membership-change.ts'
export type { Status } from './status.ts'
export type { CheckedState } from './invariants.ts'

const inside = (raft: Raft) => raft as unknown as RaftState

/**
 * Creates a core from the data on disk, in steps of a few milliseconds, so that other work can run in
 * between. Throws when entries are missing between the snapshot and the log (H49).
 *
 * @param time no later than now: the lease that this node may have promised before the restart is counted
 * from it.
 */
export function* recoverRaft(config: RaftConfig, recovered: Recovered, time: Time): Generator<void, Raft> {
  return (yield* recover(config, recovered, time)) as unknown as Raft
}

/** `recoverRaft` in a single step. */
export function createRaft(config: RaftConfig, recovered: Recovered, time: Time): Raft {
  const steps = recoverRaft(config, recovered, time)
  for (;;) {
    const taken = steps.next()
    if (taken.done === true) return taken.value
  }
}

/**
 * Processes one input; all inputs are valid in every state. Monotonic time must not decrease between calls.
 */
export function step(raft: Raft, time: Time, input: Input): void {
  stepIn(inside(raft), time, input)
}

/**
 * Appends an entry of commands for each of `datas`, and returns their ids. Undefined when nothing was
 * appended: this node does not lead, is handing over, has a failed disk, leads in another term than
 * `fenceTerm`, or has `maxUncommittedBytes` waiting to be committed. The entry committed at the index of an
 * id settles it: with the same term the proposal succeeded, otherwise it is lost.
 */
export function propose(
  raft: Raft,
  time: Time,
  datas: readonly Uint8Array[],
  fenceTerm?: Term,
): readonly EntryId[] | undefined {
  return proposeTo(inside(raft), time, datas, fenceTerm)
}

/** Appends the first step of a membership change; the second follows automatically. */
export function proposeMembership(raft: Raft, time: Time, change: MembershipChange): MembershipProposal {
  if (!inside(raft).storageFailed) advanceTime(inside(raft), time)
  return proposeMembershipIn(inside(raft), change)
}

/** Bytes of uncommitted entries in the log, by which a driver limits its proposals. */
export function uncommittedBytes(raft: Raft): number {
  return uncommittedIn(inside(raft))
}

/**
 * The current membership, and the index that it came from. Returns the same object until the membership
 * changes.
 */
export function membershipNow(raft: Raft): CurrentMembership {
  return effectiveMembership(inside(raft).log)
}

/** Whether the current membership is committed, and not joint. */
export function isMembershipSettled(raft: Raft): boolean {
  const { index, membership } = membershipNow(raft)
  return index <= inside(raft).commitIndex && !isJoint(membership)
}

/** Election timeouts for which a closing node waits for a membership change: enough for one election. */
const CHANGE_TIMEOUTS = 3

/**
 * Whether a closing node that has waited `waitedMs` should stay for a membership change in progress: it votes in a joint
 * membership, or it leads and the other voters may still lack the entry that ends one.
 */
export function staysForChange(raft: Raft, waitedMs: number): boolean {
  const { config, role, commitIndex } = inside(raft)
  if (waitedMs >= CHANGE_TIMEOUTS * config.electionTimeoutMs) return false
  const { index, membership } = membershipNow(raft)
  if (isJoint(membership)) return isVoter(membership, config.id)
  return role.kind === 'leader' && index > commitIndex && !isSoleVoter(membership, config.id)
}

/**
 * Learners that are less than an election timeout behind the leader: `proposeMembership` accepts them as
 * voters. Empty on a node that does not lead.
 */
export function promotable(raft: Raft): readonly NodeId[] {
  return promotableIn(inside(raft))
}

/**
 * The next change that is needed to have `voters` voters (`cluster.voters`), or undefined. A new incarnation
 * that has caught up replaces a lost one of the same name that does not respond. Otherwise, learners that
 * have caught up become voters, two at once where one would make the number of voters even. The leader calls
 * this after each turn or with each heartbeat, and passes the result to `proposeMembership`.
 */
export function membershipDue(raft: Raft, voters: number): MembershipChange | undefined {
  return membershipDueIn(inside(raft), voters)
}

/** While set, the node follows a leader, but neither campaigns nor votes, unless a leader hands over. With `staysFollower` alone, it votes. */
export function setAbstaining(raft: Raft, abstains: boolean, staysFollower = false): void {
  inside(raft).abstains = abstains
  inside(raft).staysFollower = staysFollower
}

/** Sets the free space on the disk: to be called before each turn. Without it, space is unlimited. */
export function setRoom(raft: Raft, room: Room): void {
  inside(raft).room = room
}

/**
 * Bytes of new commands that fit on the disks of a quorum, behind everything in this leader's log: the limit
 * for further proposals. Followers report their space at least once per heartbeat. This node's own disk is
 * not included: its log store knows better. Infinity on a node that does not lead.
 */
export function quorumRoomBytes(raft: Raft): number {
  return quorumRoomBytesOf(inside(raft))
}

/**
 * The successor for a leader whose disk is full: a voter that keeps up and has room for `bytes` of new
 * commands. Undefined when there is none, or while a transfer is pending.
 */
export function successorWithRoom(raft: Raft, bytes: number): NodeId | undefined {
  return successorWithRoomOf(inside(raft), bytes)
}

/**
 * The successor for a leader whose disk has long been much slower than those of a quorum (slow-disk.ts): a
 * voter that has stored what this disk has not, and has room for `bytes` of new commands. Undefined when
 * there is none, or while a transfer is pending.
 */
export function successorWithFasterDisk(raft: Raft, bytes: number): NodeId | undefined {
  return successorWithFasterDiskOf(inside(raft), bytes)
}

/** Whether `takeReady` has anything to return. */
export function hasReady(raft: Raft): boolean {
  return hasReadyIn(inside(raft))
}

/** Ends a turn. Returns everything that the driver has to do, each item once. */
export function takeReady(raft: Raft): Ready {
  return takeReadyOf(inside(raft))
}

/** Monotonic milliseconds of the earliest timer; Infinity when there is none. */
export function nextDeadline(raft: Raft): number {
  return nextDeadlineOf(inside(raft))
}

export { UNUSED_MS } from './quiet.ts'

/** Until when a tick may be later than `nextDeadline`; -Infinity unless this node is a quiet leader. See quiet.ts. */
export function quietUntilMs(raft: Raft): number {
  return quietUntilMsOf(inside(raft))
}

/** See `RaftConfig.quietMs`. */
export function quietMs(raft: Raft): number | undefined {
  return inside(raft).config.quietMs
}

/** Keeps a leader from being quiet, so that its lease is renewed in time. New entries do so by themselves. */
export function noteUse(raft: Raft): void {
  const { role } = inside(raft)
  if (role.kind === 'leader') role.quiet.isUsed = true
}

/**
 * The index at which a read is linearizable at `time`, given bounded clock drift; undefined without a lease:
 * use a `read` input. To be called again just before the answer is sent.
 */
export function leaseRead(raft: Raft, time: Time): Index | undefined {
  return leaseReadIn(inside(raft), time)
}

/** Milliseconds since the applied state was last known to be up to date with a leader: see contact.ts. */
export function contactMs(raft: Raft, { monotonicMs }: Time): number {
  return Math.max(0, monotonicMs - contactAtMs(inside(raft)))
}

/** How far this node's disk is behind: see contact.ts. */
export function storing(raft: Raft): Storing {
  return storingIn(inside(raft))
}

/** Cluster time in milliseconds, if this node leads; else its estimate. */
export function clusterTimeNow(raft: Raft, time: Time): number {
  return clusterTimeIn(inside(raft), time)
}

/**
 * Metadata for a snapshot of the machine at `index`, from the index of the newest snapshot up to the applied
 * index.
 */
export function snapshotMeta(raft: Raft, index: Index): SnapshotMeta {
  return snapshotMetaOf(inside(raft), index)
}

/** The core refers to the data of no entry up to this index any more, and no later `Ready` contains it. */
export function releasedIndex(raft: Raft): Index {
  return inside(raft).log.releasedIndex
}

/** The times of the last entry of the log. */
export function lastTimes(raft: Raft): { readonly clusterTime: number; readonly wallTime: number } {
  const { clusterTime, wallTime } = lastStamp(inside(raft).log)
  return { clusterTime, wallTime }
}

/** The last entry of the log that is durable here. */
export function durableEnd(raft: Raft): EntryId {
  return durableEndIn(inside(raft))
}

/**
 * The last committed entry that each node, this one included, is known to have on disk, by its
 * acknowledgements in this leader's term: it may never lack that entry again. Empty on a node that does not
 * lead.
 */
export function committedOn(raft: Raft): ReadonlyMap<NodeId, EntryId> {
  return committedOnIn(inside(raft))
}

/**
 * What the driver stores from time to time, and passes to the next run as `Recovered.committed`. Nothing waits for it.
 * Undefined while a new term is being written.
 */
export function commitRecord(raft: Raft): CommitRecord | undefined {
  return commitRecordOf(inside(raft))
}

export function status(raft: Raft): Status {
  return statusOf(inside(raft))
}

/** Throws when the state violates an invariant of Raft, or cannot have followed from `previous`. */
export function checkInvariants(raft: Raft, previous?: CheckedState): CheckedState {
  return checkInvariantsOf(inside(raft), previous)
}
