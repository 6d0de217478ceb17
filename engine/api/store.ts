/**
 * Declares the methods that every `db` has. `db` is the object through which an application uses the store. A node is
 * one running instance of Concord, and the nodes that form a cluster are its members.
 *
 * The interface is the same whether the node runs in this process (`open`) or in another one (`connect`), and for the
 * objects that `db.with` returns. `engine/calls/store/kv.ts` implements it on the node's replicated log, and
 * `runtime/client/remote-store.ts` implements it over a connection to a node.
 *
 * Methods that return promises never throw synchronously. They report every error by rejecting. Methods that return no
 * promise, such as `with`, `plugin`, `on` and the methods of `local`, can throw.
 *
 * Besides the errors that each method names, these errors are common to many calls:
 *
 * - `INVALID_KEY`, `INVALID_VALUE`, `INVALID_TTL`, `INVALID_OPTION`, `VALUE_TOO_LARGE`, `BATCH_TOO_LARGE`: The
 *   arguments of the call are invalid. Nothing was applied.
 * - `NO_LEADER`, `NOT_READY`, `OVERLOADED`, `STORAGE_FULL`: The store cannot serve the call at the moment. Nothing was
 *   applied, so you can retry.
 * - `MEMORY_FULL`: The write would exceed the memory quota of the cluster member that `details.member` names. Nothing
 *   was applied. You can retry after you have deleted some data.
 * - `CONFLICT`: Other calls kept changing the key in `details.key` until your call ran out of time. Nothing was
 *   applied, so you can retry. This can happen to a transaction function, and to `putIf` and `deleteIf` with the option
 *   `expected` or `condition`. Some methods of plugins use the same code for conflicts of their own.
 * - `GUARD_FAILED`: The write had a `guard`, and the guard's key does not exist with the expected `createRevision`.
 *   Nothing was applied.
 * - `UNAUTHORIZED`, `FORBIDDEN`: Access control is on, and the token is missing or invalid (`UNAUTHORIZED`), or lacks a
 *   permission (`FORBIDDEN`).
 * - `PLUGIN_NOT_ENABLED`: The method needs a plugin that is turned off.
 * - `TIMEOUT`, `LEADERSHIP_LOST`, `CONNECTION_LOST`: The call ended without a result. Check the error's `outcome`. If
 *   it is `unknown`, the call may have taken effect, or may still do so. In that case, retry only with the same
 *   `requestId`, so that the write is not applied twice.
 * - `STOPPED`: This node has stopped. The error's `cause` says why.
 * - `AbortError`: The call's `signal` was aborted. Check the error's `outcome`, as you would after a `TIMEOUT`.
 */
import type { FallbackMethods } from '../private-interfaces/fallback-methods.ts'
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
  PutIfOptions,
  PutItem,
  PutOptions,
  PutResult,
  ReadOptions,
  Revision,
  TouchItem,
  TouchResult,
  Transaction,
  TxnRequest,
  TxnResult,
  Value,
  WriteOptions,
} from '../../core/api/types.ts'
import type { Member, MemberStatus, Status } from '../../core/api/status.ts'

/**
 * The methods that operations of plugins add to every store, on nodes and in clients. A plugin adds its own:
 *
 * `declare module 'concord-kv/plugin' { interface StoreOperations { hello: MethodOf<typeof hello> } }`
 */
// oxlint-disable-next-line typescript/no-empty-object-type
export interface StoreOperations {}

/** The argument of `db.with`. The store that `with` returns uses these options in every call. */
export interface StoreDefaults {
  /** How fresh the result of each read must be. */
  readonly consistency?: Consistency | undefined
  /** How long each call may take, in milliseconds, from 1 to 2^31-1. */
  readonly timeoutMs?: number | undefined
  /**
   * Aborts every call. If a call or a further `with` has its own `signal`, either signal aborts the call.
   */
  readonly signal?: AbortSignal | undefined
  /** The access token that each call presents when access control (the plugin `auth`) is on. */
  readonly token?: string | undefined
  /**
   * Applies each write only while the guard's key, such as a lock, still exists. The write's own `guard` must hold too,
   * as must any guards from earlier calls of `with`. A write can have up to 16 guards.
   *
   * Reads ignore the guard. Calls that change the cluster as a whole, such as a restore, are refused on a store with a
   * guard.
   */
  readonly guard?: Guard
}

