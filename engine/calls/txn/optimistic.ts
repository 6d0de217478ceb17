/**
 * Runs transaction functions, and the writes that have the option `expected` or `condition`. A function exists only in
 * the caller's process, so the cluster cannot evaluate it. This file therefore uses optimistic concurrency: it reads
 * the current values, evaluates the function or the expected value here, and commits the writes only if the keys that
 * it read still have the same revisions. Otherwise it starts again. So the replicated log never contains a function or
 * an expected value.
 *
 * A run is one execution of a transaction function. For example, a run reads `stock` at revision 7 and puts a new
 * value. If another caller has meanwhile written `stock` at revision 9, the commit fails, and the function runs again.
 * All reads of a run must show the store at one moment, the run's snapshot. A run is stale once it has noticed that a
 * key which it read has changed. It is interrupted if it then needs a key that may have had another value at the
 * snapshot (read-set.ts).
 *
 * To avoid many reruns, calls of one store that change the same keys also wait for each other's locks (key-locks.ts).
 * The locks only save work. It is the comparison of revisions that keeps transactions correct. Only a run shows which
 * keys a function changes, so the first run takes its locks just before the commit. If it has to wait for a lock there,
 * the function runs again.
 *
 * The code reaches the store through `OptimisticStore`. So it serves both a store inside the node's process (txn.ts,
 * conditional.ts) and a client in another process (runtime/client/remote-transactions.ts).
 */
import { nameKeyIn, checkFields } from '../../../core/base/arguments.ts'
import { discardPromise } from '../../../core/base/guards.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { checkKey, deepEqualValues } from '../../../core/codec/index.ts'
import { AbortError, ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { add } from '../../../core/machine/index.ts'
import { NO_DETAILS, checkInnerCall, copyOf as copyOfOptions } from '../call-options.ts'
import { checkList } from '../batch-items.ts'
import { checkTtl } from '../ttl.ts'
import type { WaitToRead } from '../order/unapplied-writes.ts'
import { checkBy } from './conditions.ts'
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
} from '../../../core/api/types.ts'

export type TxnFunction<R = unknown> = (tx: Transaction) => R | Promise<R>

