/**
 * The interface of the Raft core. The core does no I/O and reads no clock, so the same inputs always give the same
 * outputs, and a simulator can test it. The code that does the I/O for it is the "driver" (engine/raft-driver/). This file
 * exports what a driver needs, and hides the fields of the state behind the opaque type `Raft`.
 *
 * The driver works in "turns". In each turn it passes events to `step`, and new commands to `propose`. It then calls
 * `takeReady`, which returns a `Ready`: the messages to send, the data to write to disk, and the committed entries to
 * apply to the state machine (the "machine"). README.md has the full contract, and is the place to start reading.
 *
 * Some terms that the comments below use:
 *
 * - A "learner" is a member that receives the log but has no vote.
 * - A membership is "joint" while the voters change. Decisions then need a majority of both the old and the new voters.
 * - A "lease" is a short time in which no other leader can be elected, so the leader can answer reads on its own.
 * - A leader is "quiet" while it gets no requests and all peers have its whole log. It may then send fewer heartbeats.
 * - "Cluster time" is a clock that each leader continues from its predecessor. Keys expire by it.
 *
 * Marks such as H49 name hazards in docs/internals/hazards.md.
 */
import { proposeMembership as proposeMembershipIn, type MembershipProposal } from './membership-change.ts'
import { clusterTimeNow as clusterTimeIn } from './clock.ts'
import { commitRecord as commitRecordOf } from './committed-conflict.ts'
import { type LogProgress, contactAtMs, logProgress as logProgressIn } from './contact.ts'
import type { Input } from './input.ts'
import { bytesBetween, committedMembership, effectiveMembership, lastStamp } from './log.ts'
import { isJoint, isSoleVoter, isVoter, type MembershipChange } from './membership.ts'
import type { CurrentMembership } from './next-membership.ts'
import { membershipDue as membershipDueIn, promotable as promotableIn } from './promotion.ts'
import { quietUntilMs as quietUntilMsOf } from './quiet.ts'
import { recoverRaft as recover, type RaftState, type Room } from './raft.ts'
import { leaseRead as leaseReadIn } from './read.ts'
import { hasReady as hasReadyIn, takeReady as takeReadyOf, type Ready } from './ready.ts'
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
export type { LogProgress } from './contact.ts'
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
export type { Removal } from './removal.ts'
export type { TransferEnd } from './transfer.ts'
export type { PeerStatus, Status } from './status.ts'

const inside = (raft: Raft) => raft as unknown as RaftState

/**
 * Creates a core from the data on disk. The generator yields every few milliseconds, so that other work can run in
 * between. Throws if entries are missing between the snapshot and the log (H49).
 *
 * @param time the current time, or an earlier moment of this start. Before the restart, the node may have confirmed a
 *   leader's lease, so it grants no vote for at least the length of a lease from `time` on. That does not apply to a
 *   node that is new or has always been the only member, or to a leader's handover.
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
 * Appends one entry for each of `datas`, and returns their ids (index and term). A proposal has succeeded if the entry
 * that is later committed at its index has the same term. Otherwise the proposal is lost.
 *
 * Returns undefined, and appends nothing, if this node does not lead, is handing over its leadership, has a failed
 * disk, leads in another term than `fenceTerm`, or has uncommitted entries that would exceed `maxUncommittedBytes`
 * together with the new ones.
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

/** Bytes of the committed entries above `index` in the log, by which a driver limits what waits to be applied. */
export function committedBytesAfter(raft: Raft, index: Index): number {
  const { log, commitIndex } = inside(raft)
  return bytesBetween(log, index, commitIndex)
}

/**
 * The current membership, and the index that it came from. Returns the same object until the membership
 * changes.
 */
export function membershipNow(raft: Raft): CurrentMembership {
  return effectiveMembership(inside(raft).log)
}

/** Whether the entries that this node knows as committed make it a member. */
export function isCommittedMember(raft: Raft): boolean {
  const { config, log, commitIndex } = inside(raft)
  return Object.hasOwn(committedMembership(log, commitIndex).membership.members, config.id)
}

