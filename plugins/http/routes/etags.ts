/**
 * ETags are revisions (RFC 9110, 8.8.3): `If-Match: "1041"` is compare-and-swap, `If-None-Match: *` creates a key
 * only if it is absent, and a GET with `If-None-Match` gets 304 while the key is unchanged. A value as text or as bytes
 * has an ETag of its own, by which caches tell it from the JSON; for a write, all of them stand for the revision.
 */
import {
  type ConditionalResult,
  type Entry,
  type Route,
  type RouteCall,
  toJson,
  abridge,
} from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'

/** The condition of a write; undefined if it has none. */
export type WriteCondition =
  | { readonly ifRevision: number }
  | { readonly ifAbsent: true }
  | { readonly condition: (value: unknown, entry: Entry) => boolean }

/** No key has this revision. */
export const NO_REVISION = Number.MAX_SAFE_INTEGER

const ENTITY_TAG = /^"(\d{1,15})(?:-\w+)?"$/

/** @param form names a representation that is not JSON. */
export const etagOf = (revision: number, form?: string): string =>
  form === undefined ? `"${revision}"` : `"${revision}-${form}"`

export const onlyReads = ({ effect, method }: Route): boolean =>
  effect === undefined ? method === 'GET' : effect === 'read'

/** The condition of a request, as options of `putIf` and `deleteIf`. Throws like `acceptedRevisions`. */
export function writeCondition(call: RouteCall): WriteCondition | undefined {
  const accepted = acceptedRevisions(call)
  if (accepted === undefined) return undefined
  if (call.headers['if-none-match'] !== undefined) return { ifAbsent: true }
  if (accepted !== '*' && accepted.length === 1) return { ifRevision: accepted[0]! }
  return { condition: (_value, { revision }) => accepts(accepted, revision) }
}

/** The revisions that a key may have for a write to be applied. 0 stands for an absent key, and `*` for any key that exists. */
export type AcceptedRevisions = readonly number[] | '*'

export const accepts = (accepted: AcceptedRevisions, revision: number): boolean =>
  accepted === '*' ? revision > 0 : accepted.includes(revision)

/**
 * Undefined if the request has no condition.
 *
 * @throws HttpError `INVALID_REQUEST` - both headers are given, or a tag has an invalid form.
 */
export function acceptedRevisions({ headers }: RouteCall): AcceptedRevisions | undefined {
  const match = headerText(headers['if-match'])
  const noneMatch = headerText(headers['if-none-match'])
  if (match !== undefined && noneMatch !== undefined) {
    throw new HttpError('INVALID_REQUEST', 'If-Match and If-None-Match: expected one of them')
  }
  if (noneMatch !== undefined) {
    if (noneMatch === '*') return [0]
    throw new HttpError(
      'INVALID_REQUEST',
      'If-None-Match: expected *, which writes only if the key is absent',
    )
  }
  if (match === undefined || match === '*') return match
  return match.split(',').map((tag) => revisionIn(tag.trim()))
}

function revisionIn(tag: string): number {
  const match = ENTITY_TAG.exec(tag)
  // A weak tag, or one of another server, is valid and matches nothing.
  if (match !== null) return Number(match[1])
  if (/^(W\/)?"[^"]*"$/.test(tag)) return NO_REVISION
  throw new HttpError(
    'INVALID_REQUEST',
    'If-Match: expected * or entity tags in double quotes, such as "1041"',
  )
}

/** Whether the client of a GET already has the representation with this ETag. */
export function isUnchanged({ headers }: RouteCall, etag: string): boolean {
  const tags = headerText(headers['if-none-match'])
  if (tags === undefined) return false
  return tags === '*' || tags.split(',').some((tag) => tag.trim().replace(/^W\//, '') === etag)
}

/** @throws HttpError `CONDITION_FAILED` */
export function revisionOrThrow(result: ConditionalResult, key: string, call: RouteCall): number {
  if (result.ok) return result.revision
  throw conditionError(call, key, result.current, result.reason)
}

/** The response 412, with the current ETag, and with the current value in its details. */
export function conditionError(
  call: RouteCall,
  key: string,
  current: Entry | undefined,
  reason = current === undefined ? 'absent' : 'if-none-match' in call.headers ? 'present' : 'changed',
): HttpError {
  const keyState = current === undefined ? 'it is absent' : `it is at revision ${current.revision}`
  const message = `the condition on ${JSON.stringify(key)} does not hold: ${keyState}${weakTagHint(call)}`
  const details = {
    reason,
    revision: current?.revision ?? 0,
    ...(current !== undefined && { value: toJson(current.value), ttl: current.ttl }),
  }
  return new HttpError('CONDITION_FAILED', message, {
    details,
    headers: current === undefined ? {} : { etag: etagOf(current.revision) },
  })
}

/** `If-Match` compares strongly (RFC 9110, 13.1.1), and proxies that compress a response make its ETag weak. */
function weakTagHint({ headers }: RouteCall): string {
  const weak = /W\/("[^"]*")/.exec(headerText(headers['if-match']) ?? '')
  return weak === null
    ? ''
    : `. The weak tag ${abridge(weak[0])} in If-Match matches no revision; send ${abridge(weak[1]!)}. Proxies that compress responses make tags weak`
}

const headerText = (header: string | string[] | undefined): string | undefined =>
  Array.isArray(header) ? header.join(', ') : header