/** The store. Every value that it returns is a copy. Methods of plugins are in `StoreOperations`. */
export interface Store extends StoreOperations, Omit<FallbackMethods, keyof StoreOperations> {
  /**
   * Sets `key` to `value`. If you pass no `ttl`, the key does not expire, even if it had a time to live before.
   *
   * When the promise resolves, the write is committed, and the node that served the call has applied it. Every later
   * read sees the write, unless that read uses `consistency: 'eventual'`. If the data is stored in files and
   * `storage.fsync` has its default, a majority of the voting members has also flushed the write to disk.
   *
   * @param key A string of 1 to 1024 bytes in UTF-8.
   * @param value Any JSON value, or a Date, Uint8Array, Map, Set or bigint. The encoded value may take at most
   *   `limits.valueBytes` (1 MiB by default), and may be nested at most 64 levels deep.
   * @returns the `revision` of this write, which is its number among all changes of the store.
   *
   * @example
   * ```ts
   * await db.put('users/ada', { name: 'Ada', since: new Date() })
   * await db.put('codes/ada', '493 201', { ttl: 600 }) // expires in ten minutes
   * ```
   */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>

  /**
   * Reads the value of `key`, and resolves with a copy of it. Resolves with `undefined` if the key does not exist or
   * has expired.
   *
   * @example
   * ```ts
   * const user = await db.get<{ name: string }>('users/ada')
   * console.log(user?.name ?? 'no such user')
   * ```
   */
  get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined>

  /**
   * Reads the value of `key` together with its revisions and its time to live. Resolves with `undefined` if the key
   * does not exist or has expired.
   */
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

  /** Makes `key` expire in `ttl` seconds from now. It does not bring back a key that is absent or has expired. */
  touch(key: Key, ttl: number, options?: WriteOptions): Promise<TouchResult>

  /**
   * Resolves with the number of seconds until `key` expires. Resolves with `null` if the key does not expire, and with
   * `undefined` if the key does not exist.
   */
  ttl(key: Key, options?: ReadOptions): Promise<number | null | undefined>

  /**
   * Sets `key` to `value`, but only if a condition holds. Pass exactly one condition in the options: `ifRevision`,
   * `ifAbsent`, `expected` or `condition`.
   *
   * If the condition does not hold, the call does not reject. It resolves with `{ ok: false, reason }`. Always check
   * `ok`, because the result is an object and therefore always truthy.
   *
   * With `expected` or `condition`, Concord first reads the latest value and checks it. It then commits the write only
   * if the key has not changed since that read. If the key has changed, Concord checks the new value.
   *
   * @example
   * ```ts
   * const { ok } = await db.putIf('names/ada', 'user-7', { ifAbsent: true })
   * if (!ok) console.log('the name is taken')
   * ```
   */
  putIf<T = unknown>(key: Key, value: Value, options: PutIfOptions<T>): Promise<ConditionalResult<T>>

  /**
   * Removes `key`, but only if a condition holds. Pass exactly one condition in the options: `ifRevision`, `expected`
   * or `condition`. They work as they do in `putIf`. If the condition does not hold, the call resolves with
   * `{ ok: false, reason }`, so always check `ok`.
   */
  deleteIf<T = unknown>(key: Key, options: DeleteIfOptions<T>): Promise<ConditionalResult<T>>

  /**
   * Atomically adds `by` to the number in `key`, and resolves with the sum in `value`. A key that does not exist counts
   * as 0.
   *
   * The sum has the same type as the stored value. So if the key holds a bigint, you get a bigint even when `by` is a
   * number. Pass `by` as a bigint in that case, because TypeScript otherwise types the sum as `number`.
   *
   * @throws `INVALID_VALUE` - the stored value is not a number (for example, the string `'5'`), the sum is not finite,
   *   or two integers add up to an unsafe integer. Nothing was changed, and `details.reason` is `not-a-number` or
   *   `overflow`. Sums of bigints are exact.
   *
   * @example
   * ```ts
   * const visits = await db.increment('visits/home', { by: 1 })
   * console.log(visits.value)
   * ```
   */
  increment(key: Key, options?: IncrementOptions<number>): Promise<IncrementResult<number>>
  increment(key: Key, options?: IncrementOptions): Promise<IncrementResult>

