/**
 * The store's API for applications: on a node in this process (`open`), on the node of another
 * process (`connect`), or with other defaults (`db.with`). `store/kv.ts` implements it on the replicated
 * log, `runtime/client/remote-store.ts` over a connection.
 *
 * Methods that return promises never throw synchronously; `with`, `plugin`, `on` and `local`, which return none, throw.
 * In addition to the errors named at each method, any call may reject with:
 *
 * - `INVALID_KEY`, `INVALID_VALUE`, `INVALID_TTL`, `INVALID_OPTION`, `VALUE_TOO_LARGE`,
 *   `BATCH_TOO_LARGE`: the call is invalid. Nothing was sent.
 * - `NO_LEADER`, `NOT_READY`, `OVERLOADED`, `STORAGE_FULL`: temporarily impossible. Nothing was applied; may be retried.
 * - `MEMORY_FULL`: the write would exceed the memory quota of `details.member`. Nothing was applied; may be retried after deletes.
 * - `CONFLICT`: other calls were changing `details.key` until the deadline. Nothing was applied; may be retried. This applies to
 *   transaction functions, and to `putIf` and `deleteIf` with `expected` or `condition`. Some methods of plugins use the
 *   code for conflicts of their own.
 * - `GUARD_FAILED`: the `guard` of the write does not hold. Nothing was applied.
 * - `UNAUTHORIZED`, `FORBIDDEN`: with auth, the token is missing or invalid, or lacks a permission.
 * - `PLUGIN_NOT_ENABLED`: the method needs a plugin that is off.
 * - `TIMEOUT`, `LEADERSHIP_LOST`, `CONNECTION_LOST`: check `outcome`. `unknown`: the call may have
 *   taken effect, or may still do so; retry only with the same `requestId`.
 * - `STOPPED`: this node has stopped; `cause` says why.
 * - `AbortError`: the signal aborted; `outcome` as above.
 */
import type { FallbackMethods } from '../base/private/fallback-methods.ts'
import type {
  CallOptions,
  ConditionalResult,
  Consistency,
  DeleteIfOptions,
  DeleteResult,
  Entries,
  EntriesOptions,
  Entry,
  Guard,
  GuardedOptions,
  IncrementOptions,
  IncrementResult,
  Key,
  Member,
  MemberStatus,
  PutIfOptions,
  PutItem,
  PutOptions,
  PutResult,
  ReadOptions,
  Revision,
  Status,
  TouchItem,
  TouchResult,
  Transaction,
  TxnRequest,
  TxnResult,
  Value,
  WriteOptions,
} from './types.ts'

/**
 * The methods that operations of plugins add to every store, on nodes and in clients. A plugin adds its own:
 *
 * `declare module 'concord-kv/plugin' { interface StoreOperations { hello: MethodOf<typeof hello> } }`
 */
// oxlint-disable-next-line typescript/no-empty-object-type
export interface StoreOperations {}

/** Defaults for every call of a store that `with` returns. */
export interface StoreDefaults {
  /** Consistency of reads. */
  readonly consistency?: Consistency | undefined
  /** How long each call waits, in ms, 1 to 2^31-1. */
  readonly timeoutMs?: number | undefined
  /** Aborts every call that has no `signal` of its own. */
  readonly signal?: AbortSignal | undefined
  /** The caller's token, when auth is on. */
  readonly token?: string | undefined
  /**
   * A guard of every write, in addition to that of the call and those that the store has already: at most 16 in all. Reads
   * ignore it; changes of the cluster, such as a restore, are refused.
   */
  readonly guard?: Guard | undefined
}