/** The store, as one call uses it. The implementation already knows the call's deadline, signal and token. */
export interface OptimisticStore {
  /**
   * Waits for the caller's earlier writes to these keys. Never await it inside `owner.during`: an earlier call may need
   * one of the owner's locks, so the owner must be able to lose them.
   */
  readonly waitToRead?: WaitToRead | undefined
  /**
   * Reads `keys` linearizably, and checks at the same moment whether the `earlier` keys still have their revisions.
   *
   * @param owner stands for the transaction as a holder of locks. A client uses it to have its node lock the keys, too.
   */
  read(keys: readonly Key[], earlier: readonly KeyRevision[], owner: LockOwner): Promise<ComparedRead>
  /** The most earlier keys that `read` accepts, if there is a limit. */
  readonly maxCompared?: number
  /** In a client: a number that changes with each new connection to a node. */
  connection?(): number
  commit(request: TxnRequest, owner: LockOwner): Promise<TxnResult>
  /** Waits for the result of the transaction function. Rejects if the call is aborted or times out first. */
  within<R>(work: PromiseLike<R>): Promise<R>
  /**
   * Waits for a lock while the transaction function is not running. It gives up exactly at the deadline, whereas
   * `within` waits a little longer.
   */
  untilLocked(lock: Promise<void>): Promise<void>
  /** Milliseconds until the deadline. */
  leftMs(): number
  /**
   * Called when a call that competed for a key has missed its deadline. If the real cause was a missing leader,
   * resolves with the error to throw instead of `CONFLICT`. Otherwise resolves with undefined.
   */
  obstacle(error: ConcordError): Promise<unknown>
  /** The locks of all transactions that may conflict here. */
  readonly locks: KeyLocks
  /** Called when the call has ended, so that a client can tell its node to forget the transaction. */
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

/** Runs a call on one key while it holds the lock of that key, after the caller's earlier writes to that key. */
export function withLock<R>(
  store: Pick<OptimisticStore, 'locks' | 'waitToRead' | 'untilLocked' | 'leftMs' | 'obstacle' | 'ended'>,
  key: Key,
  call: (owner: LockOwner) => Promise<R>,
): Promise<R> {
  return withLockOwner(store, async (owner) => {
    const lock = owner.acquire([key])
    if (lock !== undefined) {
      await store.untilLocked(lock)
      checkTime(store, owner)
    }
    const earlierWrites = store.waitToRead?.([key])
    if (earlierWrites !== undefined) await earlierWrites
    return call(owner)
  })
}

/**
 * Runs `call` with a new `LockOwner`, and releases the owner's locks afterwards. If the call has missed its deadline
 * because others competed for a key, throws `CONFLICT` instead of the timeout, unless `store.obstacle` finds another
 * cause.
 */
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

/** The codes with which a missed deadline is reported. A read on a follower reports it as `NO_LEADER`. */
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
 * Runs a transaction function again and again, until a run commits with everything that it read unchanged. A run that
 * writes nothing only has to have seen one snapshot.
 *
 * @param record its field `attempts` is increased for each run, for telemetry.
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

/** Runs the function once and commits. Returns the function's result, or undefined if it has to run again. */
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
 * Thrown into a transaction function to interrupt a run that needs a key which does not fit its snapshot. The
 * transaction does not reject with this error. But it can escape from the function as an unhandled rejection, so the
 * message is written for that case.
 */
const RERUN = new Error(
  'Concord interrupted a transaction function in order to run it again, because a key that it had read has changed. ' +
    'If this error is an unhandled rejection, the function started a promise that uses tx, and did not await it at once. ' +
    'Await each such promise where you start it, or several together with "await Promise.all([…])". ' +
    'See "Transactions" in docs/api.md.',
)

/**
 * While a run is not stale and has read at most this many keys, each further read also compares their revisions. That
 * costs less than the risk of a second request. With more keys, a read normally tries without the comparison first (see
 * `#readAll`).
 */
const ALWAYS_COMPARED = 32

/**
 * The options of the calls on `tx`. Others, such as `timeoutMs` or `guard`, belong to the transaction as a whole. The
 * reads of a transaction are always linearizable, so `consistency` and `minRevision` need no further work.
 */
const READ_OPTIONS: ReadonlySet<string> = new Set(['signal', 'consistency', 'minRevision'])
const DELETE_OPTIONS: ReadonlySet<string> = new Set(['signal'])
const PUT_OPTIONS: ReadonlySet<string> = new Set(['ttl'])
const INCREMENT_OPTIONS: ReadonlySet<string> = new Set(['by', 'ttl', 'signal'])

/**
 * One run of a transaction function. This is the object `tx` that the function gets. It remembers what the run has
 * read, and collects its writes until the commit.
 *
 * In this class, a "call" is a call of a method of `tx`. Calls take effect in the order in which the function made
 * them, no matter when it awaits them.
 */
class Attempt implements Transaction {
  readonly #store: OptimisticStore
  readonly #owner: LockOwner
  readonly #read = new ReadSet()
  /** The keys that queued calls will need. The next call that executes reads them all in one request. */
  readonly #wanted = new Set<Key>()
  /**
   * The values that this run has written, so that its later reads see them. Each value is wrapped in a function,
   * because the sum of an increment is known only once that call has executed.
   */
  readonly #written = new Map<Key, () => unknown>()
  /** The writes for the commit, in the order of their calls. */
  readonly #writes: TxnOperation[] = []
  /**
   * The errors of failed calls. `commit` throws the first error that the function has not handled. An error without a
   * `promise` always counts as unhandled.
   */
  readonly #failures: { readonly error: unknown; readonly promise?: TrackedPromise<unknown> }[] = []
  /** Whether a call has needed a key that does not fit the snapshot. The function must then run again. */
  isInterrupted = false
  /** Resolves when all calls so far have ended. */
  #calls: Promise<unknown> = Promise.resolve()
  /**
   * The stage is `returned` when the function has returned, although calls that it did not await may still be
   * executing. It is `failed` after `end`. New calls are accepted only in the stage `running`.
   */
  #stage: 'running' | 'returned' | 'committing' | 'failed' = 'running'

  constructor(store: OptimisticStore, owner: LockOwner) {
    this.#store = store
    this.#owner = owner
  }

