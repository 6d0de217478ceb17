/**
 * The messages with which nodes found a cluster or join one, before they share its log. Every field is checked: the
 * other side may run another version, or belong to another cluster. The protocols are in cluster/bootstrap.ts and
 * cluster/member-admission.ts.
 */
import { MalformedError } from '../../../core/codec/bytes.ts'
import type { Founding, NodeDescriptor } from '../../ports.ts'
import { errorOf, refusalOf } from './refusal.ts'
import { decodeMessage, encodeMessage } from './value-message.ts'

export type JoinRequest =
  | { readonly kind: 'who' }
  /** Accept this founding, durably, and no other until its coordinator has withdrawn it. */
  | { readonly kind: 'accept'; readonly founding: Founding }
  /** The same promise from a node that is not among the founders. Only for a node that has `canWitness`. */
  | { readonly kind: 'witness'; readonly founding: Founding; readonly node: NodeDescriptor }
  /** All founders have accepted: the cluster exists. */
  | { readonly kind: 'founded'; readonly founding: Founding }
  /** You have been made a member of the cluster with this founding. */
  | { readonly kind: 'welcome'; readonly founding: Founding }
  /** Asks to join. `passedOn`: by a member that does not lead; it is not passed on again (H30). */
  | { readonly kind: 'join'; readonly node: NodeDescriptor; readonly passedOn: boolean }

export interface NodeInfo extends NodeDescriptor {
  /**
   * The founding that it has accepted, or by which its cluster was created; null for an empty node, and one
   * that joined.
   */
  readonly founding: Founding | null
  /** Null while it belongs to no cluster. */
  readonly clusterId: string | null
  /** It knows the request `witness`. */
  readonly canWitness?: boolean
  /** See `NodeSearch.searchedMs`. */
  readonly searchedMs?: number
  /** See `OtherClusters.isSurvivor`. */
  readonly isSurvivor?: boolean
}

/** What a node needs to be a member: the cluster, and the membership that its log begins with. */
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

/** `undefined` is the answer that only confirms. */
export const encodeAnswer = (answer: NodeInfo | JoinAnswer | undefined): Uint8Array =>
  encodeMessage('join', { ok: answer ?? null })

export const encodeError = (error: unknown): Uint8Array => encodeMessage('join', { no: refusalOf(error) })

/** Like the next two decoders, throws the error of a refusal, or `MalformedError`. */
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
