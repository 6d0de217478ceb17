/**
 * The invariants of committed entries: each is applied once, the same everywhere, and is on the disks of a quorum.
 * Also of memberships, removals, promotions and leadership transfers, and of the results that clients got.
 */
import type {
  Entry,
  Index,
  Leadership,
  Membership,
  NodeId,
  Persist,
  Removal,
  Term,
} from '../../../core/raft/index.ts'
import { type Disk, holds, lastIndex } from './disk.ts'
import { mix } from './hash.ts'
import { claim, type InvariantState, type ObservedNode } from './invariants.ts'
import type { Model } from './model.ts'

/** A node has applied one entry in `term`: compares it with what others have applied at its index. */
export function checkApply(
  invariants: InvariantState,
  node: ObservedNode,
  entry: Entry,
  hash: number,
  term: Term,
  memberships: () => readonly Membership[],
  isHolder: (id: NodeId, entry: Entry) => boolean,
): void {
  const { index } = entry
  if (index === invariants.states.length) {
    checkCommit(invariants, node, entry, memberships, isHolder)
    invariants.committedTerms.push(entry.term)
    invariants.committedHashes.push(hash)
    invariants.committedChains.push(mix(invariants.committedChains[index - 1]!, hash))
    invariants.committedTimes.push(entry.clusterTime)
    invariants.committedIn.push(term)
    invariants.states.push(node.model.hash)
    invariants.counters.entriesCommitted++
  } else {
    claim(
      index < invariants.states.length,
      'entries are applied in order',
      () => `${node.id} applies ${index}`,
    )
    claim(
      invariants.committedHashes[index] === hash,
      'state machine safety',
      () =>
        `${node.id} applies another entry at ${index}: term ${entry.term}, not ${invariants.committedTerms[index]}`,
    )
    claim(
      invariants.states[index] === node.model.hash,
      'equal state at equal index',
      () => `${node.id} at ${index}`,
    )
  }
  claim(
    holds(node.disk, index, entry.term),
    'what is applied is durable on the node',
    () => `${node.id} applies ${index}, its disk ends at ${lastIndex(node.disk)}`,
  )
}

/**
 * Durability: committed entries are on the disks of a quorum, not only in memory. `memberships` are those by
 * which the entry may have been committed.
 */
function checkCommit(
  invariants: InvariantState,
  node: ObservedNode,
  entry: Entry,
  memberships: () => readonly Membership[],
  isHolder: (id: NodeId, entry: Entry) => boolean,
): void {
  const quorum = (voters: readonly NodeId[]): boolean =>
    voters.length === 0 || 2 * voters.filter((id) => isHolder(id, entry)).length > voters.length
  claim(
    memberships().some((membership) => quorum(membership.voters) && quorum(membership.outgoing)),
    'a committed entry is durable on a quorum',
    () =>
      `${node.id} applies (${entry.index}, ${entry.term}) held by no quorum of ${JSON.stringify(memberships())}`,
  )
  if (invariants.states.length > 1) {
    claim(
      entry.term >= invariants.committedTerms.at(-1)!,
      'terms never fall along the committed log',
      () => `${node.id} at ${entry.index}`,
    )
  }
}

/**
 * A leader commits only entries of its own term by counting (Figure 3.7 of the thesis). Checked when its
 * index rises.
 */
export function checkCommitIndex(
  node: ObservedNode,
  termBefore: Term,
  commitIndex: Index,
  now: Leadership,
): void {
  if (now.role !== 'leader' || now.term !== termBefore) return
  const term = node.chain.terms[commitIndex - node.chain.base]
  claim(
    term === undefined || term === now.term,
    'a leader commits by counting in its own term only',
    () => `${node.id} leads term ${now.term} and commits (${commitIndex}, ${term})`,
  )
}

/**
 * clusterTime is a duration: since the first entry it has run no faster than the fastest clock, whatever the
 * wall clocks, suspended machines and restarts of all nodes. Only a wall clock that was set during a restart
 * may advance it.
 */
export function checkClusterTime(invariants: InvariantState, entry: Entry, passedMs: number): void {
  const mostMs = invariants.committedTimes[1]! + passedMs
  claim(
    entry.clusterTime <= mostMs + 1,
    'clusterTime runs no faster than the clocks',
    () => `entry ${entry.index} says ${entry.clusterTime}, at most ${mostMs} is possible`,
  )
}

/** Quorum overlap: one committed membership follows another only through the joint one (4.3). */
export function checkMembership(
  invariants: InvariantState,
  node: ObservedNode,
  before: Membership,
  after: Membership,
): void {
  const { counters } = invariants
  const same = (a: readonly NodeId[], b: readonly NodeId[]): boolean =>
    a.toSorted().join() === b.toSorted().join()
  const enters = before.outgoing.length === 0 && same(after.outgoing, before.voters)
  const leaves = after.outgoing.length === 0 && same(after.voters, before.voters)
  claim(
    enters || leaves,
    'quorum overlap',
    () => `${node.id} goes from ${JSON.stringify(before)} to ${JSON.stringify(after)}`,
  )
  if (after.outgoing.length > 0) counters.membershipsJoint++
  else counters.membershipsFinal++
  counters.learnersPromoted += after.voters.filter((id) => before.learners.includes(id)).length
}

