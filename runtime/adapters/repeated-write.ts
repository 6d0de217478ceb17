/**
 * Repeats a write of an adapter whose connection or leader was lost, within the deadline of its store. The libraries do not
 * repeat, and some report success before the write has ended.
 *
 * A request id for each write would fill the table of request ids, so the lost attempt may have taken effect as well. The
 * adapter says what is safe to send then. A repetition never follows a later write to the same key through the same store.
 */
import type { Store } from '../../core/api/store.ts'
import type { TxnOperation } from '../../core/api/types.ts'
import { codesOf } from '../../core/base/temporary-errors.ts'
import { Backoff, sleep, withDeadline } from '../../core/base/time.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { limitsOf } from '../../core/base/call-limits.ts'
import { systemPorts } from '../system/system-ports.ts'

const PAUSE = { firstMs: 20, maxMs: 250 } as const
/** At most so many writes of one store wait for a repetition. Further ones fail with their first error. */
const MAX_WAITING = 16_384

const LOST = codesOf(['connectionLost'])
/** `STOPPED` is also the error of a store that the application has closed. */
const UNAVAILABLE = codesOf(['noLeader', 'nodeUnavailable'], { except: ['STOPPED'] })

/** What a repetition knows of the earlier attempts. Whatever their outcome, others may have written since. */
export interface Failure {
  /** The first error whose outcome is unknown, or else the latest. */
  readonly error: ConcordError
  /** The deadline of the write, in ms from its first attempt. */
  readonly timeoutMs: number
}

export interface RepeatableWrite<R> {
  /** Writes to one key replace each other. Undefined for a write that neither replaces another nor is replaced. */
  readonly key: string | undefined
  /** Makes one attempt. With a `key`, it must call the store before it awaits anything. */
  attempt(store: Store, failure: Failure | undefined): Promise<R>
  /** It is repeated even after a later write to its key. */
  readonly isFinal?: boolean | undefined
  /** It is also repeated if it finds no node at first. Other writes then fail at once, as the reads beside them do. */
  readonly awaitsNode?: boolean | undefined
}

export type Put = Extract<TxnOperation, { readonly op: 'put' }>

interface Pending {
  /** The result of the next write to the same key. */
  successor: Promise<unknown> | undefined
}

interface StoreWrites {
  /** The latest write to each key, while it is in progress. */
  readonly latest: Map<string, Pending>
  waiting: number
}

const writesByStore = new WeakMap<Store, StoreWrites>()

/**
 * Resolves with the result of the attempt that succeeds, or with undefined if a later write to the key has succeeded in its place.
 * The error has `outcome: 'unknown'` if any attempt may have taken effect.
 */
export function writeRepeatedly<R>(store: Store, write: RepeatableWrite<R>): Promise<R | undefined> {
  const writes = writesByStore.get(store) ?? { latest: new Map<string, Pending>(), waiting: 0 }
  writesByStore.set(store, writes)
  const { key } = write
  const pending: Pending = { successor: undefined }
  const startedMs = systemPorts.clock.monotonicMs()
  const result = write.attempt(store, undefined).catch(async (error: unknown) => {
    if (!isTemporary(error, write.awaitsNode === true) || writes.waiting >= MAX_WAITING) throw error
    writes.waiting++
    try {
      return await repeat(store, write, pending, startedMs, error)
    } finally {
      writes.waiting--
    }
  })
  if (key === undefined) return result
  const earlier = writes.latest.get(key)
  if (earlier !== undefined) earlier.successor = result
  writes.latest.set(key, pending)
  return result.finally(() => {
    if (writes.latest.get(key) === pending) writes.latest.delete(key)
  })
}

async function repeat<R>(
  store: Store,
  write: RepeatableWrite<R>,
  pending: Pending,
  startedMs: number,
  firstError: ConcordError,
): Promise<R | undefined> {
  const { clock } = systemPorts
  const { timeoutMs, signal } = limitsOf(store)
  const leftMs = (): number => Math.floor(startedMs + timeoutMs - clock.monotonicMs())
  const backoff = new Backoff(PAUSE.firstMs, PAUSE.maxMs)
  let failure: Failure | undefined
  let error: unknown = firstError
  while (isTemporary(error, true)) {
    if (failure?.error.outcome !== 'unknown') failure = { error, timeoutMs }
    const pauseMs = backoff.next()
    if (leftMs() <= pauseMs) break
    try {
      await sleep(clock, pauseMs, { signal })
      if (pending.successor === undefined || write.isFinal === true)
        return await write.attempt(store.with({ timeoutMs: Math.max(1, leftMs()) }), failure)
      const succeeded = pending.successor.then(
        () => true,
        () => false,
      )
      if (await withDeadline(clock, Math.max(1, leftMs()), succeeded, () => false, { signal }))
        return undefined
      break
    } catch (next) {
      error = next
      // A conditional repetition that found nothing to replace.
      if (next === failure?.error) break
    }
  }
  if (failure?.error.outcome !== 'unknown') throw error
  throw error instanceof AbortError ? new AbortError(error.cause, 'unknown') : failure.error
}

function isTemporary(error: unknown, awaitsNode: boolean): error is ConcordError {
  if (!ConcordError.is(error)) return false
  if (LOST.has(error.code) || (error.code === 'STOPPED' && error.outcome === 'unknown')) return true
  return awaitsNode && UNAVAILABLE.has(error.code) && error.retryable
}

/**
 * The repetition of a put that must not undo a deletion. An absent key may have been deleted since the first
 * attempt, so only a key that exists is written.
 *
 * @throws the error of the lost attempt, if the key is absent.
 */
export async function replaceOnly(store: Store, put: Put, { error }: Failure): Promise<void> {
  // A compare can only ask for absence, so the write is the other branch.
  const compare = [{ key: put.key, revision: 0 }]
  if ((await store.txn({ compare, success: [], failure: [put] })).succeeded) throw error
}

/** Resolves with false only if the key is known not to have existed. */
export async function deleteRepeatedly(db: Store, key: string): Promise<boolean> {
  const attempt = async (store: Store, failure: Failure | undefined): Promise<boolean> =>
    (await store.delete(key)).deleted || failure?.error.outcome === 'unknown'
  return (await writeRepeatedly(db, { key, attempt })) ?? true
}
