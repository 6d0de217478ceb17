/**
 * The loop of a node. One turn steps Raft with the inputs and the new commands, and handles its `Ready`: starts the
 * write, sends the messages, and applies the committed entries. A turn never waits, neither for the disk nor for a
 * plugin: one write is in flight, and what accumulates meanwhile forms the next one (group commit). core/node/turns.ts decides
 * when a turn runs.
 */
import { MAX_VALUE_BYTES } from '../codec/format.ts'
import { holdSlab } from '../codec/slabs.ts'
import { ConcordError } from '../errors.ts'
import { memoryUse, nextDue, tracesInAll } from '../machine/index.ts'
import {
  contactMs,
  hasReady,
  nextDeadline,
  propose,
  quietUntilMs,
  releasedIndex,
  setAbstaining,
  setRoom,
  status,
  step,
  takeReady,
  uncommittedBytes,
} from '../raft/index.ts'
import type { Entry, EntryId, Input, Persist, Ready, Time } from '../raft/index.ts'
import { causeOfEnd } from './divergence.ts'
import { measureLag } from './log-status.ts'
import type { RaftNode } from './node.ts'
import { backlogRefusal, noSpaceError, overloadedError } from '../node/proposals.ts'
import { noLeader, notInTime } from '../node/waiters.ts'

/** With less free space than this the volume counts as full, though a few small commands may still fit. */
const MIN_FREE_BYTES = 64 * 1024
/** What a turn under load may write. With less free space, a node that has more is the better leader. */
const TURN_BYTES = 1024 * 1024
/** From this part of the change log's limit on, turns pause; for this long at the limit. */
const CHANGE_BACKLOG = { from: 0.25, pauseMs: 40 } as const

export function start(node: RaftNode): void {
  void node.ports.log.failed.then((error) => node.fail(error))
  node.ticker.start()
  node.input({ type: 'tick' })
}

// ------------------------------------------------------------------------------------------ a turn

/** An error thrown in a turn stops this node, and nothing else in its process. */
export function turn(node: RaftNode): void {
  if (node.isStopped) return
  try {
    const { raft } = node
    const time = node.time()
    setRoom(raft, node.ports.log.room())
    const { abstains, staysFollower } = node.ports.network
    setAbstaining(raft, abstains === true, staysFollower)
    for (const input of node.inputs.splice(0)) step(raft, time, input)
    appendProposals(node, time)
    if (hasReady(raft)) {
      // Before `takeReady`: afterwards Raft counts the entries as applied, although they may wait in the applier's backlog.
      const currentAtMs = time.monotonicMs - contactMs(raft, time)
      handleReady(node, takeReady(raft), currentAtMs)
    }
    if (hasReady(raft)) node.turns.continueLater()
    node.proposals.slabs.recycle(Math.min(releasedIndex(raft), node.machine.appliedIndex))
    node.changes.advance()
    reportMembership(node)
    node.reader.maybeFindFirstPoint()
    node.managed?.afterTurn()
    node.readiness.update()
    checkSpace(node)
    node.snapshots.maybeSnapshot()
    // The next turn may come only when the snapshot has run out of space.
    if (node.snapshots.isRunning) checkSpace(node)
    node.ticker.reschedule()
    node.maybeEndDrain()
  } catch (error) {
    node.fail(causeOfEnd(error))
  }
}

/** Passes the collected commands to Raft, or to the leader if that is another node. */
function appendProposals(node: RaftNode, time: Time): void {
  const { proposals, forwarding, leader } = node
  if (!proposals.hasUnplaced || proposals.hasPlacedBefore(leader.term)) return
  if (node.isBelowFloor) return
  if (!leader.isHere) return forwarding.forward()
  if (!leader.isReady || forwarding.isInFlight) return
  const taken = proposals.take()
  if (taken === undefined) return
  const ids = propose(node.raft, time, taken.datas)
  if (ids === undefined) return proposals.requeue(taken)
  proposals.slabs.appended(taken.datas, ids)
  proposals.place(taken, ids)
  startTimers(node, ids)
}

/**
 * Appends entries that a follower has collected, if this node leads.
 *
 * @throws the reason when they cannot be appended; then none of them is.
 */
