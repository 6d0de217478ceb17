/** Schemas that several routes share, and the parameters that all reads or all writes accept. */
import type { JsonSchema, RouteHeader, RouteResponse } from '../../../core/plugin.ts'

export const key = {
  type: 'string',
  description:
    '1 to 1024 bytes of UTF-8. In a path, write each `/` as `%2F` if the key ends like a route (`a/ttl`), or has a segment that is empty, `.` or `..`. Otherwise that is optional.',
} as const

export const anyJson = {
  description:
    'Any JSON. Types that JSON lacks are written as objects: {"$date": …}, {"$bigint": "…"}, {"$bytes": base64}, {"$map": [[…]]}, {"$set": […]}, {"$number": "NaN"}. An ordinary object that looks like one of these is escaped with one more $.',
} as const

export const ttl = {
  type: 'number',
  exclusiveMinimum: 0,
  description: 'Seconds until the key expires; fractions are allowed.',
} as const

/** For the body of a write: accepts null, so that the TTL from a read can be written back. */
export const ttlOrNone = {
  type: ['number', 'null'],
  exclusiveMinimum: 0,
  description: 'Seconds until the key expires; fractions are allowed. null: it does not expire.',
} as const

export const ttlOrNull = {
  type: ['number', 'null'],
  description: 'Seconds until the key expires; null: it does not expire.',
} as const

export const revision = {
  type: 'integer',
  minimum: 0,
  description: 'Number of a change in the whole store; never decreases.',
} as const

export const timeoutMs = {
  type: 'integer',
  minimum: 1,
  maximum: 2_147_483_647,
  description: 'Deadline of the call, in milliseconds. Default: the deadline in the config of the node.',
} as const

const forward = {
  type: 'string',
  enum: ['never'],
  description:
    '`never`: a follower does not forward the request, but responds with 307 and the URL of the leader in `Location`; with 503 if that URL is not known.',
} as const

const readQuery = {
  consistency: {
    type: 'string',
    enum: ['leader', 'strong', 'eventual'],
    description:
      '`leader`: linearizable while clock drift stays within bounds. `strong`: linearizable without relying on clocks. `eventual`: the state of the node that responds.',
  },
  timeout_ms: timeoutMs,
  forward,
  min_revision: { ...revision, description: 'Waits until the node that responds has reached this revision.' },
} as const

/** Not a header: nodes of earlier versions would ignore that, but they refuse an unknown parameter. COMPAT(wire, 1d2f6fa6) */
const guard = {
  type: 'string',
  description:
    '`CREATE_REVISION:KEY`: the write is applied only while this key exists with this `createRevision`; otherwise 409 `GUARD_FAILED`.',
} as const

const writeQuery = { timeout_ms: timeoutMs, forward, guard } as const

export function object(properties: Record<string, unknown>, required: readonly string[] = []): JsonSchema {
  return { type: 'object', additionalProperties: false, properties, required }
}

/** The query of a read, with additional parameters. */
export const reading = (more: Record<string, unknown> = {}, required: readonly string[] = []): JsonSchema =>
  object({ ...readQuery, ...more }, required)

/** The query of a write, with additional parameters. */
export const writing = (more: Record<string, unknown> = {}, required: readonly string[] = []): JsonSchema =>
  object({ ...writeQuery, ...more }, required)

/** The query of a read that has a body, with additional parameters. */
export const posting = (more: Record<string, unknown>): JsonSchema =>
  object({ timeout_ms: timeoutMs, forward, ...more })

export const idempotencyKey: Record<string, RouteHeader> = {
  'idempotency-key': {
    description:
      'Retries with the same key are applied only once; the same key with a different request is 422.',
    schema: { type: 'string', minLength: 1, maxLength: 128 },
  },
}

export const atRevision: RouteResponse['headers'] = {
  'concord-revision': { description: 'The revision of the store at which the response is valid.' },
}

export const written: RouteResponse = {
  description: 'Durable on a quorum, and visible to every later linearizable read.',
  schema: object({ revision }, ['revision']),
  headers: {
    etag: { description: 'The revision of the key.' },
    ...atRevision,
  },
}

export const notFound: RouteResponse = { description: 'The key is absent, or has expired.' }
export const conditionFailed: RouteResponse = {
  description:
    'The condition does not hold. If the key exists, `ETag` is its current revision, and `details` has its `revision`, `value` and `ttl`.',
  headers: { etag: { description: 'The current revision of the key.' } },
}

/** The headers of every route that writes one key. */
export const conditions = {
  'if-match': {
    description: 'Only if the key has one of these revisions; * matches any.',
    schema: { type: 'string' },
  },
  'if-none-match': { description: '`*`: only if the key is absent.', schema: { type: 'string' } },
}
