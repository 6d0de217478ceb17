/**
 * The safety invariants (Figure 3.2 of the Raft thesis, and those of durability), checked after each event.
 *
 * The checks see more than any node: every log, every vote and every disk. They know the core only by its
 * `Ready` records and messages, never by its fields.
 */
import type {
  Entry,
  Envelope,
  Index,
  Membership,
  NodeId,
  Persist,
  SnapshotMeta,
  Term,
} from '../../../core/raft/index.ts'
import type { Counters } from './counters.ts'
import { type Disk, lastIndex } from './disk.ts'
import { mix } from './hash.ts'
import { hashEntry, type Model } from './model.ts'

/** Ends the run: an invariant was violated. */
export class Violation extends Error {
  override readonly name = 'Violation'
  readonly invariant: string

  constructor(invariant: string, message: string) {
    super(`${invariant}: ${message}`)
    this.invariant = invariant
  }
}

/** What one incarnation has written to its log, durable or not, with a hash of each prefix. */
export interface Chain {
  base: Index
  terms: Term[]
  hashes: number[]
  times: number[]
  memberships: boolean[]
}

/** The facts about a node that the checks need. */
export interface ObservedNode {
  readonly id: NodeId
  /** Unique per incarnation. */
  readonly serial: number
  readonly disk: Disk
  chain: Chain
  model: Model
}

export interface InvariantState {
  readonly counters: Counters
  readonly leaders: Map<Term, NodeId>
  readonly votes: Map<number, NodeId>
  /** (index, term) -> hash of the log up to there, which is the same on every node (log matching). */
  readonly prefixes: Map<number, number>
  /** Every membership that was ever in a log, with its index. */
  readonly memberships: { readonly index: Index; readonly membership: Membership }[]
  /** By index: the committed term, the hash of the prefix, and the state of the machine after it. */
  readonly committedTerms: Term[]
  readonly committedHashes: number[]
  readonly committedChains: number[]
  readonly committedTimes: number[]
  /** True time of its first application. */
  readonly committedAtMs: number[]
  /** The term of the node that applied it first: at or above the term in which it was committed. */
  readonly committedIn: Term[]
  readonly states: number[]
  /** By payload number: the index at which it was applied; 0 if not yet, -1 if it must never be applied. */
  readonly effects: number[]
  /** The highest commitIndex of any core. */
  commitIndex: Index
  /** Every acknowledged write, and every state that a read has returned, is at or below this index. */
  floor: Index
}

export function createInvariantState(counters: Counters, founding: Model): InvariantState {
  return {
    counters,
    leaders: new Map(),
    votes: new Map(),
    prefixes: new Map(),
    memberships: [],
    committedTerms: [0],
    committedHashes: [0],
    committedChains: [0],
    committedTimes: [0],
    committedAtMs: [0],
    committedIn: [0],
    states: [founding.hash],
    effects: [0],
    commitIndex: 0,
    floor: 0,
  }
}

export function claim(holdsTrue: boolean, invariant: string, message: () => string): asserts holdsTrue {
  if (!holdsTrue) throw new Violation(invariant, message())
}

// ------------------------------------------------------------------------------------------------ the log

/** The chain of a disk at the start of a node. The base is committed, so its prefix is known. */
export function chainOf(invariants: InvariantState, disk: Disk): Chain {
  const chain = emptyChain(invariants, disk.base)
  for (const entry of disk.entries) extend(invariants, chain, entry, 'disk')
  return chain
}

function emptyChain(invariants: InvariantState, base: Index): Chain {
  return {
    base,
    terms: [invariants.committedTerms[base]!],
    hashes: [invariants.committedChains[base]!],
    times: [invariants.committedTimes[base]!],
    memberships: [false],
  }
}

export function chainEnd(chain: Chain): Index {
  return chain.base + chain.terms.length - 1
}

function extend(invariants: InvariantState, chain: Chain, entry: Entry, owner: string): void {
  const last = chain.terms.length - 1
  claim(
    entry.index === chain.base + last + 1,
    'log is contiguous',
    () => `${owner} wrote entry ${entry.index}`,
  )
  claim(
    entry.term >= chain.terms[last]!,
    'terms never fall along the log',
    () => `${owner} at ${entry.index}`,
  )
  claim(
    entry.clusterTime >= chain.times[last]!,
    'clusterTime never falls along the log',
    () => `${owner} at ${entry.index}: ${entry.clusterTime} after ${chain.times[last]}`,
  )
  const hash = mix(chain.hashes[last]!, hashEntry(entry))
  const key = entry.index * 2 ** 22 + entry.term
  const known = invariants.prefixes.get(key)
  if (known === undefined) {
    invariants.prefixes.set(key, hash)
    if (entry.membership) invariants.memberships.push({ index: entry.index, membership: entry.membership })
  } else claim(known === hash, 'log matching', () => `${owner} at (${entry.index}, ${entry.term})`)
  chain.terms.push(entry.term)
  chain.hashes.push(hash)
  chain.times.push(entry.clusterTime)
  chain.memberships.push(entry.kind === 'membership')
}