  /**
   * Sets several keys in one atomic change, so either all items are written or none is. Resolves with one result for
   * each item, in the same order. A call can have at most `limits.batch` items (500 by default).
   */
  putMany(items: readonly PutItem[], options?: PutOptions): Promise<PutResult[]>

  /**
   * Reads several keys, all at the same moment. Resolves with their values in the order of `keys`, with `undefined` for
   * each key that does not exist.
   *
   * The values may take at most 64 MiB together. If they are larger, the call rejects with `BATCH_TOO_LARGE` before it
   * reads any of them.
   */
  getMany<T = unknown>(keys: readonly Key[], options?: ReadOptions): Promise<(T | undefined)[]>

  /**
   * Removes several keys in one atomic change, so either all of them are removed or none is. Resolves with one result
   * for each key, in the same order.
   */
  deleteMany(keys: readonly Key[], options?: WriteOptions): Promise<DeleteResult[]>

  /**
   * Gives several keys a new time to live in one atomic change, so either all items are applied or none is. Resolves
   * with one result for each item, in the same order.
   */
  touchMany(items: readonly TouchItem[], options?: WriteOptions): Promise<TouchResult[]>

  /**
   * Runs a transaction, which reads and writes several keys atomically. Pass a function that reads and writes through
   * its argument `tx`. Where you cannot pass a function, describe the transaction as data, in a `TxnRequest`.
   *
   * The function sees the store as it was at one moment. When the function returns, all its writes are applied
   * together. If someone has meanwhile changed a key that the function read, Concord discards the writes and runs the
   * function again, until `timeoutMs` has passed. If Concord cannot tell whether the writes were applied, the call
   * rejects without another run.
   *
   * If keys change while the function runs, the node keeps their old values for it. Those count towards the memory
   * quota, and may take up to `limits.iteratorBytes` for all transactions together. They are lost beyond either limit,
   * when a client reconnects, by `compactHistory` or a restore, and when a member installs a snapshot of the leader. A
   * read that needs a lost value rejects, which interrupts the run. Do not catch that error: Concord runs the function
   * again.
   *
   * You cannot pass a `requestId` with a function, because Concord cannot store the function's result. To make a retry
   * safe, have the function write a key that marks the work as done. Return early if that key already exists.
   *
   * The function sees your earlier writes on this `db`, even those that you have not awaited. But your later calls can
   * overtake it, because Concord cannot know in advance which calls should wait. If the order matters, await the
   * transaction first.
   *
   * Transactions normally run concurrently. To avoid repeated conflicts, those that compete for a key run one after the
   * other. If transaction A is changing a key that B has read, B waits in a queue until A has finished, and then runs
   * again.
   *
   * - If A's function awaits other work, such as a `fetch`, it holds up B for at most 250 ms. Then B goes ahead, and A
   *   may have to run again.
   * - Each node has its own queue for its callers, including its clients. Callers on different nodes do not wait for
   *   each other. So if callers on three nodes keep changing one key, a function can run 30 to 60 times before it
   *   succeeds.
   * - `putIf` and `deleteIf` also wait in this queue if you pass `expected` or `condition`.
   *
   * @throws `CONFLICT` - Other calls kept changing the key in `details.key` until the call ran out of time. Nothing was
   *   written, so you can retry. If the key is a counter, use `tx.add`.
   * @throws `VALUE_TOO_LARGE` - A `TxnRequest` with a `requestId` could return more than 64 KiB of values. Concord has to
   *   keep that result in memory, to answer a retry.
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
  txn<R>(
    run: (tx: Transaction) => R | Promise<R>,
    options?: GuardedOptions & {
      readonly requestId?: 'A function takes no requestId. To retry it safely, let it put a key that marks the order as done.'
    },
  ): Promise<R>
  txn(request: TxnRequest, options?: WriteOptions): Promise<TxnResult>

  /**
   * Iterates over all keys, or over the keys with a `prefix`, sorted by their UTF-8 bytes. The iterator shows the store
   * as it was at one moment, even if keys change while you iterate. The iterator's `revision` tells you which moment
   * that is.
   *
   * To make this possible, the node keeps the old versions of keys that change. These may take up to
   * `limits.iteratorBytes` for all open iterators together. Beyond that limit, the oldest iterator rejects with
   * `SNAPSHOT_TOO_OLD`. To continue, call `entries` again, and pass the error's `details.cursor` as `after`. The new
   * iterator shows the store at a later moment.
   *
   * @throws `SNAPSHOT_TOO_OLD` - The old values of keys that changed during the loop exceed `limits.iteratorBytes`.
   *
   * @example
   * ```ts
   * for await (const { key, value } of db.entries({ prefix: 'users/' })) console.log(key, value)
   * ```
   */
  entries<T = unknown>(options?: EntriesOptions): Entries<T>

