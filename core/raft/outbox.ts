/**
 * No message leaves the node before the state that it depends on is durable (H01, H02). All messages are sent
 * here, and only this file changes term and vote. A message must not contain a term or a vote that a crash
 * could undo.
 */
import { assert } from '../base/assert.ts'
import type { Message } from './message.ts'
import type { RaftState } from './raft.ts'
import type { NodeId, Term } from './types.ts'
import type { TransferOutcome } from './transfer.ts'

export function isHardStateDurable(raft: RaftState): boolean {
  return raft.durable.term === raft.term && raft.durable.votedFor === raft.votedFor
}

/** Sends the message now, or as soon as the term and the vote that it depends on are on disk. */
export function send(raft: RaftState, to: NodeId, message: Message): void {
  // A pre-vote request promises nothing: no node has adopted its term yet.
  const free = message.type === 'preVote' || isHardStateDurable(raft)
  const queue = free ? raft.out.send : raft.held
  queue.push({ to, message })
}

/** Term and vote are on disk: sends the messages that waited for them. */
export function releaseHeld(raft: RaftState): void {
  if (raft.held.length === 0 || !isHardStateDurable(raft)) return
  for (const envelope of raft.held) raft.out.send.push(envelope)
  raft.held = []
}

/** Waiting messages of the old term are dropped: its vote may never have been durable. */
export function raiseTerm(raft: RaftState, term: Term): void {
  assert(term > raft.term, `term ${raft.term} raised to ${term}`)
  raft.term = term
  raft.votedFor = null
  raft.held = []
}

/** Aborts an incoming snapshot, unless its last chunk has already been passed to the disk. */
export function dropInstall(raft: RaftState): void {
  if (raft.install === null || raft.install.finishing) return
  raft.install = null
  raft.out.snapshotWrites.push({ kind: 'abort' })
}

export function setVote(raft: RaftState, candidate: NodeId): void {
  assert(raft.votedFor === null || raft.votedFor === candidate, `second vote in term ${raft.term}`)
  raft.votedFor = candidate
}

/** Reports the result of a leadership transfer on a node that has stepped down since it started it. */
export function endTransfer(raft: RaftState, outcome: TransferOutcome): void {
  if (raft.successor === null) return
  raft.out.transfersEnded.push({ to: raft.successor, outcome })
  raft.successor = null
}