/** H54: a change begins only under a leader with a committed entry of its own term. */
export function checkChange(
  node: ObservedNode,
  { batch }: Persist,
  { role, term, established }: Leadership,
): void {
  if (role !== 'leader' || established) return
  claim(
    batch.entries.every((entry) => entry.kind !== 'membership' || entry.term < term),
    'no change before an entry of the term is committed',
    () => `${node.id} in term ${term}`,
  )
}

/** H58: a node that leaves was removed by a committed membership, and its id never returns. */
export function checkRemoval(
  invariants: InvariantState,
  node: ObservedNode,
  removal: Removal,
  ownCommit: Index,
): void {
  const isTrue =
    removal.index <= Math.max(invariants.commitIndex, ownCommit) &&
    invariants.memberships.some(
      ({ index, membership }) => index <= removal.index && membership.removed.includes(node.id),
    )
  claim(isTrue, 'only the removed leave', () => `${node.id} by ${JSON.stringify(removal)}`)
}

/** H59: a promoted learner has, on disk, everything that was committed two election timeouts ago. */
export function checkPromotion(invariants: InvariantState, learner: ObservedNode, agoMs: number): void {
  const index = invariants.committedAtMs.findLastIndex((at) => at <= agoMs)
  const { disk } = learner
  claim(
    Math.max(lastIndex(disk), disk.snapshot.meta.index) >= index,
    'a learner that is promoted keeps up',
    () => `${learner.id} ends at ${lastIndex(disk)}, ${index} was committed at ${agoMs}`,
  )
}

/**
 * H07: a completed leadership transfer has made that node a leader; a turn of many messages does not show in
 * which term.
 */
export function checkTransfer(invariants: InvariantState, node: ObservedNode, to: NodeId | null): void {
  const hasLed = [...invariants.leaders.values()].some((leader) => leader === to)
  claim(hasLed, 'a hand-over that is done is done', () => `${node.id} to ${to}, who never led`)
}

/** A snapshot that replaces the state of a machine. */
export function checkInstall(
  invariants: InvariantState,
  node: ObservedNode,
  model: Model | undefined,
): asserts model is Model {
  claim(model !== undefined, 'an installed snapshot is whole', () => node.id)
  const { index, term } = model.applied
  claim(
    index > node.model.applied.index,
    'a snapshot never rolls the machine back',
    () => `${node.id} installs ${index} over ${node.model.applied.index}`,
  )
  checkState(invariants, node.id, model)
  claim(
    invariants.committedTerms[index] === term,
    'state machine safety',
    () => `${node.id} installs ${index}`,
  )
}

/** The state of a machine equals all others at the same index. */
export function checkState(invariants: InvariantState, owner: NodeId, model: Model): void {
  const { index } = model.applied
  claim(
    index < invariants.states.length && invariants.states[index] === model.hash,
    'equal state at equal index',
    () => `${owner} at ${index}`,
  )
}

/** Every payload has one effect, and a refused one has none. */
export function checkEffect(invariants: InvariantState, owner: NodeId, entry: Entry, payload: number): void {
  const known = invariants.effects[payload]
  claim(
    known !== undefined && known !== -1,
    'a refused write has no effect',
    () => `${owner} payload ${payload}`,
  )
  claim(
    known === 0 || known === entry.index,
    'a write has one effect',
    () => `${owner} applies payload ${payload} at ${entry.index}, it was at ${known}`,
  )
  invariants.effects[payload] = entry.index
}

/** Real-time order: the result of an operation that began when `floor` was known must be later. */
export function checkAnswer(
  invariants: InvariantState,
  kind: string,
  at: Index,
  floor: Index,
  strictly: boolean,
): void {
  claim(
    strictly ? at > floor : at >= floor,
    'linearizability',
    () => `a ${kind} answered at index ${at} began after an answer at ${floor}`,
  )
  if (at > invariants.floor) invariants.floor = at
}

/**
 * At the end, without faults: everything that was acknowledged is on the disks of a quorum and applied there.
 */
export function checkEnd(
  invariants: InvariantState,
  nodes: readonly (ObservedNode | undefined)[],
  disks: (id: NodeId) => Disk | undefined,
): void {
  const last = invariants.states.length - 1
  const newest = nodes.find((node) => node?.model.applied.index === last)
  claim(newest !== undefined && invariants.floor <= last, 'durability', () => `no node has applied ${last}`)
  const { voters } = newest.model.applied.membership
  const holders = voters.filter((id) => {
    const disk = disks(id)
    return disk !== undefined && holds(disk, last, invariants.committedTerms[last]!)
  })
  claim(
    2 * holders.length > voters.length,
    'durability',
    () => `(${last}) is held by ${holders.join()} alone`,
  )
}