export function appendForwarded(node: RaftNode, datas: readonly Uint8Array[]): EntryId {
  const { raft } = node
  const refusal = node.commandRefusal ?? backlogRefusal(node)
  if (refusal !== undefined) throw refusal
  const bytes = datas.reduce((sum, data) => sum + data.length, 0)
  if (uncommittedBytes(raft) + bytes > node.limits.queueBytes) throw overloadedError()
  node.schedule('event')
  if (!node.hasSpaceFor(node.proposals.queuedBytes + bytes)) throw noSpaceError(node)
  try {
    const ids = propose(raft, node.time(), datas)
    if (ids !== undefined) {
      startTimers(node, ids)
      return ids[0]!
    }
  } catch (error) {
    // As in a turn. A node that went on would tell the follower that nothing was appended.
    node.fail(error as Error)
    throw new ConcordError('STOPPED', 'the leader has failed', { outcome: 'unknown', cause: error })
  }
  const { role, transferTo } = status(raft)
  if (role === 'leader' && transferTo === null) throw overloadedError()
  throw new ConcordError('NOT_LEADER', 'this node is handing over its leadership')
}

/** Begins to measure the commit and the replication of entries that this node has appended as leader. */
function startTimers(node: RaftNode, ids: readonly EntryId[]): void {
  node.commitTimes.appended(ids)
  node.replicationTimes.appended(ids)
}

/** @param currentAtMs see `Applier.add`. */
function handleReady(node: RaftNode, ready: Ready, currentAtMs: number): void {
  const { reader, installs, applier, leader } = node
  if (ready.persist !== undefined) persist(node, ready.persist)
  for (const { to, message } of ready.send) node.ports.network.send(to, message)
  if (ready.leadership !== undefined) {
    if (leader.update(ready.leadership)) node.events.leadership(ready.leadership)
    retryWithLeader(node)
  }
  reader.handleReady(ready)
  installs.write(ready.snapshotWrites)
  installs.read(ready.snapshotReads)
  for (const read of ready.entryReads) void node.entryReads.read(read)
  if (ready.installed !== undefined) applier.install(ready.installed, installs.take(ready.installed))
  for (const entry of ready.committed) {
    node.commitTimes.committed(entry)
    applier.add(entry, currentAtMs)
  }
  if (ready.committed.length > 0) waitForChangeLog(node)
  reader.advance()
  if (ready.compact !== undefined) compact(node, ready.compact)
  if (ready.transfersEnded.length > 0) node.changes.handedOver(ready.transfersEnded)
  if (ready.removed !== undefined) node.fail(removedError(node, `at index ${ready.removed.index} of the log`))
}

/**
 * Each file operation of the change log needs a pass of the event loop, so turns without a pause can record changes faster
 * than they are written, until the history is lost. The pause is bounded, because it also delays heartbeats. If the disk itself is
 * too slow, core/node/pacing.ts slows down the callers.
 */
function waitForChangeLog({ ports, turns }: RaftNode): void {
  const backlog = ports.changeLog?.backlog ?? 0
  if (backlog > CHANGE_BACKLOG.from) turns.pause(backlog * CHANGE_BACKLOG.pauseMs)
}

/** Calls that wait for a leader are tried again. */
function retryWithLeader(node: RaftNode): void {
  node.forwarding.retry()
  if (node.leader.id === null) return
  node.reader.retry()
  if (node.proposals.hasUnplaced) node.schedule('event')
}

function reportMembership(node: RaftNode): void {
  const { membership } = node
  if (membership === node.reportedMembership) return
  node.reportedMembership = membership
  node.events.membership(membership)
}

// ---------------------------------------------------------------------------------------- the disk

/**
 * Writes to the log store; Raft requests one write at a time. Any failure stops the node, because an fsync that failed
 * cannot be repeated (H33). Only a write that a full volume has refused goes back to Raft (H37).
 */
function persist(node: RaftNode, { sequence, reset, batch }: Persist): void {
  const { log } = node.ports
  const startedMs = node.appendEvent.isWanted ? node.nowMs() : 0
  // A snapshot from the leader may make Raft drop these entries during the write.
  const releases = batch.entries.map(({ data }) => holdSlab(data))
  const written =
    reset === undefined
      ? log.append(batch)
      : log.reset(reset.meta, reset.hardState).then(() => log.append(batch))
  void written.then(
    () => {
      if (node.appendEvent.isWanted) emitAppend(node, batch.entries, startedMs)
      for (const release of releases) release()
      endWrite(node, { type: 'persisted', sequence })
    },
    (error: Error) => {
      const isFull = ConcordError.is(error) && error.code === 'STORAGE_FULL'
      if (isFull) endWrite(node, { type: 'persistRefused', sequence })
      else node.fail(error)
    },
  )
}

function endWrite(node: RaftNode, outcome: Input): void {
  node.inputs.push(outcome)
  node.turns.runOrRequest()
}

function emitAppend(node: RaftNode, entries: readonly Entry[], startedMs: number): void {
  node.appendEvent.emit({
    entries: entries.length,
    lastIndex: entries.at(-1)?.index ?? 0,
    bytes: entries.reduce((sum, { data }) => sum + data.length, 0),
    durationMs: node.nowMs() - startedMs,
    traces: tracesInAll(entries.map(({ data }) => data)),
  })
}

