/**
 * Optimistic concurrency for what only the caller's process can evaluate: `expected`, `condition` and transaction
 * functions. They are evaluated here on a linearizable read, and committed if the revisions are unchanged;
 * otherwise they are evaluated again. So the log never contains functions or expected values.
 *
 * Calls of one store that change the same keys wait for each other (key-locks.ts). Only a run of a transaction function
 * shows which keys it changes, so the first run takes its locks at the commit. If it has to wait there, it runs again.
 *
 * Works with any store, embedded or remote: it only reads and commits data.
 */
import { nameKeyIn } from '../../base/arguments.ts'
import { discardPromise } from '../../base/guards.ts'
import { copyArgument } from '../../codec/copy-argument.ts'
import { checkKey, deepEqualValues } from '../../codec/index.ts'
import { AbortError, ConcordError, type ErrorCode } from '../../errors.ts'
import { add } from '../../machine/index.ts'
import { checkFields } from '../../base/arguments.ts'
import { NO_DETAILS } from '../call-options.ts'
import type { KeyLocks, LockOwner } from './key-locks.ts'
import { type ComparedRead, type KeyRevision, ReadSet } from './read-set.ts'
import { type RejectionTracker, TrackedPromise } from './tracked-promise.ts'
import { copyOf } from '../write/copied-values.ts'
import type {
  ConditionalResult,
  Entry,
  IncrementOptions,
  Key,
  Transaction,
  TxnOperation,
  TxnRequest,
  TxnResult,
  Value,
} from '../../api/types.ts'

export type TxnFunction<R = unknown> = (tx: Transaction) => R | Promise<R>

/** What optimistic calls need of a store; the implementation knows the call's deadline, signal and token. */
export interface OptimisticStore {
  /**
   * Reads `keys` linearizably, and checks at the same moment whether the `earlier` keys still have their revisions.
   *
   * @param owner of the locks, if the node is to lock the keys for the transaction, too.
   */
  read(keys: readonly Key[], earlier: readonly KeyRevision[], owner: LockOwner): Promise<ComparedRead>
  /** The most earlier keys that `read` accepts, if there is a limit. */
  readonly maxCompared?: number
  commit(request: TxnRequest, owner: LockOwner): Promise<TxnResult>
  /** Waits for the caller's own function, until the call ends. */
  within<R>(work: PromiseLike<R>): Promise<R>
  /** Waits for a lock, outside of that function: until the deadline, to the millisecond. */
  untilLocked(lock: Promise<void>): Promise<void>
  /** Milliseconds until the deadline. */
  leftMs(): number
  /** The reason, other than contention, why a call does not end in time, if there is one: a missing leader. */
  obstacle(error: ConcordError): Promise<unknown>
  /** The locks of all transactions that may conflict here. */
  readonly locks: KeyLocks
  /** The call has ended, and the node may forget it. */
  ended?(): void
}

/** Returns the reason to refuse the write, or undefined to permit it. */
export type Precondition = (entry: Entry | undefined) => ConditionalResult | undefined

/** The precondition of `expected: value`. */
export function expecting(expected: unknown): Precondition {
  return (entry) => {
    if (entry === undefined) return { ok: false, reason: 'absent' }
    return deepEqualValues(entry.value, expected)
      ? undefined
      : { ok: false, reason: 'changed', current: entry }
  }
}

/** The precondition of `condition: fn`. An error of the function rejects the call unchanged. */
export function satisfying(condition: (value: never, entry: never) => boolean): Precondition {
  return (entry) => {
    if (entry === undefined) return { ok: false, reason: 'absent' }
    const result: unknown = condition(entry.value as never, entry as never)
    if (typeof result !== 'boolean') {
      // A promise is truthy: an async condition would always hold.
      throw new ConcordError(
        'INVALID_ARGUMENT',
        `condition: returned ${discardPromise(result) ? 'a promise' : typeof result}, expected true or false`,
      )
    }
    return result ? undefined : { ok: false, reason: 'changed', current: entry }
  }
}

