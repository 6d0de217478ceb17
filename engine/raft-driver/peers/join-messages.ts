/**
 * Encodes and decodes the messages with which nodes found a cluster or join one, before they share its log. Decoding
 * checks every field, because the other side may run another version, or belong to another cluster. The protocols are
 * in cluster/bootstrap.ts and cluster/member-admission.ts.
 *
 * A "founding" is one attempt to create a cluster. It names the "founders", which will be the first voters. One
 * founder, the "coordinator", sends `accept` to the others, and `founded` once all have accepted. A node that comes
 * later sends `join` to a member, or is invited by an operator and receives `welcome`. A node's "incarnation" is an id
 * that is generated with its data directory.
 *
 * An answer is either `{ ok: result }`, or `{ no: error }` for a refusal. Unless a request says otherwise, its result
 * is null, which only confirms it.
 */
import { MalformedError } from '../../../core/codec/bytes.ts'
import type { Founding, NodeDescriptor } from '../../ports.ts'
import { errorOf, refusalOf } from './refusal.ts'
import { decodeMessage, encodeMessage } from './value-message.ts'

export type JoinRequest =
  /** Asks which node is at this address. Answer: `NodeInfo`. */
  | { readonly kind: 'who' }
  /** Asks a founder to accept this founding durably, and to accept no other until the coordinator has withdrawn it. */
  | { readonly kind: 'accept'; readonly founding: Founding }
  /**
   * Like `accept`, but sent to `node`, which is not a founder. DNS may list more new nodes than a cluster needs
   * founders, and the remaining nodes could found a second cluster. By accepting, `node` promises not to take part in
   * one. Sent only to a node whose `NodeInfo` has `canWitness`.
   */
  | { readonly kind: 'witness'; readonly founding: Founding; readonly node: NodeDescriptor }
  /** All founders have accepted: the cluster exists. */
  | { readonly kind: 'founded'; readonly founding: Founding }
  /** Tells an invited node that it has been made a member of the cluster with this founding. */
  | { readonly kind: 'welcome'; readonly founding: Founding }
  /**
   * Asks that `node` be made a member. Answer: `JoinAnswer`. A member that does not lead passes the request on to the
   * leader, and sets `passedOn`. Such a request is not passed on again, so it cannot go in circles (H30 in
   * docs/internals/hazards.md).
   */
  | { readonly kind: 'join'; readonly node: NodeDescriptor; readonly passedOn: boolean }

/** What a node says about itself in answer to `who`. */
export interface NodeInfo extends NodeDescriptor {
  /** The founding that the node has accepted, or by which its cluster was created. Null if it has neither. */
  readonly founding: Founding | null
  /** Null while it belongs to no cluster. */
  readonly clusterId: string | null
  /** Whether the node may be sent the request `witness`. */
  readonly canWitness?: boolean
  /**
   * For how many milliseconds the node has been getting answers from DNS. It has had its address at least that long.
   * The asker uses this to tell whether a cached DNS answer may be older than the node (`NodeSearch.cacheDoubt`).
   */
  readonly searchedMs?: number
  /**
   * If true, the node has known a leader of its cluster since it started. A restarted member asks for this, as evidence
   * that its cluster has gone on running while it was down. See `OtherClusters.isSurvivor`.
   */
  readonly isSurvivor?: boolean
}

/**
 * The answer to `join`. The founding tells the new member the cluster's id, and the members that the log begins with.
 */
export interface JoinAnswer {
  readonly founding: Founding
}

export const encodeJoinRequest = (request: JoinRequest): Uint8Array => encodeMessage('join', request)

/** Throws `MalformedError`. */
export function decodeJoinRequest(bytes: Uint8Array): JoinRequest {
  const value = record(decodeMessage('join', bytes))
  switch (value['kind']) {
    case 'who':
      return { kind: 'who' }
    case 'accept':
    case 'founded':
    case 'welcome':
      return { kind: value['kind'], founding: founding(value['founding']) }
    case 'witness':
      return { kind: 'witness', founding: founding(value['founding']), node: readDescriptor(value['node']) }
    case 'join':
      return { kind: 'join', node: readDescriptor(value['node']), passedOn: value['passedOn'] === true }
    default:
      throw new MalformedError('expected a known request', 0)
  }
}

/** Encodes a successful answer. Pass `undefined` to confirm a request that has no result. */
export const encodeAnswer = (answer: NodeInfo | JoinAnswer | undefined): Uint8Array =>
  encodeMessage('join', { ok: answer ?? null })

export const encodeError = (error: unknown): Uint8Array => encodeMessage('join', { no: refusalOf(error) })

/**
 * Checks an answer that has no result. Throws the other node's error if the answer is a refusal, and `MalformedError`
 * if it is invalid. `decodeNodeInfo` and `decodeJoin` throw in the same way.
 */
export function decodeConfirmation(bytes: Uint8Array): void {
  openAnswer(bytes)
}

export function decodeNodeInfo(bytes: Uint8Array): NodeInfo {
  const value = record(openAnswer(bytes))
  const { clusterId, searchedMs } = value
  return {
    ...readDescriptor(value),
    founding: value['founding'] === null ? null : founding(value['founding']),
    clusterId: clusterId === null ? null : text(clusterId),
    ...(value['canWitness'] === true && { canWitness: true }),
    ...(typeof searchedMs === 'number' && searchedMs >= 0 && { searchedMs }),
    ...(value['isSurvivor'] === true && { isSurvivor: true }),
  }
}

export const decodeJoin = (bytes: Uint8Array): JoinAnswer => {
  const value = record(openAnswer(bytes))
  return { founding: founding(value['founding']) }
}

function openAnswer(bytes: Uint8Array): unknown {
  const value = record(decodeMessage('join', bytes))
  if (value['no'] === undefined) return value['ok']
  const no = record(value['no'])
  throw errorOf({
    code: text(no['code']),
    message: text(no['message']),
    outcome: no['outcome'] === 'not-applied' ? 'not-applied' : 'unknown',
    retryable: no['retryable'] === true,
  })
}

// ------------------------------------------------------------------------------------------- shapes

function record(value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value === 'object' && value !== null) return value as Readonly<Record<string, unknown>>
  throw new MalformedError('expected a record', 0)
}

function text(value: unknown): string {
  if (typeof value === 'string' && value.length <= 1024) return value
  throw new MalformedError('expected a string of at most 1024 characters', 0)
}

function readDescriptor(value: unknown): NodeDescriptor {
  const { name, incarnation, address } = record(value)
  return { name: text(name), incarnation: text(incarnation), address: text(address) }
}

function founding(value: unknown): Founding {
  const { id, by, attempt, members, foundedAt, awaitsState } = record(value)
  const { name, incarnation } = record(by)
  if (!Array.isArray(members) || members.length === 0 || members.length > 64) {
    throw new MalformedError('expected 1 to 64 founders', 0)
  }
  if (!Number.isSafeInteger(attempt)) throw new MalformedError('expected a count of attempts', 0)
  if (typeof foundedAt !== 'number' || !Number.isFinite(foundedAt))
    throw new MalformedError('expected a time', 0)
  return {
    id: text(id),
    by: { name: text(name), incarnation: text(incarnation) },
    attempt: attempt as number,
    members: members.map(readDescriptor),
    foundedAt,
    ...(awaitsState === true && { awaitsState }),
  }
}