/** Runs beside the writes: deleting whole files does not touch the one that is written to. */
function compact(node: RaftNode, index: number): void {
  node.compaction = node.compaction
    .then(() => node.ports.log.compact(index))
    .catch((error: Error) => node.fail(error))
}

/** Reports when space runs out, and when there is some again. In every turn, so that an idle follower notices too. */
function checkSpace(node: RaftNode): void {
  const { log } = node.ports
  log.expectSnapshot?.(memoryUse(node.machine).bytes, node.snapshots.isRunning)
  const isFull = !log.hasRoom(MIN_FREE_BYTES)
  if (isFull === node.isFull) return
  node.isFull = isFull
  node.events.space(isFull, log.isOutOfFiles === true)
}

/** Whether the largest value might be refused. Until then, a follower that pauses keeps the log that it needs. */
function isNearlyFull({ ports: { log } }: RaftNode): boolean {
  return log.isOutOfFiles !== true && log.room().commandBytes < MAX_VALUE_BYTES
}

/** Once a leader has sent again what a power failure may have lost, later starts need not check for it. */
function maybeSettleTail(node: RaftNode): void {
  if (node.settleTail === undefined || node.isTailInDoubt) return
  node.settleTail().catch((error: Error) => node.fail(error))
  node.settleTail = undefined
}

// ------------------------------------------------------------------------------------------ a tick

/** Rejects the calls whose deadline has passed, runs the periodic work of each part, and then a turn. */
export function tick(node: RaftNode): void {
  if (node.isStopped) return
  try {
    const { changes, ports } = node
    const unsent = node.leader.id === null ? () => noLeaderError(node, 'is known') : notInTime
    node.proposals.expire(node.nowMs(), unsent)
    node.reader.expire(() => noLeaderError(node, 'responded in time'))
    node.expiry.maybeExpire()
    changes.maybeChangeMembership()
    node.managed?.tick()
    measureLag(node)
    if (!ports.log.hasRoom(TURN_BYTES)) changes.maybeYieldForSpace()
    changes.maybeYieldForSlowDisk()
    if (node.lacksSpace) ports.changeLog?.freeSpace()
    // The volume may have filled so soon after a snapshot that no other one becomes due.
    if (isNearlyFull(node)) node.inputs.push({ type: 'spaceNeeded' })
    node.divergence.maybeCompare()
    node.memberQueries.agreement.maybeAgree()
    node.memberQueries.sliceAgreement.maybeAgree()
    node.peerQueries.pollReports()
    node.steadyBeat.maybeAsk()
    node.memory.check()
    node.sliceFailures.maybeRecord()
    node.installs.closeIdleReader()
    node.missingChanges?.maybeFetch()
    maybeSettleTail(node)
    retryWithLeader(node)
    node.inputs.push({ type: 'tick' })
    node.turns.run()
  } catch (error) {
    node.fail(causeOfEnd(error))
  }
}

/**
 * Until when a node without calls needs no tick: a follower until its election timeout, a leader until a key is due.
 * A leader of others rests only while it is quiet, because its ticks send the heartbeats.
 */
export function restsUntilMs(node: RaftNode): number {
  if (!node.isIdle || !node.leader.isReady || node.managed?.needsTicks === true) return -Infinity
  if (!node.leader.isHere) return nextDeadline(node.raft)
  const { voters, learners, outgoing } = node.membership
  const beatMs = voters.length + learners.length + outgoing.length > 1 ? quietUntilMs(node.raft) : Infinity
  if (beatMs === -Infinity) return beatMs
  return Math.min(beatMs, node.nowMs() + nextDue(node.machine) - node.clusterTimeNow())
}

function noLeaderError(node: RaftNode, what: string): ConcordError {
  const { role, term, membership } = status(node.raft)
  const { waitsFor, dataRefusal } = node.ports.network
  return noLeader(what, {
    role,
    term,
    voters: membership.voters,
    outgoing: membership.outgoing,
    waitsFor,
    dataRefusal,
    isManaged: node.managed !== undefined,
  })
}

export function removedError(node: RaftNode, where: string): ConcordError {
  if (node.ports.mayRejoin?.() === true) {
    const text = `this node was removed from its cluster while it was away, ${where}, and joins it again as a new incarnation`
    return new ConcordError('NODE_REMOVED', text, { details: { reason: 'removed' } })
  }
  const why = `this node was removed from its cluster, ${where}, and its data has no further use: to take part again, start it on an empty directory`
  return new ConcordError('NODE_REMOVED', why)
}
