/**
 * Applies `If-Match` and `If-None-Match` to the writes of one key that `putIf` and `deleteIf` do not cover: a touch, a revert
 * and the console's save. Each of these writes can atomically compare the key with one revision. A header may accept several
 * revisions, so this file chooses the one to compare with.
 */
import {
  ConcordError,
  type Entry,
  isAnswer,
  type OfferedRoute,
  type Route,
  type RouteCall,
  type TouchResult,
} from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { type AcceptedRevisions, acceptedRevisions, accepts, conditionError, NO_REVISION } from './etags.ts'
import { conditionFailed, conditions } from './schemas.ts'
import { writeOptionsOf } from './write-options.ts'

/** Sets the TTL of a key if the condition of the request holds, or if the request has none. */
export async function touchIf(call: RouteCall, key: string, ttl: number): Promise<TouchResult> {
  const accepted = acceptedRevisions(call)
  const options = writeOptionsOf(call)
  if (accepted === undefined || accepted === '*') {
    // A plain touch already applies only to a key that exists.
    const result = await call.store.touch(key, ttl, options)
    if (accepted === '*' && !result.touched) throw conditionError(call, key, undefined)
    return result
  }
  const { succeeded, results } = await writeAtAccepted(call, key, accepted, (revision) =>
    call.store.txn(
      { compare: [{ key, revision }], success: [{ op: 'touch', key, ttl }], failure: [{ op: 'get', key }] },
      { ...options, ...call.memory.options },
    ),
  )
  if (!succeeded) throw conditionError(call, key, (results[0] as { entry: Entry | undefined }).entry)
  return results[0] as TouchResult
}

/** The routes of built-in plugins that take `key` and `ifRevision` in their body, and answer with `ok`. */
const WITH_IF_REVISION: ReadonlySet<string> = new Set(['event-stream /revert', 'console /console/save'])

/** Lets a route of that list take its condition from the headers, too. Returns any other route as it is. */
export function withConditionHeaders(offered: OfferedRoute): OfferedRoute {
  const { plugin, route } = offered
  if (!WITH_IF_REVISION.has(`${plugin} ${route.path}`)) return offered
  const headers = { ...conditions, ...route.headers }
  const responses = { ...route.responses, 412: conditionFailed }
  return { plugin, route: { ...route, headers, responses, handle: (call) => handleIf(route, call) } }
}

async function handleIf(route: Route, call: RouteCall): Promise<unknown> {
  let accepted = acceptedRevisions(call)
  if (accepted === undefined) return route.handle(call)
  const body = call.body as { readonly key: string; ifRevision?: number | null }
  // The condition in the body must hold as well.
  if (typeof body.ifRevision === 'number')
    accepted = [accepts(accepted, body.ifRevision) ? body.ifRevision : NO_REVISION]
  if (accepted === '*' && call.headers['idempotency-key'] !== undefined) {
    // A retry would compare with a newer revision, so the store would take it for another request.
    const text = 'If-Match: found * together with Idempotency-Key, expected an entity tag such as "1041"'
    throw new HttpError('INVALID_REQUEST', text)
  }
  const result = await writeAtAccepted(call, body.key, accepted, async (revision) => {
    body.ifRevision = revision
    return route.handle(call)
  })
  if (((isAnswer(result) ? result.data : result) as { readonly ok: boolean }).ok) return result
  throw conditionError(call, body.key, await currentEntry(call, body.key))
}

/** Calls `write` with the revision to compare with: the key's current revision if the request accepts that one. */
async function writeAtAccepted<R>(
  call: RouteCall,
  key: string,
  accepted: AcceptedRevisions,
  write: (revision: number) => Promise<R>,
): Promise<R> {
  if (accepted !== '*' && accepted.length === 1) return write(accepted[0]!)
  const current = (await currentEntry(call, key))?.revision ?? 0
  const others = accepted === '*' ? [] : [...new Set(accepted)]
  let revision = accepts(accepted, current) ? current : NO_REVISION
  for (;;) {
    try {
      return await write(revision)
    } catch (error) {
      // This may be a retry whose first attempt compared with another revision of the list. Only that revision gets the
      // result of the first attempt.
      if (!ConcordError.is(error) || error.code !== 'REQUEST_ID_REUSED' || others.length === 0) throw error
      revision = others.pop()!
    }
  }
}

const currentEntry = ({ store, memory }: RouteCall, key: string): Promise<Entry | undefined> =>
  store.getEntry(key, { consistency: 'leader', ...memory.options })
