/**
 * Runs a call of the store from its declaration (key-operations.ts, cluster-operations.ts). It reports the start of the
 * call to event listeners and tracing, checks the options, runs the call in its caller's order, and reports the end.
 *
 * fast-paths.ts has shortcuts for `put`, `get` and `getEntry`. Its table says how they deal with each of these steps.
 */
import type { EntriesOptions, Entry, Key } from '../../../core/api/types.ts'
import { nameKeyIn } from '../../../core/base/arguments.ts'
import type { ConcordError } from '../../../core/errors.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import { type Observer, observe } from '../../node/waiters.ts'
import { callRecord } from '../options/call-record.ts'
import { OPTIONS } from '../options/call-options.ts'
import type { StoreOperation } from './store-operation.ts'
import { runInOrder } from './store-calls.ts'
import { readEntries } from '../read/read-range.ts'
import { isInvalidCall } from './reported-call.ts'
import type { ViewRevision } from '../read/view-revision.ts'
import type { StoreContext } from './store-context.ts'

/** A call as it was made. For `put(key, value, options)`, `first` is the key and `second` is the value. */
interface Invocation {
  readonly operation: StoreOperation
  readonly first: unknown
  readonly second?: unknown
  readonly options: object | undefined
  /** Set if the call is traced. */
  readonly span: FollowedCall | undefined
}

/** Runs a call, inside its span if it has one. Errors become rejections. */
export function runCall(store: StoreContext, invocation: Invocation): Promise<unknown> {
  const { operation, span } = invocation
  // `bind`, because a closure would make V8 allocate a context even for a call that is not traced.
  const result =
    span === undefined ? start(store, invocation) : span.run(start.bind(undefined, store, invocation))
  if (operation.effect === 'read') return result

  const heldResult = holdAnswer(store, result)
  return store.scope === undefined ? heldResult : reportChange(heldResult, store.scope.onChange)
}

function start(store: StoreContext, invocation: Invocation): Promise<unknown> {
  const { operation, first, second, options, span } = invocation
  const event = operation.event === undefined ? undefined : store.events.own(operation.event)
  const report = store.startReport(operation, event, first, options, span)
  try {
    const call = store.checkReported(operation, options, report)
    return observe(runInOrder(store, { backend: store.backend, operation, call, first, second }), report)
  } catch (error) {
    return rejectCall(error, operation.keys?.(first), report)
  }
}

/** See `KvParts.hold`. */
export const holdAnswer = <R>({ parts }: StoreContext, result: Promise<R>): Promise<R> =>
  parts.hold === undefined ? result : parts.hold(result)

/**
 * Turns a thrown error into a rejection. It adds the call's key to the error where that applies, and tells the
 * observer.
 */
export function rejectCall(
  error: unknown,
  keys: Key | readonly Key[] | undefined,
  observer: Observer | undefined,
): Promise<never> {
  const named = nameKeyIn(error, keys)
  observer?.failed(named)
  return Promise.reject(named)
}

/** Tells the operation of a scoped store when its call has written something, or may have. */
async function reportChange(result: Promise<unknown>, changed: () => void): Promise<unknown> {
  try {
    const done = await result
    changed()
    return done
  } catch (error) {
    if ((error as Partial<ConcordError> | undefined)?.outcome === 'unknown') changed()
    throw error
  }
}

const ENTRIES = { name: 'entries', effect: 'read' } as const

/**
 * Runs and reports a call of `entries`. As this is a generator, even invalid options throw only at the first `next`.
 */
export async function* runEntries<T>(
  store: StoreContext,
  options: EntriesOptions | undefined,
  viewRevision: ViewRevision,
): AsyncGenerator<Entry<T>, undefined, undefined> {
  const span = store.startSpan('entries')
  const record = callRecord(ENTRIES, store.caller, store.within)
  const hasListeners = span !== undefined || store.events.isWanted()
  const begun = hasListeners ? store.events.begin(record, span) : undefined
  let records = 0
  let error: unknown
  try {
    const call = store.check(options, OPTIONS.entries, { record })
    record.consistency = call.consistency
    for await (const entry of readEntries(store.backend, call, viewRevision)) {
      records++
      yield entry as Entry<T>
    }
    return undefined
  } catch (thrown) {
    error = thrown
    if (hasListeners && isInvalidCall(thrown)) record.actor ??= store.actorOf(record.operation, options)
    throw thrown
  } finally {
    begun?.ended({ error, revision: viewRevision.revision, records })
  }
}