/** Whether the current membership is committed, and not joint. */
export function isMembershipSettled(raft: Raft): boolean {
  const { index, membership } = membershipNow(raft)
  return index <= inside(raft).commitIndex && !isJoint(membership)
}

/**
 * A closing node waits at most this many election timeouts for a membership change. That is enough for one election.
 */
const CHANGE_TIMEOUTS = 3

/**
 * Whether a closing node, which has waited `waitedMs` so far, should stay because a membership change needs it. That is
 * so if the node votes in a joint membership. It is also so if the node leads and the entry that ends a change is not
 * committed yet, because other voters may still lack that entry. Once `CHANGE_TIMEOUTS` election
 * timeouts have passed, the answer is always false.
 */
export function staysForChange(raft: Raft, waitedMs: number): boolean {
  const { config, role, commitIndex } = inside(raft)
  if (waitedMs >= CHANGE_TIMEOUTS * config.electionTimeoutMs) return false
  const { index, membership } = membershipNow(raft)
  if (isJoint(membership)) return isVoter(membership, config.id)
  return role.kind === 'leader' && index > commitIndex && !isSoleVoter(membership, config.id)
}

/**
 * Returns the learners that keep up well enough to become voters: they respond, and are less than an election timeout
 * behind the committed log. Empty on a node that does not lead.
 */
export function promotable(raft: Raft): readonly NodeId[] {
  return promotableIn(inside(raft))
}

/**
 * Returns the next membership change that is needed to have `voters` voters (the option `cluster.voters`), or undefined
 * if none is due. The leader's driver passes the result to `proposeMembership`.
 *
 * A node that has lost its data returns under the same name with a new id, as a new "incarnation". Once that node has
 * caught up, it replaces its old incarnation, if the old one does not respond. Otherwise, learners that have caught up
 * may become voters (next-membership.ts has the rules). An even number of voters below `voters` is skipped, so one
 * voter becomes three in a single change.
 */
export function membershipDue(raft: Raft, voters: number): MembershipChange | undefined {
  return membershipDueIn(inside(raft), voters)
}

/**
 * Keeps the node out of elections. With `abstains`, it still follows a leader, but neither campaigns nor votes. With
 * only `staysFollower`, it votes but does not campaign. Neither applies when a leader hands over.
 */
export function setAbstaining(raft: Raft, abstains: boolean, staysFollower = false): void {
  inside(raft).abstains = abstains
  inside(raft).staysFollower = staysFollower
}

/**
 * Tells the core how much space is free on the disk. Call it before each turn. If it is never called, space is
 * unlimited.
 */
export function setRoom(raft: Raft, room: Room): void {
  inside(raft).room = room
}

/**
 * Makes a follower acknowledge no entry beyond `index`, even if it has stored more. The leader then stops sending once
 * `inflightBytes` are unacknowledged. Infinity lifts the limit, which the leader learns with the next heartbeat.
 */
export function limitAcknowledgements(raft: Raft, index: Index): void {
  inside(raft).acknowledgeThrough = index
}

/**
 * Tells a leader to which peers entries are still on their way, so that it does not take these entries for lost when a
 * heartbeat overtakes them. Call it before each turn. It is not needed if messages cannot overtake each other.
 */
export function setInTransit(raft: Raft, network: { hasEntriesInTransit?(to: NodeId): boolean }): void {
  const { role } = inside(raft)
  if (role.kind !== 'leader') return
  for (const peer of role.peers.values())
    peer.hasEntriesInTransit = network.hasEntriesInTransit?.(peer.id) === true
}

/**
 * Returns how many bytes of new commands would fit on the disks of a quorum, once those disks hold this leader's whole
 * log. The driver limits its proposals by that. Followers report their space at least once per heartbeat. This node's
 * own disk counts as unlimited, because its log store knows better. Infinity on a node that does not lead.
 */
