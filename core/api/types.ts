/**
 * The types of the store's API: arguments and results of its calls.
 *
 * TTLs are in seconds here, fractions allowed; every other duration is in milliseconds and says so.
 */

/** 1 to 1024 bytes of UTF-8, well-formed. Keys sort by their bytes. */
export type Key = string

/**
 * Number of a change in the whole store; it never decreases, unless the store loses writes. 0 means "absent" in conditions.
 */
export type Revision = number

/**
 * How fresh a read is. `leader` (default): linearizable while clocks drift within bounds. `strong`:
 * linearizable without any clock. `eventual`: this node's own state, immediately, possibly stale.
 */
export type Consistency = 'leader' | 'strong' | 'eventual'

/**
 * Any value that the codec supports: JSON's types, Date, Uint8Array, Map, Set, bigint; `undefined` only within others. Not a
 * promise (an object with a function `then`): await it first.
 */
export type Value = Plain | null | (AnyObject & { readonly then?: Plain | null | undefined | NoFunction })

type Plain = string | number | bigint | boolean
/** The index signature `any` accepts interfaces, classes, and literals with any properties. */
// oxlint-disable-next-line typescript/no-explicit-any
type AnyObject = { readonly [key: string]: any }
type NoFunction = AnyObject & { readonly call?: never }

/** Options that most calls of the store take. Plugins add theirs to this interface. */
export interface CallOptions {
  /**
   * How long to wait, in ms, 1 to 2^31-1. After that the call rejects with `TIMEOUT`, `NO_LEADER` or `CONFLICT`.
   * Default: the config's `timeoutMs`, which is 5000; 24 hours for the calls of `db.backup`.
   */
  readonly timeoutMs?: number | undefined
  /** Aborts the call: it rejects with `AbortError`, whose `cause` is the signal's reason. */
  readonly signal?: AbortSignal | undefined
  /** The caller's token, when auth is on. */
  readonly token?: string | undefined
}

/** Options of the reads of keys. */
export interface ReadOptions extends CallOptions {
  /** Consistency of the read. Default: the config's `reads.consistency`, which is `leader`. */
  readonly consistency?: Consistency | undefined
  /** Wait until this node's state has reached this revision: reads your own writes from anywhere. */
  readonly minRevision?: Revision | undefined
}

/**
 * One life of a key, from its creation until it is deleted or expires. Changes of its value or TTL do not end it. An
 * `Entry` is a guard, too.
 *
 * Guards add up: a write needs its own and that of each `with` from which its store was derived, at most 16.
 *
 * The first guarded write of a cluster checks the version of every member, and so does the first with several guards. It rejects
 * with `UNSUPPORTED` while a member lacks the feature, and with `NOT_READY` while one is down that has not confirmed its
 * version. With `coordination` on at every member, the first check happens when they first run together.
 */
export interface Guard {
  /** One of the users' keys. The caller needs the permission `read` for it. */
  readonly key: Key
  /** Revision of the change that created the key, more than 0. */
  readonly createRevision: Revision
}

/** Options of every write, including those without a `requestId`. */
export interface GuardedOptions extends CallOptions {
  /**
   * The write is applied only if, at its place in the log, this key exists with this `createRevision` and its TTL has not
   * ended. Otherwise it rejects with `GUARD_FAILED`. The retry of an applied write with its `requestId` still gets the
   * first result.
   */
  readonly guard?: Guard | undefined
}

/** Options of a write that is one command. */
export interface WriteOptions extends GuardedOptions {
  /**
   * 1 to 128 characters. A retry with the same id is applied only once, for `requests.keepMs` (10 minutes). Another write
   * with that id rejects with `REQUEST_ID_REUSED`.
   */
  readonly requestId?: string | undefined
}

/** Options of a write that sets a value. */
export interface PutOptions extends WriteOptions {
  /**
   * Seconds until the key expires, more than 0. Absent, or null as in an `Entry`: the key does not expire, even if it did
   * before.
   */
  readonly ttl?: number | null | undefined
}

/** A key, as it was when it was read. */
export interface Entry<T = unknown> {
  /** The key as it was written. */
  readonly key: Key
  /** A copy: changing it changes nothing in the store. */
  readonly value: T
  /** Revision of the last change. */
  readonly revision: Revision
  /** Revision of the change that created the key. */
  readonly createRevision: Revision
  /** Number of changes since the key was created; the first is 1. */
  readonly version: number
  /** Seconds left to live, more than 0; null when the key does not expire. */
  readonly ttl: number | null
}