/** Commits one write of `key` if `precondition` permits it for the current entry. */
export async function writeIfPermitted(
  store: OptimisticStore,
  key: Key,
  precondition: Precondition,
  write: TxnOperation,
): Promise<ConditionalResult> {
  return withLock(store, key, async (owner) => {
    for (;;) {
      const [entry] = (await owner.during(store.read([key], [], owner))).entries
      const refusal = precondition(entry)
      if (refusal !== undefined) return refusal
      const compare = [{ key, revision: entry === undefined ? 0 : entry.revision }]
      const { succeeded, revision } = await owner.during(store.commit({ compare, success: [write] }, owner))
      if (succeeded) return { ok: true, revision }
      owner.conflicted(key)
      checkTime(store, owner)
      store.locks.reruns++
    }
  })
}

/** Runs a call on one key while it holds the lock of that key. */
export function withLock<R>(
  store: Pick<OptimisticStore, 'locks' | 'untilLocked' | 'leftMs' | 'obstacle' | 'ended'>,
  key: Key,
  call: (owner: LockOwner) => Promise<R>,
): Promise<R> {
  return withLockOwner(store, async (owner) => {
    const lock = owner.acquire([key])
    if (lock !== undefined) {
      await store.untilLocked(lock)
      checkTime(store, owner)
    }
    return call(owner)
  })
}

/** Runs a call as an owner of locks, and releases them at its end. Throws `CONFLICT` when contention made it miss its deadline. */
async function withLockOwner<R>(
  store: Pick<OptimisticStore, 'locks' | 'obstacle' | 'ended'>,
  call: (owner: LockOwner) => Promise<R>,
): Promise<R> {
  const owner = store.locks.newOwner()
  try {
    return await call(owner)
  } catch (error) {
    const key = owner.contended
    if (key === undefined || !isMissedDeadline(error)) throw error
    throw (await store.obstacle(error)) ?? (error.code === 'CONFLICT' ? error : conflict(key, error))
  } finally {
    owner.release()
    store.ended?.()
  }
}

/** A commit that begins with less time left would probably end with an unknown outcome. */
const MIN_COMMIT_MS = 10

/** Throws `CONFLICT` if contention has left the call too little time to commit. */
function checkTime(store: Pick<OptimisticStore, 'leftMs'>, owner: LockOwner): void {
  if (store.leftMs() < MIN_COMMIT_MS && owner.contended !== undefined) throw conflict(owner.contended)
}

/** Codes of a missed deadline. A read on a follower that misses it fails with `NO_LEADER`. */
const DEADLINE_CODES: ReadonlySet<ErrorCode> = new Set(['TIMEOUT', 'NO_LEADER', 'CONFLICT'])

const isMissedDeadline = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && error.outcome === 'not-applied' && DEADLINE_CODES.has(error.code)

export const conflict = (key: Key, cause?: unknown): ConcordError =>
  new ConcordError(
    'CONFLICT',
    `others were changing ${JSON.stringify(key)} until the deadline of this call; nothing was written`,
    { details: { key }, cause },
  )

/**
 * Runs a transaction function until everything that it read is unchanged at its commit.
 *
 * @param record counts the runs.
 */
export async function runTransaction<R>(
  store: OptimisticStore,
  run: TxnFunction<R>,
  record?: { attempts: number },
): Promise<R> {
  return withLockOwner(store, async (owner) => {
    for (;;) {
      if (record !== undefined) record.attempts++
      const attempt = new Attempt(store, owner)
      const done = await runOnce(store, attempt, run)
      if (done !== undefined) return done.value
      checkTime(store, owner)
      store.locks.reruns++
      await attempt.lock()
    }
  })
}

