/** Refuses the headers of a write that its route would ignore, because the client relies on them. */
import { abridge, type Route, type RouteCall } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { onlyReads } from './etags.ts'

const NO_CONDITION =
  'cannot check it. To write several keys under a condition, use "compare" of POST /api/v1/txn'

/** The headers that change what a write means, each with the end of the sentence that refuses it. */
const HEADERS = Object.entries({
  'If-Match': NO_CONDITION,
  'If-None-Match': NO_CONDITION,
  'Idempotency-Key': 'cannot recognize a repeated request. Send the request without it',
  'Content-Range': 'cannot write a part. Send the whole body',
}).map(([name, reason]) => ({ field: name.toLowerCase(), name, reason }))

/**
 * A route shows that it honours a header by listing it in `headers`.
 *
 * @throws HttpError `INVALID_REQUEST`
 */
export function refuseIgnoredHeaders(route: Route, headers: RouteCall['headers']): void {
  if (onlyReads(route)) return
  for (const { field, name, reason } of HEADERS) {
    const value = headers[field]
    if (value === undefined || route.headers?.[field] !== undefined) continue
    const text = `${name}: found ${abridge(String(value))}, expected no such header, because this route ${reason}`
    throw new HttpError('INVALID_REQUEST', text)
  }
}
