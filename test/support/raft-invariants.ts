/**
 * Catches a fault in Raft at the step that causes it, before it shows as lost data. `checkInvariants` inspects the
 * private state of one node, and tests and the simulator call it after every step. It checks the state itself, and also
 * compares it with the state at the previous check. For example, the commit index must not have fallen.
 *
 * Invariants between nodes, such as one leader per term or one entry per index, are not checked here. They need a view
 * of all nodes.
 *
 * The checks use these positions in the log (see core/raft/log.ts):
 * - base: the entry just before the first one in memory.
 * - staged: the last entry that has been handed out to be written to disk.
 * - durable: the last entry that survives a crash.
 * - released: the last entry whose data has been dropped from memory.
 *
 * The message of an assertion states either the rule, as in 'applied <= commit', or its violation, as in 'the term
 * fell'.
 */
import { assert } from '../../core/base/assert.ts'
import { isElectable } from '../../core/raft/election.ts'
import type { Raft } from '../../core/raft/index.ts'
import { effectiveMembership, lastIndex } from '../../core/raft/log.ts'
import type { RaftState } from '../../core/raft/raft.ts'
import type { Leader } from '../../core/raft/role.ts'
import type { Index, NodeId, Term } from '../../core/raft/types.ts'

/** What one check remembers of a node. Pass it to the next check as `previous`. */
export interface CheckedState {
  readonly term: Term
  readonly votedFor: NodeId | null
  readonly commitIndex: Index
  readonly appliedIndex: Index
  readonly lastIndex: Index
  /** The current term if the node is the leader, otherwise 0. */
  readonly leaderTerm: Term
}

/** Throws when the state violates an invariant of Raft, or cannot have followed from `previous`. */
export function checkInvariants(node: Raft, previous?: CheckedState): CheckedState {
  const raft = node as unknown as RaftState
  checkPointers(raft)
  checkEnds(raft)
  checkRole(raft)
  const now: CheckedState = {
    term: raft.term,
    votedFor: raft.votedFor,
    commitIndex: raft.commitIndex,
    appliedIndex: raft.appliedIndex,
    lastIndex: lastIndex(raft.log),
    leaderTerm: raft.role.kind === 'leader' ? raft.term : 0,
  }
  if (previous !== undefined) checkProgress(previous, now)
  return now
}

/** Checks that the positions in the log are in the right order. See docs/internals/raft.md. */
function checkPointers(raft: RaftState): void {
  const { log } = raft
  const last = lastIndex(log)
  assert(log.base.index <= log.snapshot.index, 'base <= snapshot')
  assert(log.snapshot.index <= raft.appliedIndex, 'snapshot <= applied')
  assert(raft.appliedIndex <= raft.commitIndex, 'applied <= commit')
  assert(raft.commitIndex <= last, 'commit <= last')
  assert(raft.appliedIndex <= log.durableIndex, 'applied <= durable')
  assert(log.durableIndex <= Math.max(log.stagedIndex, log.snapshot.index), 'durable <= staged')
  assert(log.stagedIndex <= last, 'staged <= last')
  assert(log.base.index <= log.stagedIndex, 'base <= staged')
  assert(log.base.index <= log.releasedIndex, 'base <= released')
  assert(log.releasedIndex <= Math.min(raft.appliedIndex, log.stagedIndex), 'released <= applied, staged')
  // `truncateFrom` is the index from which the log on disk has yet to be truncated. It must be above the base, but need
  // not be above the snapshot's index. For example, a node replaces its entries from 8 on in memory, so `truncateFrom`
  // is 8. A snapshot at the new entry 10 can then become durable before the truncation has been written.
  assert(log.truncateFrom === null || log.truncateFrom > log.base.index, 'truncated below the log')
  assert(log.ends.length === log.entries.length, 'one size for each entry')
}

/**
 * Checks the first and the last entry, their terms, and the memberships (lists of members) that the log contains. The
 * entries in between were checked when they were appended.
 */
