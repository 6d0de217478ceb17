/**
 * Validates the result of a `write` tap: it must have the authorized operations on the same keys in the same order, and
 * may have other values and TTLs. Only known fields are read, each once, so that later changes to the plugin's objects
 * have no effect.
 */
import type { Write, WriteRequest } from '../api/hook-events.ts'
import { MAX_TTL_SECONDS } from '../base/time.ts'

/** Undefined if the result is not a valid rewrite. May throw errors of the plugin's getters. */
export function rewrite(request: WriteRequest, returned: unknown): WriteRequest | undefined {
  if (returned === request) return request
  const found = (returned as Partial<WriteRequest> | null)?.writes
  if (!Array.isArray(found) || found.length !== request.writes.length) return undefined
  const writes: Write[] = []
  for (const [at, before] of request.writes.entries()) {
    const write = rewritten(before, found[at] as Partial<Write> | null | undefined)
    if (write === undefined) return undefined
    writes.push(write)
  }
  return { ...request, writes }
}

function rewritten(before: Write, after: Partial<Write> | null | undefined): Write | undefined {
  if (after?.op !== before.op || after.key !== before.key) return undefined
  if (before.op === 'delete') return before
  const given = 'ttlMs' in after ? after.ttlMs : undefined
  const ttlMs = given === undefined ? undefined : ttlOf(given)
  if (ttlMs === undefined && (given !== undefined || before.op === 'touch')) return undefined
  const { key } = before
  switch (before.op) {
    case 'put': {
      const { value } = after as { readonly value?: unknown }
      return ttlMs === undefined ? { op: 'put', key, value } : { op: 'put', key, value, ttlMs }
    }
    case 'touch':
      return { op: 'touch', key, ttlMs: ttlMs as number }
    case 'increment':
      return { op: 'increment', key, by: before.by, ttlMs }
  }
}

/** As the TTL of a call: at least a millisecond, and at most a hundred years. */
function ttlOf(found: unknown): number | undefined {
  const isTtl = typeof found === 'number' && found > 0 && found <= MAX_TTL_SECONDS * 1000
  return isTtl ? Math.max(1, Math.round(found)) : undefined
}