/** Checks what a node is about to write: `leads` is the term in which it is leader, or 0. */
export function checkPersist(
  invariants: InvariantState,
  node: ObservedNode,
  persist: Persist,
  leads: Term,
): void {
  const { chain } = node
  if (persist.reset) resetChain(invariants, node, persist.reset.meta)
  const from = persist.batch.truncateFrom
  if (from !== undefined && from <= chainEnd(chain)) truncateChain(invariants, node, from, leads)
  for (const entry of persist.batch.entries) extend(invariants, chain, entry, node.id)
}

function resetChain(invariants: InvariantState, node: ObservedNode, meta: SnapshotMeta): void {
  const { chain } = node
  const at = meta.index - chain.base
  if (at >= 0 && at < chain.terms.length && chain.terms[at] !== meta.term)
    invariants.counters.installsOverConflict++
  claim(
    meta.index < invariants.states.length,
    'a snapshot holds committed entries only',
    () => `${node.id} ${meta.index}`,
  )
  Object.assign(chain, emptyChain(invariants, meta.index))
}

function truncateChain(invariants: InvariantState, node: ObservedNode, from: Index, leads: Term): void {
  const { chain } = node
  const keep = from - chain.base
  claim(
    from > node.model.applied.index || chain.terms[keep] !== invariants.committedTerms[from],
    'nothing applied is truncated',
    () => `${node.id} truncates from ${from}, has applied ${node.model.applied.index}`,
  )
  claim(
    leads === 0 || chain.terms.at(-1)! < leads,
    'leader append-only',
    () => `${node.id} leads term ${leads} and truncates from ${from}`,
  )
  invariants.counters.truncations++
  if (chain.memberships.includes(true, keep)) invariants.counters.truncatedMemberships++
  chain.terms.length = keep
  chain.hashes.length = keep
  chain.times.length = keep
  chain.memberships.length = keep
}

// ------------------------------------------------------------------------------------------- leaders, votes

/**
 * Election safety and leader completeness, when a node reports that it is leader. A log is written in pieces:
 * of the part that the disk has not got yet, only the length, `lastIndexHeld`, is known here.
 */
export function checkLeader(
  invariants: InvariantState,
  node: ObservedNode,
  term: Term,
  lastIndexHeld: Index,
): void {
  const known = invariants.leaders.get(term)
  claim(
    known === undefined || known === node.id,
    'election safety',
    () => `${known} and ${node.id} both lead term ${term}`,
  )
  if (known === undefined) invariants.leaders.set(term, node.id)
  // A node that wins an old term late need not have the entries of higher terms.
  const last = invariants.committedIn.findLastIndex((committed) => committed < term)
  const { chain } = node
  claim(
    chainEnd(chain) < last
      ? lastIndexHeld >= last
      : chain.base >= last || chain.terms[last - chain.base] === invariants.committedTerms[last],
    'leader completeness',
    () =>
      `${node.id} leads term ${term} without the committed entry (${last}, ${invariants.committedTerms[last]}); ` +
      `its log ends at (${chainEnd(chain)}, ${chain.terms.at(-1)})`,
  )
}

function checkVote(invariants: InvariantState, node: ObservedNode, term: Term, candidate: NodeId): void {
  const key = node.serial * 2 ** 32 + term
  const known = invariants.votes.get(key)
  if (known === undefined) invariants.votes.set(key, candidate)
  claim(
    known === undefined || known === candidate,
    'one vote in each term',
    () => `${node.id} votes for ${candidate} in term ${term}, and did for ${known}`,
  )
}

/** A node sends nothing that its disk could not confirm after a crash. */
export function checkSend(invariants: InvariantState, node: ObservedNode, envelope: Envelope): void {
  const { message, to } = envelope
  const { disk } = node
  if (message.type !== 'preVote') {
    claim(
      disk.hardState.term >= message.term,
      'a term is durable before it is told',
      () => `${node.id} sends ${message.type} of term ${message.term}, its disk is at ${disk.hardState.term}`,
    )
  }
  switch (message.type) {
    case 'requestVote':
      checkVote(invariants, node, message.term, node.id)
      break
    case 'requestVoteResult':
      if (!message.granted) {
        invariants.counters.votesRefused++
        break
      }
      checkVote(invariants, node, message.term, to)
      claim(
        disk.hardState.term > message.term || disk.hardState.votedFor === to,
        'a vote is durable before it is told',
        () => `${node.id} grants ${to} term ${message.term}, its disk says ${disk.hardState.votedFor}`,
      )
      break
    case 'preVoteResult':
      if (!message.granted) invariants.counters.preVotesRefused++
      break
    case 'appendEntriesResult':
      if (message.refusal) invariants.counters.appendsRefused++
      checkAck(node, message.matchIndex)
      break
    case 'installSnapshotResult':
      checkAck(node, message.matchIndex)
      break
    case 'preVote':
    case 'appendEntries':
    case 'installSnapshot':
    case 'timeoutNow':
    case 'removed':
      break
  }
}

function checkAck(node: ObservedNode, matchIndex: Index): void {
  claim(
    matchIndex <= Math.max(lastIndex(node.disk), node.disk.snapshot.meta.index),
    'an entry is durable before it is acknowledged',
    () => `${node.id} acknowledges ${matchIndex}, its disk ends at ${lastIndex(node.disk)}`,
  )
}
