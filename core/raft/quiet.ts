/**
 * A leader is quiet while it gets no requests and every peer has its whole log. Its driver may then delay the next tick, and
 * with it the next heartbeat, for up to `quietMs`. Only `quorumDeadline` allows for that: to the rest of the core it is a late
 * tick. So a lease ends when it always does, and the next read begins a round of its own.
 */
import { lastIndex } from './log.ts'
import type { RaftState } from './raft.ts'
import type { Leader } from './role.ts'

/** A leader may become quiet this long after its last use. */
export const UNUSED_MS = 1000

export interface Quiet {
  /** There has been a new entry or a read since the last round began. */
  isUsed: boolean
  /** When the last round that followed a use began. */
  usedAtMs: number
  /** The leader was quiet when the last round began. */
  isQuiet: boolean
  /** When the last such round began. The leader lets that round's lease expire on purpose. */
  roundAtMs: number
}

export const initialQuiet = (nowMs: number): Quiet => ({
  isUsed: false,
  usedAtMs: nowMs,
  isQuiet: false,
  roundAtMs: -Infinity,
})

/** Called just before a round begins. */
export function updateQuiet(raft: RaftState, leader: Leader): void {
  const { quiet } = leader
  const nowMs = raft.time.monotonicMs
  if (quiet.isUsed) quiet.usedAtMs = nowMs
  quiet.isUsed = false
  quiet.isQuiet =
    raft.config.quietMs !== undefined && nowMs - quiet.usedAtMs >= UNUSED_MS && isSettled(raft, leader)
  if (quiet.isQuiet) quiet.roundAtMs = nowMs
}

/** All disks have the whole log, and every peer has answered the last round. */
function isSettled({ log, commitIndex }: RaftState, { peers, round }: Leader): boolean {
  const last = lastIndex(log)
  if (commitIndex < last || log.durableIndex < last) return false
  for (const { matchIndex, ackedRound } of peers.values()) {
    if (matchIndex < last || ackedRound < round) return false
  }
  return true
}

/** Until when this node may delay its next heartbeat; -Infinity unless it is a quiet leader. */
export function quietUntilMs({ role, config }: RaftState): number {
  if (role.kind !== 'leader' || role.transfer !== null) return -Infinity
  const { isQuiet, isUsed, roundAtMs } = role.quiet
  return isQuiet && !isUsed ? Math.max(role.heartbeatDeadlineMs, roundAtMs + config.quietMs!) : -Infinity
}
