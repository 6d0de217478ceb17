/** The public types of locks and elections. */
import type { CallOptions, Guard, Revision, Value } from '../../../core/plugin.ts'

/** Options of `db.lock`. */
export interface LockOptions extends CallOptions {
  /** Seconds for which the lock outlives its last renewal, 0.1 to 86,400. Default 10, which outlasts a Raft election. */
  readonly ttl?: number | undefined
  /** How long to wait for other holders, in ms, up to 2^31-1; 0 takes the lock only if it is free. Default: without a limit. */
  readonly waitMs?: number | undefined
  /**
   * How many callers may hold the lock at once, 1 to 10,000. Default 1. Callers may disagree: each enters when fewer than its
   * own number hold the lock, and none beside a holder with 1.
   */
  readonly permits?: number | undefined
  /** Describes the caller in `db.locks.list()`; at most 4 KiB encoded. Plugins that encrypt values do not see it. */
  readonly value?: Value | undefined
  /** Ends the waiting, with an `AbortError`. Has no effect once the lock is held. */
  readonly signal?: AbortSignal | undefined
  /** How long the cluster may take to queue the caller, and to release the lock, in ms. Default: that of the store. */
  readonly timeoutMs?: number | undefined
}

/** One holding of a lock. */
export interface HeldLock {
  /** The name of the lock. */
  readonly name: string
  /** The fencing token: the same during one holding, and higher for each later one. */
  readonly token: Revision
  /** For the option `guard` of writes: they are refused with `GUARD_FAILED` once this holding has ended. */
  readonly guard: Guard
  /**
   * Aborts with `LOCK_LOST` when no renewal was confirmed for 90 % of the TTL, when a renewal is refused, when the
   * holder's key is removed, when the node starts again, and when the store closes.
   */
  readonly signal: AbortSignal
}

/** A lock that is renewed until it is released. Declared with `await using`, it is released with its block. */
export interface Lock extends HeldLock, AsyncDisposable {
  /**
   * Passes the lock on. Never rejects: a release that fails is repeated in the background until the TTL has ended.
   * Resolves at once if the lock is lost.
   */
  release(): Promise<void>
}

/** `db.lock`. */
export interface LockMethod {
  /**
   * Waits for the lock `name` (1 to 512 bytes) in the order of arrival, runs the function while the lock is renewed, and
   * releases it. Resolves or rejects as the function does. Locks are not reentrant. Needs the permissions `read`, `write`
   * and `delete` on `locks/NAME/`.
   *
   * @throws `LOCK_HELD` - `waitMs` has passed.
   * @throws `LOCK_LOST` - the function has returned, but the lock was lost before; an error of the function takes
   *   precedence. Also if the lock was lost three times in a row before the function could start.
   * @throws `OVERLOADED` - `plugins.coordination.waitersPerLock` (10,000) callers wait already.
   * @throws `INVALID_ARGUMENT`, `INVALID_TTL`, `INVALID_OPTION`, `VALUE_TOO_LARGE` - the name or an option is invalid.
   * @throws `NO_LEADER`, `TIMEOUT` and the other errors of a write: the function was not called. `waitMs` limits the wait for
   *   other holders; `timeoutMs` limits that for the cluster.
   *
   * @example
   * ```ts
   * await db.lock('report', { waitMs: 5000 }, async ({ guard }) => {
   *   await db.put('report', 'done', { guard }) // refused if the lock was lost
   * })
   * ```
   */
  <R>(name: string, options: LockOptions | undefined, run: (lock: HeldLock) => R): Promise<Awaited<R>>
  /**
   * Without options, it waits for the lock without a time limit, and runs the function under a TTL of 10 s.
   *
   * @example
   * ```ts
   * await db.lock('prices', ({ signal }) => fetch('https://example.org/refresh', { signal }))
   * ```
   */
  <R>(name: string, run: (lock: HeldLock) => R): Promise<Awaited<R>>
  /**
   * Without a function, it resolves with the lock once that is held. The caller releases it; it does not keep the process alive.
   *
   * @example
   * ```ts
   * await using lock = await db.lock('exports', { permits: 2 })
   * await db.put('exports/last', new Date(), { guard: lock.guard })
   * ```
   */
  (name: string, options?: LockOptions): Promise<Lock>
}

/** The process that has asked for a lock, as it describes itself. The node does not verify it. */
export interface LockProcess {
  /** The name of its machine or container, from `os.hostname()`. */
  readonly host: string
  /** Its process id on that host. */
  readonly pid: number
  /** When it joined the queue, in ms since 1970 by its own clock. After a wait, the holding began later. */
  readonly sinceMs: number
}