  get<T = unknown>(key: Key, options?: unknown, collection?: unknown): Promise<T | undefined> {
    return this.#call('read', () => {
      checkReadOptions(options, collection)
      return this.#beginRead([checkKey(key)], ([value]) => value as T | undefined)
    })
  }

  getMany<T = unknown>(
    keys: readonly Key[],
    options?: unknown,
    collection?: unknown,
  ): Promise<(T | undefined)[]> {
    return this.#call('read', () => {
      checkReadOptions(options, collection)
      const checked = checkList(keys, 'keys', Infinity, (key) => checkKey(key))
      return this.#beginRead(checked, (values) => values as (T | undefined)[])
    })
  }

  /**
   * The `begin` step of a read (see `#call`). It notes now which of the run's own writes the read must see. The
   * function that it returns fetches the keys from the store, and builds the result.
   */
  #beginRead<R>(checked: readonly Key[], resultOf: (values: unknown[]) => R): () => Promise<R> {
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
    const putOptions = copyOfOptions(options, PUT_OPTIONS)
    // An unknown name is an `INVALID_ARGUMENT`, as in a put of the other form of `txn`.
    checkFields(putOptions, [...PUT_OPTIONS], 'tx.put', NO_DETAILS)
    checkTtl(putOptions.ttl)
    const copy = copyFor(key, value)
    this.#written.set(key, () => copy)
    this.#writes.push({ op: 'put', key, value: copy, ttl: putOptions.ttl })
  }

  delete(key: Key, options?: unknown, collection?: unknown): void {
    this.#checkOpen('write')
    checkKey(key)
    checkInnerCall(options, DELETE_OPTIONS, collection)
    this.#written.set(key, () => undefined)
    this.#writes.push({ op: 'delete', key })
  }

  increment(key: Key, options?: Pick<IncrementOptions<number>, 'by' | 'ttl'>): Promise<number>
  increment(key: Key, options?: Pick<IncrementOptions, 'by' | 'ttl'>): Promise<number | bigint>
  increment(key: Key, options?: unknown, collection?: unknown): Promise<number | bigint> {
    return this.#call('write', () => {
      const { by, ttl } = checkInnerCall(options, INCREMENT_OPTIONS, collection)
      const amount = checkBy(by)
      checkTtl(ttl)
      const write: TxnOperation = {
        op: 'increment',
        key: checkKey(key),
        by: by as IncrementOptions['by'],
        ttl,
      }
      let value = this.#valueOf(key)
      this.#written.set(key, () => value())
      this.#writes.push(write)
      this.#wanted.add(key)
      return async () => {
        try {
          if (!this.#mustStop) await this.#readFor([key])
          if (!this.#checkSnapshot([key]) && this.#mustStop) throw RERUN
          const sum = sumOf(key, value(), amount)
          value = () => sum
          return sum
        } catch (error) {
          this.#dropWrite(write, error)
          throw error
        }
      }
    })
  }

  /**
   * Whether calls must throw `RERUN` to stop the function. A function that has already returned need not be stopped.
   * The error would then only cause an unhandled rejection in code such as `keys.forEach(async …)`.
   */
  get #mustStop(): boolean {
    return this.isInterrupted && this.#stage !== 'returned'
  }

  /**
   * Handles a failed increment. If the refusal is permanent and the function is still running, the function can catch
   * the error and go on, so the write is just left out. In any other case the run must not commit.
   */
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

  /** Marks the run as failed: the function has thrown, or the transaction has timed out or was aborted. */
  end(): void {
    this.#stage = 'failed'
  }

  /**
   * Locks the keys that this run has read, exclusively if the run also writes them. Returns a promise only if it has to
   * wait for a lock.
   */
  lock(): Promise<void> | undefined {
    const keys = this.#read.revisions.map(({ key }) => key)
    const written = keys.filter((key) => this.#written.has(key))
    const lock = this.#owner.acquire(keys, written)
    return lock && this.#store.untilLocked(lock)
  }

  /**
   * Commits the writes. Returns true if they were applied or there were none, and false if the function must run again.
   * Throws instead if `#failures` has an unhandled error.
   */
  async commit(): Promise<boolean> {
    const failure = this.#failures.find(({ promise }) => promise?.isHandled !== true)
    if (failure !== undefined) throw failure.error
    this.#stage = 'committing'
    // A run that writes nothing has seen one moment of the store, so its result is right even if the run is stale.
    if (this.#writes.length === 0) return true
    this.#read.noteConnection(this.#store.connection?.())
    if (this.#read.isStale) return false
    // The first run takes its locks here. A later run has taken locks before, and asks again only if it writes a key
    // that it has read and that was not known to be written. The reason is that a slow function can lose its locks to
    // waiting transactions. If it had to wait for those locks here, it would run again, lose them again, and never
    // commit.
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
   * Queues a call of `tx`. `begin` runs at once, and returns a function that runs when all earlier calls have ended.
   * Calls execute one at a time, because two concurrent reads could see different revisions of the store.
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

  /**
   * Records the rejection of a call's promise, so that `commit` can throw the error if the function has not handled it.
   * Once the commit has begun, it is too late for that, and the rejection is left to Node.js.
   */
  readonly #track: RejectionTracker = (promise, error) => {
    if (this.#stage === 'committing') return false
    this.#failures.push({ promise, error })
    return true
  }

  /** Returns whether all these keys fit the run's snapshot. If one does not, marks the run as interrupted. */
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
      // Ignore a refusal of the combined read. An error such as `FORBIDDEN` may concern only another call's key, so
      // each call then reads its own keys.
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
    const earlierWrites = this.#store.waitToRead?.(fresh)
    if (earlierWrites !== undefined) await earlierWrites
    const lock = this.#owner.isLocking ? this.#owner.acquire(fresh, []) : undefined
    if (lock !== undefined) {
      await lock
      checkTime(this.#store, this.#owner)
    }
    const read = async (compared: readonly KeyRevision[]): Promise<ComparedRead> => {
      const result = await this.#owner.during(this.#store.read(fresh, compared, this.#owner))
      this.#read.noteConnection(this.#store.connection?.())
      return result
    }
    // The earlier keys are compared to find out whether the snapshot can move forward to this read. The snapshot of a
    // stale run no longer moves, so a stale run compares nothing.
    const earlier = this.#read.isStale ? [] : this.#read.revisions
    // With many earlier keys, first try a read without the comparison. Do not try that beyond `maxCompared`, where the
    // node refuses the comparison. Otherwise a transaction that is too large would fail only when keys happen to
    // change, instead of every time.
    const maySkipCheck =
      earlier.length > ALWAYS_COMPARED && earlier.length <= (this.#store.maxCompared ?? Infinity)
    if (maySkipCheck && this.#read.addUnchecked(fresh, await read([]))) return
    const comparedRead = await read(earlier)
    if (comparedRead.changed !== undefined) this.#owner.conflicted(comparedRead.changed)
    this.#read.add(fresh, comparedRead)
  }

  /**
   * Returns a function that gives the value of `key` as the calls so far leave it. Use that function only when those
   * calls have ended and the key has been read.
   */
  #valueOf(key: Key): () => unknown {
    return this.#written.get(key) ?? (() => this.#read.valueOf(key))
  }

  /** Throws if the run accepts no more calls, because it was interrupted or has ended. */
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

/** A number is a position, which `Array.from(keys, tx.get, tx)` passes without the collection. */
function checkReadOptions(options: unknown, collection: unknown): void {
  if (typeof options !== 'number') checkInnerCall(options, READ_OPTIONS, collection)
}

function copyFor(key: Key, value: Value): Value {
  try {
    return copyOf(value) as Value
  } catch (error) {
    throw nameKeyIn(error, key)
  }
}

/** Computes the result of an increment as the state machine will when it applies the transaction. */
function sumOf(key: Key, current: unknown, by: number | bigint): number | bigint {
  const zero = typeof by === 'bigint' ? 0n : 0
  const base = current === undefined ? zero : current
  const isNumber = typeof base === 'number' || typeof base === 'bigint'
  const sum = isNumber ? add(base, by, Infinity) : 'not-a-number'
  if (typeof sum !== 'string') return sum
  throw new ConcordError('INVALID_VALUE', `increment of ${JSON.stringify(key)}: ${sum}`, { details: { key } })
}