export function quorumRoomBytes(raft: Raft): number {
  return quorumRoomBytesOf(inside(raft))
}

/**
 * Chooses a successor for a leader whose disk is full: a voter that keeps up and has room for `bytes` of new commands.
 * Returns undefined if there is none, or while a handover is pending.
 */
export function successorWithRoom(raft: Raft, bytes: number): NodeId | undefined {
  return successorWithRoomOf(inside(raft), bytes)
}

/**
 * Chooses a successor for a leader whose disk has long been much slower than the disks of a quorum (slow-disk.ts). That
 * is a voter which has stored entries that the leader's disk has not stored yet, and which has room for `bytes` of new
 * commands. Returns undefined if there is none, or while a handover is pending.
 */
export function successorWithFasterDisk(raft: Raft, bytes: number): NodeId | undefined {
  return successorWithFasterDiskOf(inside(raft), bytes)
}

/** Whether `takeReady` may have anything to return. */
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

/**
 * On a quiet leader: the time until which the driver may put off the next `tick` input, even past `nextDeadline`.
 * -Infinity on any other node, and during a handover.
 */
export function quietUntilMs(raft: Raft): number {
  return quietUntilMsOf(inside(raft))
}

/** The longest time between two heartbeats of a quiet leader. Undefined if leaders never become quiet. */
export function quietMs(raft: Raft): number | undefined {
  return inside(raft).config.quietMs
}

/**
 * Notes that the leader is in use, so that it does not become quiet and its lease is renewed in time. Call it for
 * reads. New entries have this effect by themselves.
 */
export function noteUse(raft: Raft): void {
  const { role } = inside(raft)
  if (role.kind === 'leader') role.quiet.isUsed = true
}

/**
 * If this node holds a lease at `time`, returns the index that the machine must have applied for a linearizable read.
 * This relies on bounded clock drift. Call it again just before the answer is sent. Without a lease it returns
 * undefined, and the driver has to pass a `read` input to `step` instead. A leader that is the only voter needs no
 * lease.
 */
export function leaseRead(raft: Raft, time: Time): Index | undefined {
  return leaseReadIn(inside(raft), time)
}

/** Milliseconds since the applied state was last known to be up to date with a leader: see contact.ts. */
export function contactMs(raft: Raft, { monotonicMs }: Time): number {
  return Math.max(0, monotonicMs - contactAtMs(inside(raft)))
}

/** How far this node's log is behind that of the cluster. */
export function logProgress(raft: Raft): LogProgress {
  return logProgressIn(inside(raft))
}

/** Returns the cluster time in milliseconds. On a node that does not lead, this is an estimate. */
export function clusterTimeNow(raft: Raft, time: Time): number {
  return clusterTimeIn(inside(raft), time)
}

/**
 * Returns the metadata for a snapshot of the machine at `index`. The index must lie between that of the newest snapshot
 * and the applied index.
 */
export function snapshotMeta(raft: Raft, index: Index): SnapshotMeta {
  return snapshotMetaOf(inside(raft), index)
}

/**
 * Returns the index up to which the core has let go of the data of entries. No later `Ready` refers to the memory that
 * held this data, so the driver may reuse it.
 */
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
 * Returns the last committed entry that each node, including this one, is known to have on disk. This is based on the
 * acknowledgements in this leader's term. A node must never lack that entry later. A node is left out if there is no
 * such entry, or if this log no longer knows its term. Empty on a node that does not lead.
 */
export function committedOn(raft: Raft): ReadonlyMap<NodeId, EntryId> {
  return committedOnIn(inside(raft))
}

/**
 * Returns a record of what this node knows to be committed, by which it can recognize a leader with another history
 * after a restart. The driver stores the record from time to time, and passes it in as `Recovered.committed` at the
 * next start. Nothing waits for that write. Undefined while a new term is being written.
 */
export function commitRecord(raft: Raft): CommitRecord | undefined {
  return commitRecordOf(inside(raft))
}

export function status(raft: Raft): Status {
  return statusOf(inside(raft))
}
