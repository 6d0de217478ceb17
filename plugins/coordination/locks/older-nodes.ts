/**
 * Calls `locks.enqueue` at a node of any version. An older node refuses the input fields that it does not know.
 * COMPAT(wire, a02cb9ec)
 */
import { ConcordError, type MethodContext } from '../../../engine/plugin.ts'
import type { LockOperations } from './operations.ts'

type Enqueue = LockOperations['enqueue']

/** A lock works without these fields: a try then joins the queue, and leaves it again. */
const NEWER_FIELDS: readonly unknown[] = ['process', 'isTry']
/** After this time the fields are sent again: the node may have been upgraded, or the client may use another. */
const OMIT_MS = 60_000

/** Until when the fields are omitted, by the signal of a store's handle. */
const omittedUntilMs = new WeakMap<AbortSignal, number>()

const isUnknownField = (error: unknown): boolean =>
  ConcordError.is(error) &&
  error.code === 'INVALID_ARGUMENT' &&
  NEWER_FIELDS.includes(error.details?.['field'])

export async function enqueueAtAnyVersion(
  { store, clock, signal }: Pick<MethodContext, 'store' | 'clock' | 'signal'>,
  input: Parameters<Enqueue>[0],
): ReturnType<Enqueue> {
  const untilMs = omittedUntilMs.get(signal)
  if (untilMs === undefined || clock.monotonicMs() >= untilMs) {
    try {
      return await store.locks.enqueue(input)
    } catch (error) {
      if (!isUnknownField(error)) throw error
      omittedUntilMs.set(signal, clock.monotonicMs() + OMIT_MS)
    }
  }
  const olderFields = Object.entries(input).filter(([field]) => !NEWER_FIELDS.includes(field))
  return store.locks.enqueue(Object.fromEntries(olderFields) as typeof input)
}