/** The result of a put. */
export interface PutResult {
  /** Revision of this change; all changes of a batch or a transaction have the same one. */
  readonly revision: Revision
}

/** The result of a delete. */
export interface DeleteResult {
  /** Whether the key existed. */
  readonly deleted: boolean
  /** Revision of the deletion, or that of the store if there was nothing to delete. */
  readonly revision: Revision
}

/** The result of a touch. */
export interface TouchResult {
  /** Whether the key existed: an absent or expired one is not revived. */
  readonly touched: boolean
  /** Revision of the change, or that of the store if there was nothing to touch. */
  readonly revision: Revision
}

/** An object with exactly one of the properties of `T`. */
type Only<T, K extends keyof T = keyof T> = {
  [P in K]: { [Q in P]-?: T[Q] } & { [Q in Exclude<K, P>]?: undefined }
}[K]

/** The condition of a conditional write. Exactly one. */
export type Condition<T = unknown> = Only<{
  /** The key's current revision; 0 means absent. */
  ifRevision: Revision
  /** Only when the key is absent. */
  ifAbsent: true
  /** Only when the current value is deeply equal to this one. */
  expected: Value
  /** Only when this returns true for the current value. Runs in the caller's process, perhaps more than once. */
  condition: (value: T, entry: Entry<T>) => boolean
}>

/** The condition of a conditional delete. Exactly one, see `Condition`. */
export type DeleteCondition<T = unknown> = Only<{
  ifRevision: Revision
  expected: Value
  condition: (value: T, entry: Entry<T>) => boolean
}>

/** Options of `putIf`: exactly one condition, and the options of a put. */
export type PutIfOptions<T = unknown> = PutOptions & Condition<T>
/** Options of `deleteIf`: exactly one condition, and the options of a write. */
export type DeleteIfOptions<T = unknown> = WriteOptions & DeleteCondition<T>

/** A condition that does not hold is a result, not an error: `absent`, `present` (but should not be), or `changed`. */
export type ConditionalResult<T = unknown> =
  | { readonly ok: true; readonly revision: Revision }
  | {
      readonly ok: false
      readonly reason: 'absent' | 'present' | 'changed'
      readonly current?: Entry<T> | undefined
    }

/** Options of `increment`. */
export interface IncrementOptions<By extends number | bigint = number | bigint> extends WriteOptions {
  /** What to add; default 1. A bigint makes an absent key a bigint. */
  readonly by?: By | undefined
  /** Seconds to live, used only when this call creates the key: the window of a rate limit. Null: no expiry. */
  readonly ttl?: number | null | undefined
}

/**
 * The sum, or the reason why there is none: `current` is not a number, or the sum would not be a safe integer or a
 * finite number. Nothing was changed then.
 */
export type IncrementResult<Sum extends number | bigint = number | bigint> =
  | { readonly ok: true; readonly value: Sum; readonly revision: Revision }
  | { readonly ok: false; readonly reason: 'not-a-number' | 'overflow'; readonly current?: unknown }

/** One item of `putMany`. An `Entry` is one, too: its revisions are ignored. */
export interface PutItem {
  /** May occur more than once in a call: the last item wins. */
  readonly key: Key
  /** See `put`. */
  readonly value: Value
  /** Seconds; the call's `ttl` when absent. Null: the key does not expire, whatever the call's `ttl` is. */
  readonly ttl?: number | null | undefined
}

/** One item of `touchMany`. */
export interface TouchItem {
  /** An absent key is not revived. */
  readonly key: Key
  /** Seconds from now, more than 0. */
  readonly ttl: number
}

/** A transaction as data: for other processes, and where no function can run. */
export interface TxnRequest {
  /** All must hold for `success` to run. A revision of 0 means the key is absent. Default: none. */
  readonly compare?: readonly { readonly key: Key; readonly revision: Revision }[] | undefined
  /** Executed in this order, as one change, when all compares hold. */
  readonly success: readonly TxnOperation[]
  /** Executed when one does not hold. Default: nothing. */
  readonly failure?: readonly TxnOperation[] | undefined
}

