/**
 * Carries out an operator's requests to add, remove, promote or demote a member, or to move the leadership. A member is
 * either a voter, or a learner, which receives the log but does not vote. To promote a member makes it a voter, and to
 * demote it makes it a learner.
 *
 * `execute` runs on the leader. It finds the member that the operator means, and turns the request into calls of
 * `Leader`, which engine/raft-driver/cluster/cluster-changes.ts implements.
 *
 * A member's id has the form `name/incarnation`, where the incarnation is generated with the node's data directory. The
 * operator usually gives just the name. The whole id is needed if two members have the same name, as when a node has
 * returned with an empty directory and has not replaced its former self yet.
 */
import { succeeds } from '../helpers/succeeds.ts'
import { ConcordError } from '../../core/errors.ts'
import { demote, promote, remove } from '../../core/raft/index.ts'
import type { CurrentMembership, Membership, MembershipChange, NodeId } from '../../core/raft/index.ts'
import type { AuthorizedCall } from './replicated-log.ts'
import { abridge } from '../../core/base/quote.ts'

export type AdminRequest =
  /** Adds the node at this address, which has no data yet. That node need not know where the cluster is. */
  | { readonly kind: 'add'; readonly address: string }
  /** Removes a member for good. Its id can never be a member again. */
  | { readonly kind: 'remove'; readonly member: string }
  | { readonly kind: 'promote'; readonly member: string }
  | { readonly kind: 'demote'; readonly member: string }
  /** Hands leadership to the member `to`. If `to` is null, the voter with the most complete log takes over. */
  | { readonly kind: 'transfer'; readonly to: string | null }

export interface AdminResult {
  /** Who leads afterwards, as far as the node that was asked knows. */
  readonly leader: NodeId | null
  /** ID of the member that was added. */
  readonly member?: NodeId | undefined
}

/**
 * Computes the requested change from the current membership. Returns undefined if nothing is left to do, and throws if
 * the change is not possible. This is a function because a request may have to wait for an earlier change, and the
 * membership may be different by then.
 */
export type ChangeRequest = (current: CurrentMembership) => MembershipChange | undefined

/** What `execute` needs from the node that leads. */
export interface Leader {
  readonly membership: Membership
  leader(): NodeId | null
  /** Resolves when the membership is as requested, and committed. */
  change(request: ChangeRequest, call: AuthorizedCall): Promise<void>
  /**
   * Calls `promotion`, which makes `id` a voter. If a plugin decides which members vote, also records that an operator
   * has chosen this voter.
   */
  asChoice(id: NodeId, promotion: () => Promise<void>): Promise<void>
  handOver(to?: NodeId): Promise<NodeId | null>
  /** Resolves with the id of the new member. */
  invite(address: string, call: AuthorizedCall): Promise<NodeId>
}

/**
 * Carries out one request on the leader.
 *
 * @throws `CHANGE_REFUSED`, `INVALID_ARGUMENT` (no such member) - nothing was done. `TIMEOUT`, `NOT_LEADER`.
 */
export async function execute(
  leader: Leader,
  request: AdminRequest,
  call: AuthorizedCall,
): Promise<AdminResult> {
  if (request.kind === 'add') {
    return { member: await leader.invite(request.address, call), leader: leader.leader() }
  }
  if (request.kind === 'transfer') {
    const to = request.to === null ? undefined : memberNamed(leader.membership, request.to)
    return { leader: await leader.handOver(to) }
  }
  const id = memberNamed(leader.membership, request.member)
  if (request.kind !== 'promote' && id === leader.leader()) await transferAway(leader, id)
  const change = (): Promise<void> => leader.change(requestFor(request.kind, id), call)
  await (request.kind === 'promote' ? leader.asChoice(id, change) : change())
  return { leader: leader.leader() }
}

/**
 * Called when the leader itself is to be removed or demoted. It does not make that change itself, because it would be
 * gone before it could report the outcome. Instead, it hands leadership to another voter and throws `NOT_LEADER`, so
 * that the request is repeated at the new leader. Returns normally if no voter has taken over.
 */
async function transferAway(leader: Leader, self: NodeId): Promise<void> {
  const others = leader.membership.voters.filter((id) => id !== self)
  // First pass `undefined`, which lets Raft choose among the voters that it has heard from. A newly elected leader has
  // not heard from any yet, so then try the other voters one by one.
  for (const successor of [undefined, ...others]) {
    if (others.length > 0 && (await tookOver(leader, successor))) {
      throw new ConcordError('NOT_LEADER', 'the node to be removed or demoted has handed its leadership over')
    }
  }
  // No other node can lead. The caller goes on to request the change, which is then refused for that reason.
}

const tookOver = (leader: Leader, successor: NodeId | undefined): Promise<boolean> =>
  succeeds(leader.handOver(successor))

function requestFor(kind: 'remove' | 'promote' | 'demote', id: NodeId): ChangeRequest {
  return (current) => {
    const { voters, learners, members } = current.membership
    const isMember = voters.includes(id) || learners.includes(id)
    if (kind === 'remove') return isMember ? remove(current, id) : undefined
    if (kind === 'promote') return voters.includes(id) ? undefined : promote(current, [id])
    // A demotion also sets `staysLearner`, so that only an operator can promote the member again. A learner without
    // that flag therefore still needs the change.
    return isMember && members[id]!.staysLearner !== true ? demote(current, id) : undefined
  }
}

/** Returns the id of the member with this name or id. Throws `INVALID_ARGUMENT` unless exactly one member matches. */
function memberNamed({ members }: Membership, name: string): NodeId {
  if (Object.hasOwn(members, name)) return name
  const ids = Object.keys(members).filter((id) => members[id]!.name === name)
  if (ids.length === 1) return ids[0]!
  const candidates = Object.entries(members).map(([id, info]) => (ids.includes(id) ? id : info.name))
  const message =
    ids.length === 0
      ? `no member is named ${abridge(name)}; the members are ${candidates.join(', ')}`
      : `${ids.length} members are named ${name}: give one of the ids ${ids.join(', ')}`
  throw new ConcordError('INVALID_ARGUMENT', message, { details: { field: 'member', found: abridge(name) } })
}

/** Checks a request from a peer; undefined when it is invalid. */
export function adminRequestOf(value: unknown): AdminRequest | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  const { kind, member, to, address } = value as Readonly<Record<string, unknown>>
  if (kind === 'add' && typeof address === 'string') return { kind, address }
  if (kind === 'transfer' && (to === null || typeof to === 'string')) return { kind, to }
  if ((kind === 'remove' || kind === 'promote' || kind === 'demote') && typeof member === 'string') {
    return { kind, member }
  }
  return undefined
}
