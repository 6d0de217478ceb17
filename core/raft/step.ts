/**
 * Processes one input. The rules for terms come before everything else (3.3): a node that sees a higher term
 * adopts it and follows; the sender of a lower one gets the current term, or is ignored.
 */
import { assert, assertNever } from '../base/assert.ts'
import { checkHistory } from './committed-conflict.ts'
import {
  campaignIfAlone,
  ignoresVoteRequest,
  onPeerLost,
  onPreVote,
  onPreVoteResult,
  onRequestVote,
  onRequestVoteResult,
} from './election.ts'
import { onAppendEntries } from './follower.ts'
import type { Input } from './input.ts'
import { bytesBetween, lastIndex } from './log.ts'
import { ROOM_MAX_BYTES, type Message, type Removed } from './message.ts'
import { send } from './outbox.ts'
import { onPersisted, onPersistRefused, onStorageFailed } from './persist.ts'
import { createPeer, noteRound, type Peer } from './progress.ts'
import type { RaftState } from './raft.ts'
import { onRemoved, rejectRemoved } from './removal.ts'
import { wallClockJumpMs, read, voidLease } from './read.ts'
import { onEntriesRead } from './read-back.ts'
import { appendOwn, onAppendEntriesResult } from './replication.ts'
import { becomeFollower, type Leader } from './role.ts'
import {
  compactLog,
  onChunkRead,
  onChunkWritten,
  onInstallSnapshot,
  onInstallSnapshotResult,
  onReadFailed,
  onSnapshotReceived,
  onSnapshotRejected,
  onSnapshotTaken,
  rewindStalled,
} from './snapshot.ts'
import { onTick } from './tick.ts'
import { onTimeoutNow, onTransfer } from './transfer.ts'
import type { EntryId, NodeId, Term, Time } from './types.ts'

const MAX_UNCOMMITTED_BYTES = 64 * 1024 * 1024

export function step(raft: RaftState, time: Time, input: Input): void {
  if (raft.storageFailed) return stepAfterFailure(raft, input)
  advanceTime(raft, time)
  handle(raft, input)
  if (!raft.storageFailed) campaignIfAlone(raft)
}

/** Reads and transfers are refused explicitly, even though this node sends nothing else any more. */
function stepAfterFailure(raft: RaftState, input: Input): void {
  if (input.type === 'read') read(raft, input.id)
  else if (input.type === 'transfer') onTransfer(raft, input.to)
  else return
  raft.touched = true
}

/** Called for every input and proposal: `time` is the current time from here on. */
export function advanceTime(raft: RaftState, time: Time): void {
  assert(time.monotonicMs >= raft.time.monotonicMs, 'the monotonic clock went back')
  const { role, config } = raft
  // Checked at every input: if the wall clock is set back later by the duration of a suspend, the suspend can
  // no longer be detected.
  if (role.kind === 'leader' && Math.abs(wallClockJumpMs(raft.time, time)) > config.driftMs)
    voidLease(raft, role)
  const wasPaused = time.monotonicMs - raft.time.monotonicMs > config.electionTimeoutMs
  if (wasPaused && time.monotonicMs > raft.electionDeadlineMs) raft.resumedAtMs = time.monotonicMs
  raft.time = time
  raft.touched = true
}

function handle(raft: RaftState, input: Input): void {
  switch (input.type) {
    case 'tick':
      return onTick(raft)
    case 'message':
      return onMessage(raft, input.from, input.message)
    case 'persisted':
      return onPersisted(raft, input.sequence)
    case 'persistRefused':
      return onPersistRefused(raft, input.sequence)
    case 'storageFailed':
      return onStorageFailed(raft)
    case 'read':
      return read(raft, input.id)
    case 'snapshotTaken':
      return onSnapshotTaken(raft, input.meta, input.dropThrough, input.keepAfter)
    case 'spaceNeeded':
      return compactLog(raft, 0, raft.log.snapshot.index)
    case 'entriesRead':
      return onEntriesRead(raft, input.to, input.from, input.entries)
    case 'snapshotChunkRead':
      return onChunkRead(raft, input)
    case 'snapshotReadFailed':
      return onReadFailed(raft, input.to, input.index)
    case 'snapshotChunkWritten':
      return onChunkWritten(raft, input.index, input.offset)
    case 'snapshotReceived':
      return onSnapshotReceived(raft, input.index)
    case 'snapshotRejected':
      return onSnapshotRejected(raft, input.index)
    case 'peerLost':
      return onPeerLost(raft, input.peer)
    case 'peerRegressed':
      return onPeerRegressed(raft, input.peer)
    case 'transfer':
      return onTransfer(raft, input.to)
    default:
      return assertNever(input)
  }
}