/** One operation of a transaction as data. A `ttl` is in seconds; a put without one clears an expiry. */
export type TxnOperation =
  | { readonly op: 'get'; readonly key: Key }
  | { readonly op: 'put'; readonly key: Key; readonly value: Value; readonly ttl?: number | null | undefined }
  | { readonly op: 'delete'; readonly key: Key }
  | { readonly op: 'touch'; readonly key: Key; readonly ttl: number }
  | {
      readonly op: 'increment'
      readonly key: Key
      readonly by?: number | bigint | undefined
      readonly ttl?: number | null | undefined
    }

/** The result of one operation of a transaction: that of the method of the same name, or the entry for a `get`. */
export type TxnOperationResult =
  | { readonly entry: Entry | undefined }
  | PutResult
  | DeleteResult
  | TouchResult
  | IncrementResult

/** The result of a transaction as data. */
export interface TxnResult {
  /** Whether all compares held, so that `success` ran. */
  readonly succeeded: boolean
  /** Revision of the change, one for the whole transaction; that of the store if nothing was changed. */
  readonly revision: Revision
  /** One per operation of the branch that ran, in order. */
  readonly results: readonly TxnOperationResult[]
}

/**
 * The argument of a transaction function. Reads see one consistent view; writes are applied when the function
 * returns. Calls take effect in their order, awaited or not. An error of a call that the function leaves unhandled rejects the
 * transaction.
 */
export interface Transaction {
  /**
   * The value of `key`, including writes of this transaction; `undefined` when it is absent or expired.
   * Rejects like `store.get`.
   */
  get<T = unknown>(key: Key): Promise<T | undefined>
  /** The values in the order of `keys`, from one consistent view. Rejects like `store.getMany`. */
  getMany<T = unknown>(keys: readonly Key[]): Promise<(T | undefined)[]>
  /**
   * Sets `key` when the function returns. `ttl` in seconds. Throws `INVALID_KEY`, `INVALID_VALUE` or
   * `INVALID_OPTION`, and `INVALID_ARGUMENT` once the function has returned.
   */
  put(key: Key, value: Value, options?: { readonly ttl?: number | null | undefined }): void
  /** Removes `key` when the function returns, if it exists then. Throws like `put`. */
  delete(key: Key): void
  /**
   * The sum; rejects with `INVALID_VALUE` when the key does not hold a number. For a key that holds a bigint the sum is one:
   * pass `by` as a bigint for the right type. A function that catches such a refusal before it returns goes on without the
   * increment. After any other failure of an increment, the function runs again or the transaction rejects.
   */
  increment(key: Key, options?: Pick<IncrementOptions<number>, 'by' | 'ttl'>): Promise<number>
  increment(key: Key, options?: Pick<IncrementOptions, 'by' | 'ttl'>): Promise<number | bigint>
}

/** Options of `entries`. */
export interface EntriesOptions extends ReadOptions {
  /** Only keys that start with this; default all. */
  readonly prefix?: string | undefined
  /** Only keys after this one: for example the cursor in `details.cursor` of `SNAPSHOT_TOO_OLD`. */
  readonly after?: Key | undefined
  /** Whether every `value` is null, so that none is decoded or sent. Default false. */
  readonly keysOnly?: boolean | undefined
}

/** The entries of one consistent view, in the order of their keys. */
export interface Entries<T = unknown>
  extends AsyncIterableIterator<Entry<T>, undefined, undefined>, AsyncDisposable {
  /** Revision of the view; undefined until the first entry, or the end, has been returned. */
  readonly revision: Revision | undefined
  /**
   * Reads the remaining entries into an array.
   *
   * @throws `BATCH_TOO_LARGE` - they take more than 32 MiB; `for await` has no such limit.
   */
  toArray(): Promise<Entry<T>[]>
}

/** A member of the cluster, according to the log of the node that serves the call. */
export interface Member {
  /** `name/incarnation`; the incarnation is created with its data directory. */
  readonly id: string
  /** `node.id` of its config. */
  readonly name: string
  /** `host:port` at which the other members connect to it; of a `process`, the name of its host. */
  readonly address: string
  /** A voter counts towards a quorum; a learner only has the data; a `process` shares a log that a database keeps. */
  readonly role: 'voter' | 'learner' | 'process'
  /** Whether it is the leader, as far as the node that serves the call knows. */
  readonly leader: boolean
}