  /**
   * Returns another `db` object for the same data, which uses the given options as defaults for every call. For
   * example, `db.with({ token })` makes every call with that access token.
   *
   * If an option is `undefined`, the new object inherits that default from the original `db`. The only exception is
   * `token: undefined`, which means "no token". With access control on, the new object's calls then reject with
   * `UNAUTHORIZED`, even if the original `db` has access.
   *
   * @throws `INVALID_OPTION` - An option is unknown, or has an invalid value.
   */
  with(defaults: StoreDefaults): Store

  /**
   * Resolves with the status of the node that serves the call. The node answers at once, even if the cluster has no
   * leader.
   *
   * If you pass `consistency: 'leader'` or `'strong'`, the node first applies every write that has been acknowledged so
   * far. If it cannot do that, the call rejects as a read would. You have to pass the option to this call, because
   * `status` ignores the store's default `consistency`.
   */
  status(options?: Omit<ReadOptions, 'minRevision'>): Promise<Status>

  /** The members, and the operations on them. */
  readonly cluster: Cluster
}

/**
 * Lists and changes the members of the cluster. A member is either a voter, which takes part in electing the leader and
 * committing writes, or a learner, which only keeps a copy of the data. You can call these methods on any node, because
 * nodes forward changes to the leader.
 *
 * With `storage.postgres`, the members are the processes that are currently running. The results of `members` and
 * `status` then come from each process's last heartbeat, so they can be up to 5 seconds old. The methods that change
 * the members or the leader reject with `UNSUPPORTED`.
 */