/** A caller that holds a lock or waits for it. */
export interface LockCaller<T = unknown> {
  /** The last part of its key, `locks/NAME/ID`. */
  readonly id: string
  /** Its fencing token, which is also its place in the queue. */
  readonly token: Revision
  /** Seconds until it is removed unless it renews; null if its key was written without a TTL. */
  readonly ttl: number | null
  /** Its option `value`. */
  readonly value?: T | undefined
  // COMPAT(wire, a02cb9ec): callers and nodes of that build do not send it.
  /** Absent for a caller of `POST /locks/acquire`, and if the caller or its node has a version that lacks it. */
  readonly process?: LockProcess | undefined
}

/** A lock, as `db.locks.list()` returns it. */
export interface LockInfo {
  /** The name of the lock. */
  readonly name: string
  /** How many callers may hold it at once, according to its newest holder. */
  readonly permits: number
  /** At least one, oldest first. */
  readonly holders: readonly LockCaller[]
  /** The first 100 waiters, in their order. */
  readonly waiters: readonly LockCaller[]
  /** The number of all waiters. */
  readonly waiting: number
}

/** Options of `db.elect`. */
export interface ElectOptions extends Pick<LockOptions, 'ttl' | 'timeoutMs' | 'token'> {
  /** What `db.leader` returns while this candidate leads, such as its address; at most 4 KiB encoded. */
  readonly value?: Value | undefined
  /**
   * Called each time this candidate is elected. Its leadership lasts until `signal` aborts, even if the function returns
   * earlier. If the function throws, the candidate resigns, and stands again.
   */
  readonly onLeader?: ((leadership: HeldLock) => unknown) | undefined
  /** Gets the errors of `onLeader`, and the first of a series of failures to stand. Default: they are logged. */
  readonly onError?: ((error: unknown) => void) | undefined
  /** Ends the candidacy, like `close`. */
  readonly signal?: AbortSignal | undefined
}

/** A candidate of an election. It keeps the process alive until it is closed. */
export interface Candidacy extends AsyncDisposable {
  /** Whether this candidate leads, by its own clock. */
  readonly isLeader: boolean
  /**
   * Withdraws. A leader's signal aborts first; the next candidate is elected when `onLeader` has settled, or after the
   * TTL. Never rejects.
   */
  close(): Promise<void>
}

/** The elected candidate. `T` is the expected type of its value; it is not checked. */
export interface Leader<T = unknown> {
  /** Its option `value`. */
  readonly value: T
  /** Its fencing token: higher for each later leader. */
  readonly token: Revision
}

/** Options of `db.observeLeader`. */
export interface ObserveLeaderOptions<T = unknown> extends CallOptions {
  /** Called at the start, and then whenever `leader` or `isStale` changes. What it throws is logged. */
  readonly onChange?:
    | ((state: { readonly leader: Leader<T> | undefined; readonly isStale: boolean }) => unknown)
    | undefined
  /** Gets the error that has ended the observer, such as `UNAUTHORIZED`. Default: it is logged. */
  readonly onError?: ((error: unknown) => void) | undefined
  /** Ends the observer, like `close`. */
  readonly signal?: AbortSignal | undefined
}

/** A live view of an election. */
export interface LeaderObserver<T = unknown> extends AsyncDisposable {
  /** Undefined while no process is a candidate. */
  readonly leader: Leader<T> | undefined
  /** `leader` may be out of date: the node is unreachable, the cluster has no Raft leader, or the observer has ended. */
  readonly isStale: boolean
  /** Stops observing. */
  close(): Promise<void>
}

/** The methods of elections. An election is the lock of the same name, held for as long as possible. */
export interface ElectionMethods {
  /**
   * Stands for the election `name` until the candidacy is closed, and again after each loss or outage. Resolves once the
   * candidate is queued, or the first attempt has failed for a reason that may pass.
   *
   * @throws `INVALID_ARGUMENT`, `INVALID_OPTION`, `INVALID_TTL`, `UNAUTHORIZED`, `FORBIDDEN`, `AbortError`.
   *
   * @example
   * ```ts
   * const candidacy = await db.elect('poller', {
   *   onLeader({ signal }) {
   *     const timer = setInterval(() => console.log('polling'), 1000)
   *     signal.addEventListener('abort', () => clearInterval(timer))
   *   },
   * })
   * process.once('SIGTERM', () => void candidacy.close())
   * ```
   */
  elect(name: string, options?: ElectOptions): Promise<Candidacy>
  /**
   * The elected candidate; undefined if there is none. Rejects like a read, with `NO_LEADER` if the cluster has no quorum.
   */
  leader<T = unknown>(name: string, options?: CallOptions): Promise<Leader<T> | undefined>
  /** Follows an election. Resolves when the current leader is known, and rejects like `leader` before that. */
  observeLeader<T = unknown>(name: string, options?: ObserveLeaderOptions<T>): Promise<LeaderObserver<T>>
}