/** What a member reports about itself to another one. */
export interface MemberState {
  /** Its current Raft role; `stopped` when its node has ended. */
  readonly role: Status['role']
  /** Its current Raft term. */
  readonly term: number
  /** Its `status().ready`. */
  readonly ready: boolean
  /** Index of the last entry of the log that it knows to be committed. */
  readonly commitIndex: number
  /** Index of the last entry that is in its state. */
  readonly appliedIndex: number
  /** Index of the last entry in its log, committed or not. */
  readonly lastIndex: number
  /** Index of the last entry in its newest snapshot; 0 without one. */
  readonly snapshotIndex: number
  /** Revision of its state: the last change that it has applied. */
  readonly revision: Revision
  /** Its version of Concord. */
  readonly version: string
  /** The newest rules for the log that it supports; absent for members that support at most version 4. */
  readonly maxApplyVersion?: number | undefined
  // COMPAT(wire, 24d8b6fd): members of that build report none.
  /** The names of the plugins that are on at this member. Absent if its version does not report them. */
  readonly plugins?: readonly string[] | undefined
  /** The names of its plugins that tap `write` or `read`. Absent if its version does not report them. */
  readonly valuePlugins?: readonly string[] | undefined
  /** `compactHistory` has deleted the member's history up to this revision; 0: never. Absent if its version lacks that call. */
  readonly compactedRevision?: Revision | undefined
  /** Equal on every node at the same index. `hash` is empty for a caller that may not read all keys. */
  readonly stateHash: { readonly hash: string; readonly index: number }
  /** Its wall clock when it responded, in ms since 1970: shows how far the clocks of the members differ. */
  readonly wallMs: number
  /**
   * URLs at which clients reach its plugins, by their names: `http`. Only of plugins that have reported one.
   */
  readonly urls?: Readonly<Record<string, string>> | undefined
  /** Data that its plugins report to all members, by plugin. Absent if none does. */
  readonly reports?: Readonly<Record<string, object>> | undefined
  // COMPAT(wire, 1d2f6fa6): members of that build report none.
  /** How much data it can hold. Absent for a member of a version without a quota. */
  readonly memory?: MemoryLimits | undefined
}

/** How much data a node can hold, in bytes. */
export interface MemoryLimits {
  /** For keys, values and indexes together: the smaller of `memoryQuotaBytes` and `volumeQuotaBytes`. In a `MemberState`, the former. */
  readonly quotaBytes: number
  /** `limits.memoryBytes`, or what its container or machine can hold. If absent, it is `quotaBytes`. */
  readonly memoryQuotaBytes?: number | undefined
  /** What the volume of `storage.dir` can hold twice, beside the log. Absent without a data directory. */
  readonly volumeQuotaBytes?: number | undefined
  /** For the part of them that is on V8's heap: keys and indexes. Derived from the limit of the heap. */
  readonly heapQuotaBytes: number
  /** For a restore, which holds the data twice: what its container or machine can hold, or `quotaBytes` if that is more. */
  readonly capacityBytes: number
}

/** The memory of the data, and the limits of the smallest member. A write that would exceed a quota is refused. */
export interface MemoryStatus extends MemoryLimits {
  /** Estimated from the keys, values and indexes of users and plugins, in bytes: the same on every member. */
  readonly usedBytes: number
  /** The part of `usedBytes` that is on V8's heap. */
  readonly heapUsedBytes: number
  /** The name of the member that is nearest to one of its quotas. */
  readonly limitedBy: string
}

/** A member, as seen by the node that serves the call. */
export interface MemberStatus extends Member {
  /** It has responded within a second. */
  readonly reachable: boolean
  /** Committed entries that it has not applied, as far as any reachable member knows; null: it did not respond. */
  readonly lag: number | null
  /** What it reports; null when it did not respond. */
  readonly state: MemberState | null
}

/** See `Status.readiness`. */
export type ReadinessState =
  | 'no-leader'
  | 'catching-up'
  | 'lagging'
  | 'awaiting-state'
  | 'awaiting-vote'
  | 'ready'
  | 'leaving'
  | 'stopped'