export interface Cluster {
  /**
   * Lists the members of the cluster as this node knows them. The node asks no other member, so the list may be behind
   * the leader's. A voter that is being removed or replaced stays in the list until that change is complete.
   */
  members(options?: CallOptions): Promise<Member[]>
  /**
   * Asks every member for its current status. A member that does not respond within a second is reported with
   * `reachable: false`.
   */
  status(options?: CallOptions): Promise<MemberStatus[]>
  /**
   * Adds a running node to the cluster. Resolves with the new member's id once that node knows that it has become a
   * member.
   *
   * The new node must have an empty data directory, must have the same `cluster.name` and the same secret as the
   * cluster, and must be waiting to join a cluster. It does not need to know the cluster's addresses. An empty node
   * that does know them joins by itself, without this call.
   *
   * The node starts as a learner, which receives the data but does not vote. It then becomes a voter if the cluster has
   * fewer voters than `cluster.voters`.
   *
   * @param address The `host:port` at which the new node listens for other members.
   * @throws `CANNOT_CONNECT` - No node responds at the address, or the node has another secret, or it belongs to
   *   another cluster. Nothing was changed.
   * @throws `CHANGE_REFUSED` - The node is about to start a new cluster of its own. Nothing was changed.
   * @throws `IDENTITY_MISMATCH` - A reachable member already has the node's name. Nothing was changed.
   * @throws `TIMEOUT` and others - The error's `outcome` says whether the node may have been added. It is safe to
   *   retry.
   */
  addMember(address: string, options?: CallOptions): Promise<{ readonly member: string }>
  /**
   * Permanently removes a member from the cluster. The member's node stops, and its data directory cannot be used
   * again. Resolves when the removal is committed.
   *
   * @param member The member's name or its full id.
   * @throws `CHANGE_REFUSED` - Too few reachable voters would remain, or another change of the members is in progress.
   *   Nothing was changed.
   * @throws `INVALID_ARGUMENT` - No member has that name. Nothing was changed.
   * @throws `TIMEOUT` - The error's `outcome` says whether the member may have been removed. It is safe to retry.
   */
  removeMember(member: string, options?: CallOptions): Promise<void>
  /**
   * Turns a learner (a member that has the data but no vote) into a voter. The learner must have caught up with the
   * leader. This also works for a member that you have demoted before. Rejects with the same errors as `removeMember`.
   */
  promote(member: string, options?: CallOptions): Promise<void>
  /**
   * Turns a voter into a learner, which keeps the data but does not vote. The member stays a learner until you call
   * `promote`, even if the cluster has fewer voters than `cluster.voters`. You can also demote a member that is already
   * a learner, to keep it from becoming a voter automatically. Rejects with the same errors as `removeMember`.
   */
  demote(member: string, options?: CallOptions): Promise<void>
  /**
   * Makes another voting member the leader, and resolves with the id of the new leader. Writes that arrive during the
   * transfer wait for the next leader.
   *
   * @param to The name or the full id of the member that should lead. By default, Concord chooses the voter that is
   *   most up to date.
   * @throws `CHANGE_REFUSED` - The member is not a voter, or it did not take over in time. The old leader stays in
   *   charge.
   */
  transferLeadership(to?: string, options?: CallOptions): Promise<{ readonly leader: string | null }>
  /**
   * Hands over this node's roles as voter and leader, so that you can stop the node. This needs a plugin that manages
   * the cluster's members, such as `autopilot`. With such a plugin, `close()` also does the handover. On a client, the
   * call applies to the node that the client is connected to. After the handover, the node still serves calls, but its
   * status is "not ready" until the next restart.
   *
   * Resolves with the node's id once the node has neither role. It takes neither role again until its restart.
   *
   * If the data is stored in PostgreSQL, nodes have neither role, so the call resolves at once.
   *
   * @throws `CHANGE_REFUSED` - The handover failed, and the node remains a normal member. `details.reason` is
   *   `noSuccessor` (no other member could take over), `noQuorum` (the node reached no leader), `timedOut` (no member
   *   took over within `timeoutMs`) or `unmanaged` (this node or the leader lacks a plugin that manages the members).
   */
  leave(options?: CallOptions): Promise<{ readonly member: string }>
  /**
   * Takes a snapshot of this node's data now, and then drops old entries from the node's log. If a snapshot is already
   * in progress, the call waits for that snapshot instead of starting another.
   *
   * @throws `TIMEOUT`, `AbortError` - The call has ended, but the snapshot continues. It is safe to retry.
   * @throws `STORAGE_FULL` - The disk has no space for the snapshot at the moment. Nothing is lost, and you can retry.
   */
  snapshot(options?: CallOptions): Promise<{ readonly index: number; readonly revision: Revision }>
  /**
   * Prepares the cluster for turning a plugin off. If a plugin keeps replicated state or declares `everyMember`, a node
   * refuses to start without that plugin until you retire it. Retiring also drops any indexes that the plugin has
   * defined. Repeat the call until the result has no field `pending`.
   *
   * The call also deactivates the plugin's replicated code, and drops its cluster-wide settings. All keys that the
   * plugin wrote stay, including its internal ones. Each member then takes a snapshot, so that it no longer has to
   * replay the plugin's old writes from its log.
   *
   * Stop using the plugin before you call this. If the plugin stores new state afterwards, you have to retire it again.
   *
   * The result has these fields:
   *
   * - `retired` is false if the plugin was not active, so that there was nothing to retire.
   * - `pending` lists the members that did not confirm their snapshot in time, and so may still need the plugin. Call
   *   `retire` again until the field is absent. If a member is down, first start it with the plugin still on.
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

/**
 * The methods of `db.local` read this node's own copy of the data synchronously. Use them where you cannot await, for
 * example to check a feature flag in a render loop.
 */
export interface LocalReads {
  /**
   * Returns the value of `key` synchronously, or `undefined` if the key does not exist. Like `db.get` with
   * `consistency: 'eventual'`, it reads this node's own copy, which may be out of date. It throws the same errors as
   * `db.get`.
   *
   * @throws `NOT_READY` - The node has no copy yet, like a new member of a cluster. Await `db.ready()` first.
   */
  get<T = unknown>(key: Key): T | undefined
  /**
   * Works like `db.local.get`, but returns the value together with its revisions and its time to live. It reads this
   * node's own copy, which may be out of date.
   */
  getEntry<T = unknown>(key: Key): Entry<T> | undefined
}