/** The store. Every value that it returns is a copy. Methods of plugins are in `StoreOperations`. */
export interface Store extends StoreOperations, Omit<FallbackMethods, keyof StoreOperations> {
  /**
   * Sets `key` to `value`. When the promise resolves, the write is committed, the node that served the call has
   * applied it, and every later linearizable read sees it. With files and the default `storage.fsync`, a quorum has
   * fsynced it. Without `ttl` the key does not expire, even if it did before.
   *
   * @param key 1 to 1024 bytes of UTF-8.
   * @param value a JSON value, or Date, Uint8Array, Map, Set, bigint; at most `limits.valueBytes`
   *   (1 MiB) encoded, and 64 levels deep.
   * @returns the store's revision of this change.
   *
   * @example
   * ```ts
   * await db.put('users/ada', { name: 'Ada', since: new Date() })
   * await db.put('codes/ada', '493 201', { ttl: 600 }) // expires in ten minutes
   * ```
   */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>

  /**
   * The value of `key`, a fresh copy; `undefined` when the key is absent or has expired.
   *
   * @example
   * ```ts
   * const user = await db.get<{ name: string }>('users/ada')
   * console.log(user?.name ?? 'no such user')
   * ```
   */
  get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined>

  /** The key with its revisions and time to live; `undefined` when it is absent or has expired. */
  getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined>

  /**
   * Removes `key`. Removing an absent key changes nothing and is not an error.
   *
   * @example
   * ```ts
   * const { deleted } = await db.delete('users/ada')
   * if (!deleted) console.log('no such user')
   * ```
   */
  delete(key: Key, options?: WriteOptions): Promise<DeleteResult>

  /** Sets the time to live of a key, in seconds from now. An absent or expired key is not revived. */
  touch(key: Key, ttl: number, options?: WriteOptions): Promise<TouchResult>

  /** Seconds left to live; `null` when the key does not expire, `undefined` when it is absent. */
  ttl(key: Key, options?: ReadOptions): Promise<number | null | undefined>

  /**
   * Sets `key` if its condition holds; exactly one of `ifRevision`, `ifAbsent`, `expected`,
   * `condition`. A condition that does not hold is a result, not an error: look at its `ok`, since the result itself is
   * always truthy. `expected` and `condition` are evaluated here on a linearizable read, and the write is
   * committed only if the revision is unchanged.
   *
   * @example
   * ```ts
   * const { ok } = await db.putIf('names/ada', 'user-7', { ifAbsent: true })
   * if (!ok) console.log('the name is taken')
   * ```
   */
  putIf<T = unknown>(key: Key, value: Value, options: PutIfOptions<T>): Promise<ConditionalResult<T>>

  /** Removes `key` if its condition holds; see `putIf`. */
  deleteIf<T = unknown>(key: Key, options: DeleteIfOptions<T>): Promise<ConditionalResult<T>>

  /**
   * Adds to a number, atomically. An absent key counts as 0. A number stays a safe integer or a
   * finite float; a bigint is exact. If the value is not a number, the result is `{ ok: false, reason }`.
   *
   * The sum has the type of the current value. For a key that holds a bigint it is a bigint, which the type of the result
   * reflects only when `by` is a bigint, too.
   *
   * @example
   * ```ts
   * const visits = await db.increment('visits/home', { by: 1 })
   * if (visits.ok) console.log(visits.value)
   * ```
   */
  increment(key: Key, options?: IncrementOptions<number>): Promise<IncrementResult<number>>
  increment(key: Key, options?: IncrementOptions): Promise<IncrementResult>

  /** All or nothing, as one change of the store; one result per item, in order. At most `limits.batch` (500) items. */
  putMany(items: readonly PutItem[], options?: PutOptions): Promise<PutResult[]>

  /**
   * The values in one consistent view, in the order of `keys`; `undefined` for absent ones. At most 64 MiB of values: beyond
   * that the call rejects with `BATCH_TOO_LARGE`, before it reads any.
   */
  getMany<T = unknown>(keys: readonly Key[], options?: ReadOptions): Promise<(T | undefined)[]>

  /** All or nothing, as one change; one result per key, in order. */
  deleteMany(keys: readonly Key[], options?: WriteOptions): Promise<DeleteResult[]>