/** The current status of a node, from its own state, without a request to its peers. */
export interface Status {
  /** This node: `id` is `name/incarnation`, as in `Member`. */
  readonly node: { readonly id: string; readonly name: string; readonly incarnation: string }
  /** Empty while the node belongs to no cluster. */
  readonly clusterId: string
  /** What keeps the node from being ready, and why. Null if it is ready, leaving or stopped, or only lacks a leader. */
  readonly waitsFor: string | null
  /** Its version of Concord. */
  readonly version: string
  /** Its current Raft role; `stopped` when its node has ended. */
  readonly role: 'follower' | 'preCandidate' | 'candidate' | 'leader' | 'stopped'
  /** Its current Raft term. */
  readonly term: number
  /** The leader's id, as in `Member`; null when none is known. */
  readonly leader: string | null
  // COMPAT(wire, e996b295): nodes of that build do not send it.
  /**
   * The first of these that applies: `stopped`; `leaving` its cluster; `no-leader`, or no contact with PostgreSQL; `catching-up` with
   * what was committed before it started; `lagging` more than 5 s behind the log, as with a disk that hangs;
   * `awaiting-state`, that is the backup of a new cluster or the token of `bootstrapToken`;
   * `awaiting-vote`, until it votes or can take a vote, with a plugin that manages the members; `ready`. Absent from the
   * status of a node of an earlier version.
   */
  readonly readiness?: ReadinessState | undefined
  /** `readiness` is `ready`: the node accepts calls, and `db.local` has everything that was committed before the node started. */
  readonly ready: boolean
  /** Index of the last entry of the log that it knows to be committed. */
  readonly commitIndex: number
  /** Index of the last entry that is in its state. */
  readonly appliedIndex: number
  /** Index of the last entry in its log, committed or not. */
  readonly lastIndex: number
  /** Index of the last entry in its newest snapshot; 0 without one. */
  readonly snapshotIndex: number
  /** Milliseconds of the cluster's duration clock at the last entry applied. */
  readonly clusterTime: number
  /** Revision of its state: the last change that it has applied. */
  readonly revision: Revision
  /** Number of the users' keys that the caller may read; an expired one counts until it is removed. */
  readonly keys: number
  /** The memory that the data takes, and its quota. */
  readonly memory: MemoryStatus
  /** The settings that every node uses, whatever its own config says. */
  readonly settings: Readonly<Record<string, number>>
  /** The members of the cluster, according to this node's log. */
  readonly members: readonly Member[]
  /** Equal on every node at the same index. `hash` is empty for a caller that may not read all keys. */
  readonly stateHash: { readonly hash: string; readonly index: number }
  /** Descriptions of settings that reduce safety, and of a full volume or memory; empty if there are none. */
  readonly unsafe: readonly string[]
  /** Names of the plugins that are on, in the order of their setup. */
  readonly plugins: readonly string[]
  /** Data that plugins report, by plugin: see the page of each. */
  readonly reports: Readonly<Record<string, object>>
  /** How often the event loop was blocked for longer than 200 ms since the start, and the longest time. */
  readonly stalls: { readonly count: number; readonly worstMs: number }
  /** By plugin: how often its slice has thrown an error or returned an invalid result since the start. */
  readonly sliceFailures: Readonly<Record<string, number>>
  /** The error that ended this run, or the last one that failed; `at` in milliseconds since 1970 UTC. */
  readonly lastError: { readonly code: string; readonly message: string; readonly at: number } | null
  /** Where the data is. */
  readonly storage: {
    readonly kind: 'file' | 'memory' | 'postgres'
    /** The data directory; null unless `kind` is `file`. */
    readonly dir: string | null
    /** `always`, `interval` or `never`. With `postgres` it is `always`, and `unsafe` lists what the server does otherwise. */
    readonly fsync: string
    /** With `postgres`: the server, database, schema and name of the store, without credentials. */
    readonly location?: string | undefined
  }
}

/** Why a node stopped. `error` is absent after `close()`. */
export interface Closed {
  /** `closed`: the application called `close()`. `failed`: the node ended by itself. */
  readonly reason: 'closed' | 'failed'
  /** The error that ended it. */
  readonly error?: Error | undefined
  /** With a plugin such as `autopilot`: why `close()` could not hand the vote over. Absent if the node had none, or has handed it over. */
  readonly keptVote?: KeptVote | undefined
  /**
   * With `autopilot` and `backup`: why the last voter could not make its last backup in the time of `close()`. The writes since
   * the newest backup are then only on its disk. Absent if that backup was stored, even without its mark, or none was due.
   */
  readonly unsaved?: Error | undefined
}

/**
 * `noSuccessor`: it was the only voter, and no member that stays could take the vote. `noQuorum`: it reached no leader. `timedOut`:
 * no member took the vote in time. `unmanaged`: the leader has no plugin that manages the members.
 */
export type KeptVote = 'noSuccessor' | 'noQuorum' | 'timedOut' | 'unmanaged'