/** Undefined when something that the function has read has changed. */
async function runOnce<R>(
  store: OptimisticStore,
  attempt: Attempt,
  run: TxnFunction<R>,
): Promise<{ readonly value: R } | undefined> {
  let value: R
  try {
    value = await store.within(attempt.run(run))
  } catch (error) {
    attempt.end()
    if (attempt.isInterrupted && !endsCall(error)) return undefined
    throw error
  }
  return !attempt.isInterrupted && (await attempt.commit()) ? { value } : undefined
}

/** Whether the error ends the call even if the attempt was interrupted. */
const endsCall = (error: unknown): boolean =>
  error instanceof AbortError || (ConcordError.is(error) && error.code === 'TIMEOUT')

/**
 * Interrupts a run that needs a key which does not fit its snapshot (read-set.ts). Users see this error only if it escapes from
 * the function as an unhandled rejection, so the message is written for that case.
 */
const RERUN = new Error(
  'Concord interrupted a transaction function in order to run it again, because a key that it had read has changed. ' +
    'If this error is an unhandled rejection, the function started a promise that uses tx, and did not await it at once. ' +
    'Await each such promise where you start it, or several together with "await Promise.all([…])". ' +
    'See "Transactions" in docs/api.md.',
)

/** Up to this many earlier keys, comparing them in every read costs less than the risk of a second request. */
const ALWAYS_COMPARED = 32

/**
 * One run of a transaction function: what it has read so far, and what it will write. Calls take effect in the order in which
 * they were made, whenever the function awaits them.
 */
class Attempt implements Transaction {
  readonly #store: OptimisticStore
  readonly #owner: LockOwner
  readonly #read = new ReadSet()
  /** The keys of the calls that wait for their turn. The first of those calls reads them all in one request. */
  readonly #wanted = new Set<Key>()
  /** Values that the transaction has written, for its own later reads. A sum is known once its increment has had its turn. */
  readonly #written = new Map<Key, () => unknown>()
  readonly #writes: TxnOperation[] = []
  /** Errors of calls. The first that the function has not handled rejects the transaction. */
  readonly #failures: { readonly error: unknown; readonly promise?: TrackedPromise<unknown> }[] = []
  /** Whether a call has needed a key that does not fit the snapshot. The function must then run again. */
  isInterrupted = false
  /** Resolves when all calls so far have ended. */
  #calls: Promise<unknown> = Promise.resolve()
  #stage: 'running' | 'returned' | 'committing' | 'failed' = 'running'

  constructor(store: OptimisticStore, owner: LockOwner) {
    this.#store = store
    this.#owner = owner
  }

  get<T = unknown>(key: Key): Promise<T | undefined> {
    return this.#call('read', () => this.#beginRead([key], ([value]) => value as T | undefined))
  }

  getMany<T = unknown>(keys: readonly Key[]): Promise<(T | undefined)[]> {
    return this.#call('read', () => this.#beginRead(keys, (values) => values as (T | undefined)[]))
  }