  /** All or nothing, as one change; one result per item, in order. */
  touchMany(items: readonly TouchItem[], options?: WriteOptions): Promise<TouchResult[]>

  /**
   * Runs a transaction. A function reads one consistent view, and its writes are applied atomically if
   * everything that it read is unchanged; otherwise it runs again, until the deadline. As data: see `TxnRequest`.
   * An unknown outcome is never rerun.
   *
   * A read on `tx` rejects if its key may not fit what the function has read before. Let that error pass, and the function runs
   * again. Await each async helper that uses `tx` at once, or the error can become an unhandled rejection.
   *
   * Functions that only share reads run side by side. If another one is changing a key that a function has read, that
   * function waits for its turn among those of this node and its clients, and runs a second time. One that waits for anything
   * other than `tx` in its turn delays the others by at most 250 ms, and may then have to run again. Turns do not span nodes:
   * with a hot key that callers on three nodes change, a function can run 30 to 60 times. `putIf` and `deleteIf` with `expected`
   * or `condition` wait in the same queue.
   *
   * @throws `CONFLICT` - other calls were changing `details.key` until the deadline. Nothing was written; may be retried.
   *
   * @example
   * ```ts
   * const isPaid = await db.txn(async (tx) => {
   *   const balance = (await tx.get<number>('balance/ada')) ?? 0
   *   if (balance < 30) return false
   *   tx.put('balance/ada', balance - 30)
   *   tx.put('orders/17', 'paid')
   *   return true
   * })
   * ```
   */
  txn<R>(run: (tx: Transaction) => R | Promise<R>, options?: GuardedOptions): Promise<R>
  txn(request: TxnRequest, options?: WriteOptions): Promise<TxnResult>

  /**
   * All keys in one consistent view, in the order of their bytes. Old versions are kept for all
   * iterators up to `limits.iteratorBytes`; beyond that the oldest iterator rejects with `SNAPSHOT_TOO_OLD`, and
   * `details.cursor` is the key to continue `after`, in a later view. `revision` of the iterator is that of its view.
   *
   * @example
   * ```ts
   * for await (const { key, value } of db.entries({ prefix: 'users/' })) console.log(key, value)
   * ```
   */
  entries<T = unknown>(options?: EntriesOptions): Entries<T>

  /**
   * The same store with defaults for every call. `undefined` never removes its token or guard, here or in a call. With auth on,
   * `{ token: undefined }` on a store without a token gives one whose calls reject with `UNAUTHORIZED`, even if the application
   * is trusted.
   *
   * @throws `INVALID_OPTION`
   */
  with(defaults: StoreDefaults): Store

  /**
   * The status of the node that serves the call, at once and even without a leader. With `consistency: 'leader'` or
   * `'strong'` the node first applies every acknowledged write, and rejects like a read if it cannot; a default
   * `consistency` of the store does not apply.
   */
  status(options?: Omit<ReadOptions, 'minRevision'>): Promise<Status>

  /** The members, and the operations on them. */
  readonly cluster: Cluster
}

/**
 * The members of the cluster, and the operations on them. Any node accepts these; the leader executes them.
 *
 * With `storage.postgres` the members are the live processes: `members` and `status` read their last heartbeats, which
 * are up to 5 s old, and the calls that change members or the leader reject with `UNSUPPORTED`.
 */