function checkEnds(raft: RaftState): void {
  const { log } = raft
  const first = log.entries[0]
  const last = log.entries.at(-1)
  assert(first === undefined || first.index === log.base.index + 1, 'the log begins after its base')
  assert(first === undefined || first.term >= log.base.term, 'terms fall after the base')
  assert(last === undefined || last.index === lastIndex(log), 'the log has a hole')
  assert((last ?? log.base).term <= raft.term, 'an entry of a later term')
  assert(raft.durable.term <= raft.term, 'the disk knows a later term')
  assert(effectiveMembership(log).membership.voters.length > 0, 'a membership without voters')
  let previous = -1
  for (const { index } of log.memberships) {
    assert(index > previous && index <= lastIndex(log), 'memberships follow the log')
    previous = index
  }
}

/**
 * Checks the rules of the node's role, and those for three things that may be pending:
 * - `held` has the messages that wait until the term and the vote are durable.
 * - `install` is a snapshot that the node is receiving.
 * - `successor` is the node to which this node was handing its leadership when it stepped down.
 */
function checkRole(raft: RaftState): void {
  const { role, config, log } = raft
  assert(
    raft.held.every(({ message }) => message.term === raft.term),
    'a held message of another term',
  )
  assert(
    raft.install === null || raft.install.finishing || raft.install.meta.index > raft.commitIndex,
    'receives a snapshot that it does not need',
  )
  assert(role.kind === 'follower' || raft.successor === null, 'waits for a successor, and campaigns')
  switch (role.kind) {
    case 'follower':
      assert(role.receivedIndex <= lastIndex(log), 'received more than the log has')
      assert(role.leader !== config.id, 'follows itself')
      break
    case 'preCandidate':
      assert(isElectable(raft), 'campaigns without having been a voter')
      assert(raft.removal === null, 'campaigns though it was removed')
      break
    case 'candidate':
      assert(raft.votedFor === config.id, 'a candidate has voted for itself')
      break
    case 'leader':
      assert(
        raft.durable.term === raft.term && raft.durable.votedFor === config.id,
        'leads before it is durable',
      )
      checkLeader(raft, role)
      break
  }
}

/**
 * Checks what a leader records about the other members and about waiting reads. `noopIndex` is the index of the entry
 * that the leader appended when it was elected. A "round" is one heartbeat to each member, and rounds are numbered.
 */
function checkLeader(raft: RaftState, role: Leader): void {
  const last = lastIndex(raft.log)
  assert(role.noopIndex <= last, 'a leader never shortens its log')
  for (const peer of role.peers.values()) {
    assert(peer.matchIndex <= last, `${peer.id} has more than the leader`)
    assert(peer.ackedRound <= role.round, `${peer.id} answered a round that has not begun`)
    const { progress } = peer
    if (progress.kind === 'snapshot') {
      assert(progress.ackedOffset <= progress.sentOffset, `${peer.id} wrote more than it was sent`)
    } else {
      assert(peer.matchIndex < progress.nextIndex, `${peer.id}: match < next`)
      assert(progress.nextIndex <= last + 1, `${peer.id}: next <= last + 1`)
    }
  }
  // Reads are queued in the order of the rounds that they wait for. A read whose round has not begun comes last.
  const rounds = role.reads.map((read) => read.round ?? Infinity)
  assert(
    rounds.every((round, i) => i === 0 || round >= rounds[i - 1]!),
    'reads out of order',
  )
}

/** Checks that `now` can have followed from `previous`. */
function checkProgress(previous: CheckedState, now: CheckedState): void {
  assert(now.term >= previous.term, 'the term fell')
  assert(now.commitIndex >= previous.commitIndex, 'commitIndex fell')
  assert(now.appliedIndex >= previous.appliedIndex, 'appliedIndex fell')
  if (now.term === previous.term && previous.votedFor !== null) {
    assert(now.votedFor === previous.votedFor, `the vote of term ${now.term} changed`)
  }
  if (now.leaderTerm > 0 && now.leaderTerm === previous.leaderTerm) {
    assert(now.lastIndex >= previous.lastIndex, 'a leader shortened its log (Leader Append-Only)')
  }
}