function onMessage(raft: RaftState, from: NodeId, message: Message): void {
  if (message.type === 'removed') return onRemoved(raft, from, message)
  if (rejectRemoved(raft, from, message)) return
  if (message.type === 'preVote') return onPreVote(raft, from, message)
  if (message.type === 'requestVote' && ignoresVoteRequest(raft, message)) return
  const leads = message.type === 'appendEntries' || message.type === 'installSnapshot'
  const isCompatible = !leads || checkHistory(raft, from, message)
  if (message.term < raft.term) return answerStale(raft, from, message)
  if (!isCompatible) return
  if (message.term > raft.term) becomeFollower(raft, message.term, leads ? from : null)
  switch (message.type) {
    case 'preVoteResult':
      return onPreVoteResult(raft, from, message)
    case 'requestVote':
      return onRequestVote(raft, from, message)
    case 'requestVoteResult':
      return onRequestVoteResult(raft, from, message)
    case 'appendEntries':
      return onAppendEntries(raft, from, message)
    case 'installSnapshot':
      return onInstallSnapshot(raft, from, message)
    case 'appendEntriesResult':
    case 'installSnapshotResult':
      return onResult(raft, from, message)
    case 'timeoutNow':
      return onTimeoutNow(raft, from)
    default:
      return assertNever(message)
  }
}

/** 3.3: "If a server receives a request with a stale term number, it rejects the request." Results are dropped. */
function answerStale(raft: RaftState, from: NodeId, message: Exclude<Message, Removed>): void {
  const { term } = raft
  switch (message.type) {
    case 'requestVote':
      return send(raft, from, {
        type: 'requestVoteResult',
        term,
        granted: false,
        clusterTime: null,
        clockTerm: 0,
        isUncertain: false,
      })
    case 'appendEntries':
    case 'installSnapshot':
      // Sends the newer term back, and nothing else.
      return send(raft, from, {
        type: 'appendEntriesResult',
        term,
        round: 0,
        matchIndex: 0,
        receivedIndex: 0,
        refusal: null,
        promiseMs: 0,
        roomBytes: ROOM_MAX_BYTES,
      })
    case 'preVoteResult':
      // The pre-vote was for the next term, so the answer of a voter in a lower term still counts.
      return onPreVoteResult(raft, from, message)
    case 'preVote':
    case 'requestVoteResult':
    case 'appendEntriesResult':
    case 'installSnapshotResult':
    case 'timeoutNow':
      return undefined
    default:
      return assertNever(message)
  }
}

type Result = Extract<Message, { type: 'appendEntriesResult' | 'installSnapshotResult' }>

/**
 * Only on a leader, and only from peers that it replicates to; acknowledgements of other nodes do not count
 * (H05).
 */
function onResult(raft: RaftState, from: NodeId, message: Result): void {
  if (raft.role.kind !== 'leader') return
  const leader: Leader = raft.role
  const peer: Peer | undefined = leader.peers.get(from)
  if (peer === undefined) return
  peer.heardAtMs = raft.time.monotonicMs
  if (message.type === 'installSnapshotResult') {
    onInstallSnapshotResult(raft, leader, peer, message)
  } else {
    onAppendEntriesResult(raft, leader, peer, message)
    rewindStalled(raft, peer)
  }
  noteRound(peer, raft.commitIndex, raft.time.monotonicMs, raft.config.electionTimeoutMs)
}

/** The peer's acknowledgements are void: it is probed again, and does not count until it has responded. */
function onPeerRegressed(raft: RaftState, id: NodeId): void {
  if (raft.role.kind !== 'leader' || !raft.role.peers.has(id)) return
  raft.role.peers.set(id, createPeer(id, lastIndex(raft.log) + 1, raft.time.monotonicMs))
}

/**
 * Appends an entry of commands for each of `datas`. Undefined when nothing was appended: this node does not
 * lead, is handing over, has a failed disk, leads in another term than `fenceTerm` (H23), or has too much
 * that is not committed: a leader without a quorum must not fill its memory.
 */
export function propose(
  raft: RaftState,
  time: Time,
  datas: readonly Uint8Array[],
  fenceTerm?: Term,
): readonly EntryId[] | undefined {
  if (raft.storageFailed) return undefined
  advanceTime(raft, time)
  const { role } = raft
  if (role.kind !== 'leader' || role.transfer !== null) return undefined
  if (fenceTerm !== undefined && fenceTerm !== raft.term) return undefined
  if (!hasRoom(raft, datas)) return undefined
  return appendOwn(
    raft,
    role,
    datas.map((data) => ({ kind: 'commands', data })),
  )
}

/**
 * A proposal of any size is accepted when nothing is waiting: otherwise a very large one could never be
 * accepted.
 */
function hasRoom(raft: RaftState, datas: readonly Uint8Array[]): boolean {
  const waiting = uncommittedBytes(raft)
  const bytes = datas.reduce((sum, data) => sum + data.length, 0)
  const { maxUncommittedBytes = MAX_UNCOMMITTED_BYTES } = raft.config
  return waiting === 0 || waiting + bytes <= maxUncommittedBytes
}

/** Bytes of uncommitted entries in the log, with about 100 for each entry in addition to its data. */
export function uncommittedBytes({ log, commitIndex }: RaftState): number {
  return bytesBetween(log, commitIndex, lastIndex(log))
}