export interface Cluster {
  /**
   * The members according to this node's own log, which may be behind the leader's. A voter that is removed or replaced is
   * listed until the change is complete. Sends no request.
   */
  members(options?: CallOptions): Promise<Member[]>
  /**
   * The current status of every member; a member that does not respond within a second is reported as not
   * reachable.
   */
  status(options?: CallOptions): Promise<MemberStatus[]>
  /**
   * Adds the node at `address`, its `host:port` for peers: one with an empty data directory, the same
   * `cluster.name` and the same secret, which waits for a cluster and need not know where this one is. It becomes a
   * learner, and a voter while there are fewer than `cluster.voters`. Resolves with its id when it is a member and
   * knows it. An empty node that does know where the cluster is joins without this.
   *
   * @throws `CANNOT_CONNECT` - no node responds there, or it has another secret or belongs to another cluster;
   * `CHANGE_REFUSED` - it is about to found one; `IDENTITY_MISMATCH` - a reachable member has its name. Nothing was changed.
   * @throws `TIMEOUT` and others, with their `outcome`; a retry is safe.
   */
  addMember(address: string, options?: CallOptions): Promise<{ readonly member: string }>
  /**
   * Removes a member, by its name or its full id, permanently: its node stops, and its data directory cannot be
   * used again. Resolves when the removal is committed.
   *
   * @throws `CHANGE_REFUSED` - too few reachable voters would remain, or another change is in progress;
   * `INVALID_ARGUMENT` - no member has that name. Nothing was changed.
   * @throws `TIMEOUT` - with its `outcome`; a retry is safe.
   */
  removeMember(member: string, options?: CallOptions): Promise<void>
  /** Makes a learner that has caught up a voter, also one that was demoted. Throws the errors of `removeMember`. */
  promote(member: string, options?: CallOptions): Promise<void>
  /**
   * Makes a voter a learner: it keeps the data and does not vote. It stays a learner until it is promoted, even when fewer
   * voters than `cluster.voters` are left; so does a learner that was never a voter. Throws the errors of `removeMember`.
   */
  demote(member: string, options?: CallOptions): Promise<void>
  /**
   * Transfers leadership to a voter, by its name or its full id, or to the most up-to-date one; resolves with
   * the id of the new leader. Writes meanwhile wait for the next leader.
   *
   * @throws `CHANGE_REFUSED` - the member is not a voter, or did not take over in time; the old leader stays.
   */
  transferLeadership(to?: string, options?: CallOptions): Promise<{ readonly leader: string | null }>
  /**
   * Makes this node leave a cluster whose members a plugin such as `autopilot` manages; through a client, the node that serves
   * the call. Resolves with the node's id when it has neither vote nor leadership, and gets none until it starts again. It
   * still serves calls, but is not ready. `close()` does the same by itself. On PostgreSQL it resolves at once.
   *
   * @throws `CHANGE_REFUSED` - the node is a normal member again. `details.reason` is `noSuccessor`, `noQuorum`, `timedOut`
   * (after `timeoutMs`), or `unmanaged`: this node or its leader has no such plugin.
   */
  leave(options?: CallOptions): Promise<{ readonly member: string }>
  /**
   * Takes a snapshot of this node's state now and compacts its log; joins a snapshot in progress.
   *
   * @throws `TIMEOUT`, `AbortError` - the call has ended, but the snapshot continues; a retry is safe.
   * @throws `STORAGE_FULL` - there is no space for it now; nothing is lost, and it may be retried.
   */
  snapshot(options?: CallOptions): Promise<{ readonly index: number; readonly revision: Revision }>
  /**
   * Removes the slice of a plugin from the replicated state, so that nodes no longer need the plugin.
   * Its keys are kept. `retired` is false if there was no slice. Any command of the plugin adds the slice again.
   *
   * Every member then takes a snapshot, which removes the plugin's old commands from its log. `pending` names the members
   * that have not confirmed this before the deadline, and is absent when all have: they need the plugin until they do.
   * Call again to check; a member that is down has to start once more with the plugin.
   */
  retire(
    plugin: string,
    options?: CallOptions,
  ): Promise<{
    readonly retired: boolean
    readonly revision: Revision
    readonly pending?: readonly string[] | undefined
  }>
}

/** Synchronous reads of this node's applied state: feature flags inside a render loop. */
export interface LocalReads {
  /** Like `get` with `eventual`, but synchronous. Throws the errors of `get`. */
  get<T = unknown>(key: Key): T | undefined
  /** Like `getEntry` with `eventual`, but synchronous. Throws its errors. */
  getEntry<T = unknown>(key: Key): Entry<T> | undefined
}