  #beginRead<R>(keys: readonly Key[], resultOf: (values: unknown[]) => R): () => Promise<R> {
    const checked = keys.map(checkKey)
    const values = checked.map((key) => this.#valueOf(key))
    for (const key of checked) this.#wanted.add(key)
    return async () => {
      if (!this.isInterrupted) await this.#readFor(checked)
      if (!this.#checkSnapshot(checked)) throw RERUN
      // A copy for each read: the function may change it, and read the key again.
      return resultOf(values.map((value) => copyArgument(value())))
    }
  }

  put(key: Key, value: Value, options: { readonly ttl?: number | null | undefined } = {}): void {
    this.#checkOpen('write')
    checkKey(key)
    checkFields(options, ['ttl'], 'tx.put', NO_DETAILS)
    const kept = copyFor(key, value)
    this.#written.set(key, () => kept)
    this.#writes.push({ op: 'put', key, value: kept, ttl: options.ttl })
  }

  delete(key: Key): void {
    this.#checkOpen('write')
    checkKey(key)
    this.#written.set(key, () => undefined)
    this.#writes.push({ op: 'delete', key })
  }

  increment(key: Key, options?: Pick<IncrementOptions<number>, 'by' | 'ttl'>): Promise<number>
  increment(key: Key, options?: Pick<IncrementOptions, 'by' | 'ttl'>): Promise<number | bigint>
  increment(key: Key, options: Pick<IncrementOptions, 'by' | 'ttl'> = {}): Promise<number | bigint> {
    return this.#call('write', () => {
      const { by, ttl } = options
      const write: TxnOperation = { op: 'increment', key: checkKey(key), by, ttl }
      let value = this.#valueOf(key)
      this.#written.set(key, () => value())
      this.#writes.push(write)
      this.#wanted.add(key)
      return async () => {
        try {
          if (!this.#mustStop) await this.#readFor([key])
          if (!this.#checkSnapshot([key]) && this.#mustStop) throw RERUN
          const sum = sumOf(key, value(), by ?? 1)
          value = () => sum
          return sum
        } catch (error) {
          this.#dropWrite(write, error)
          throw error
        }
      }
    })
  }

  /** A function that has returned needs no `RERUN`, which would be an unhandled rejection in `keys.forEach(async …)`. */
  get #mustStop(): boolean {
    return this.isInterrupted && this.#stage !== 'returned'
  }

  /** The transaction goes on without a write only if that was refused for good, and the function can still react. */
  #dropWrite(write: TxnOperation, error: unknown): void {
    if (isRefusal(error) && this.#stage === 'running') this.#writes.splice(this.#writes.lastIndexOf(write), 1)
    else this.#failures.push({ error })
  }

  /** Runs the function, and waits for the calls that it has not awaited. */
  async run<R>(run: TxnFunction<R>): Promise<R> {
    const value = await run(this)
    if (this.#stage === 'running') this.#stage = 'returned'
    await this.#calls
    return value
  }

  /** The function has thrown, or the call no longer waits for it. */
  end(): void {
    this.#stage = 'failed'
  }

  /** Locks the keys that this run has read. Undefined if that needs no wait. */
  lock(): Promise<void> | undefined {
    const keys = this.#read.revisions.map(({ key }) => key)
    const written = keys.filter((key) => this.#written.has(key))
    const lock = this.#owner.acquire(keys, written)
    return lock && this.#store.untilLocked(lock)
  }

  /** True when the writes happened, or there were none; false when it has to run again. */
  async commit(): Promise<boolean> {
    const failure = this.#failures.find(({ promise }) => promise?.isHandled !== true)
    if (failure !== undefined) throw failure.error
    this.#stage = 'committing'
    // A run that writes nothing has seen one moment of the store, so its result is right even if the run is stale.
    if (this.#writes.length === 0) return true
    if (this.#read.isStale) return false
    // A later run locks only if it writes a new key. If it waited for a revoked lock, a slow function would never commit.
    const isNew = ({ key }: TxnOperation): boolean => this.#read.has(key) && !this.#owner.written.has(key)
    const lock = !this.#owner.isLocking || this.#writes.some(isNew) ? this.lock() : undefined
    if (lock !== undefined) return lock.then(() => false)
    const compare = this.#read.revisions
    const { succeeded } = await this.#owner.during(
      this.#store.commit({ compare, success: this.#writes }, this.#owner),
    )
    if (!succeeded) this.#owner.conflicted(compare[0]!.key)
    return succeeded
  }

  /**
   * Makes a call: `begin` runs at once, and the function that it returns after all earlier calls. Two concurrent reads could
   * see different revisions.
   */
  #call<R>(kind: 'read' | 'write', begin: () => () => Promise<R>): Promise<R> {
    try {
      this.#checkOpen(kind)
      const result = this.#calls.then(begin())
      this.#calls = result.catch(() => undefined)
      return new TrackedPromise(result, this.#track)
    } catch (error) {
      return new TrackedPromise(Promise.reject(error), this.#track)
    }
  }

  /** Once the commit has begun, the transaction can no longer report an error. */
  readonly #track: RejectionTracker = (promise, error) => {
    if (this.#stage === 'committing') return false
    this.#failures.push({ promise, error })
    return true
  }

  /** Whether the run may see these keys. If not, it counts as interrupted. */
  #checkSnapshot(keys: readonly Key[]): boolean {
    const fits = keys.every((key) => this.#read.isInSnapshot(key))
    if (!fits) this.isInterrupted = true
    return fits
  }

  /** Reads the keys of one call, together with those of all calls that wait behind it. */
  async #readFor(keys: readonly Key[]): Promise<void> {
    const wanted = [...this.#wanted]
    this.#wanted.clear()
    if (wanted.length > keys.length) {
      // A refusal such as `FORBIDDEN` may concern only another call's key. So each call then reads its own keys.
      await this.#readAll(wanted).catch((error: unknown) => {
        if (!isRefusal(error)) throw error
      })
    }
    await this.#readAll(keys)
  }

  /** Reads those keys that the run has not read yet, and checks that the earlier ones are unchanged. */
  async #readAll(keys: readonly Key[]): Promise<void> {
    const fresh = [...new Set(keys)].filter((key) => !this.#read.has(key))
    if (fresh.length === 0) return
    const lock = this.#owner.isLocking ? this.#owner.acquire(fresh, []) : undefined
    if (lock !== undefined) {
      await lock
      checkTime(this.#store, this.#owner)
    }
    const read = (compared: readonly KeyRevision[]): Promise<ComparedRead> =>
      this.#owner.during(this.#store.read(fresh, compared, this.#owner))
    // The snapshot of a stale run no longer moves, so there is nothing left to check.
    const earlier = this.#read.isStale ? [] : this.#read.revisions
    // Beyond `maxCompared` the node refuses the check. It must then do so every time, and not only when keys have changed.
    const maySkipCheck =
      earlier.length > ALWAYS_COMPARED && earlier.length <= (this.#store.maxCompared ?? Infinity)
    if (maySkipCheck && this.#read.addUnchecked(fresh, await read([]))) return
    const found = await read(earlier)
    if (found.changed !== undefined) this.#owner.conflicted(found.changed)
    this.#read.add(fresh, found)
  }

  /** The value that `key` has after the calls so far. It can be asked for when those have ended and the key has been read. */
  #valueOf(key: Key): () => unknown {
    return this.#written.get(key) ?? (() => this.#read.valueOf(key))
  }

  #checkOpen(kind: 'read' | 'write'): void {
    if (this.#mustStop) throw RERUN
    if (this.#stage === 'running') return
    const error = new ConcordError(
      'INVALID_ARGUMENT',
      'this transaction has ended; its methods may be used only inside it',
    )
    // A callback of the function came too late. The transaction must not commit the other writes without this one.
    if (kind === 'write' && this.#stage === 'returned') this.#failures.push({ error })
    throw error
  }
}

/** Whether the store has refused a call for good, so that the same call would fail again. */
const isRefusal = (error: unknown): boolean => ConcordError.is(error) && !error.retryable

function copyFor(key: Key, value: Value): Value {
  try {
    return copyOf(value) as Value
  } catch (error) {
    throw nameKeyIn(error, key)
  }
}

/** Computes the sum like the machine, which computes it again when the transaction is applied. */
function sumOf(key: Key, current: unknown, by: number | bigint): number | bigint {
  const zero = typeof by === 'bigint' ? 0n : 0
  const base = current === undefined ? zero : current
  const isNumber = typeof base === 'number' || typeof base === 'bigint'
  const sum = isNumber ? add(base, by, Infinity) : 'not-a-number'
  if (typeof sum !== 'string') return sum
  throw new ConcordError('INVALID_VALUE', `increment of ${JSON.stringify(key)}: ${sum}`, { details: { key } })
}
