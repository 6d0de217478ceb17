/**
 * The types with which a plugin adds its own logic to the replicated state.
 *
 * Some decisions, such as counting a call against a rate limit, must read and update state in one atomic step, with the
 * same result on every node. For these, a plugin defines a "slice": deterministic functions that every node runs as it
 * applies the replicated log. A slice keeps its data in the plugin's "space", a set of keys apart from the
 * application's keys (which are also called the users' keys). These are a slice's main tasks:
 * - carry out "commands", which are values that the plugin "proposes" (submits to the log), in `Slice.apply`;
 * - see changes of the application's keys, and refuse writes, in `Slice.change` and `Slice.check`;
 * - define indexes over the application's keys, through `SliceIndexes`.
 *
 * A slice is "active" once the replicated state records its name and version. "Cluster time" is a clock for durations
 * that the leader records in each entry of the log, so that all nodes see the same time for a command.
 *
 * Begin with `Slice`, at the end of this file. Plugins import these types from `concord-kv/plugin`, so the docstrings
 * address the author of a plugin. core/machine/slices/slice.ts runs the slices, and space-writer.ts sends commands.
 */
import type { Key, Revision, Value } from '../../../core/api/types.ts'
import type { IndexRange } from '../../../core/api/operations.ts'

/**
 * A slice's own replicated keys. The values that you read are copies, so a change to a value is stored only
 * when you `put` it.
 */
export interface SliceSpace {
  /** Returns the value of the key, or undefined if the key is absent. */
  get<T = unknown>(key: Key): T | undefined
  /**
   * Returns how many milliseconds of cluster time remain until the key expires, which is always more than 0.
   * Returns null if the key does not expire, and undefined if it is absent. Throws `PLUGIN_INVALID` unless
   * the slice declares `applyVersion: 6`.
   *
   * A TTL stays correct when a backup is restored in a cluster with another clock, but `meta.clusterTime` does not.
   * So to store deadlines, keep one key with a very long TTL, and use its remaining time as a stopwatch.
   */
  ttlMs(key: Key): number | null | undefined
  /**
   * Stores a value under the key. Without `ttlMs` the key does not expire, even if it had a time to live
   * before.
   *
   * With `ttlMs`, the key is absent from the time `meta.clusterTime + ttlMs` on. Concord then removes it
   * without calling the slice. `ttlMs` must be more than 0 and at most 100 years. The slice must declare
   * `applyVersion: 6` to use it, or `put` throws `PLUGIN_INVALID`.
   *
   * Invalid arguments throw `INVALID_KEY`, `INVALID_VALUE`, `INVALID_TTL` or `VALUE_TOO_LARGE`, in the same
   * way on every node.
   */
  put(key: Key, value: Value, options?: { readonly ttlMs?: number | undefined }): void
  /** Deletes the key, and returns whether it existed. */
  delete(key: Key): boolean
  /**
   * Iterates over the slice's keys and values, in key order.
   *
   * It also visits keys that your loop adds further ahead, so copy the result into an array before you write.
   */
  scan<T = unknown>(options?: ScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  /** Reads the application's keys, as they were before the current command. A slice cannot write them. */
  readonly users: {
    get<T = unknown>(key: Key): T | undefined
    scan<T = unknown>(options?: UsersScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  }
}

/** Selects which of the application's keys `space.users.scan` returns. */
export interface UsersScanOptions extends ScanOptions {
  /**
   * Also returns keys whose TTL has ended but which have not been removed yet. Set it when you count existing
   * keys for a total that `change` keeps up to date, because `change` will still be called when these keys
   * are removed. Default false.
   */
  readonly overdue?: boolean | undefined
}

/** A change of a user's key that is about to be applied. Values are copies, made on access. */
export interface SliceChange {
  /**
   * The kind of change. A `touch` changes only the time at which the key expires. An `expire` cannot be
   * refused.
   */
  readonly type: 'put' | 'touch' | 'delete' | 'expire'
  /** The key that changes. */
  readonly key: Key
  /** The value before the change, or undefined if the key was absent. */
  readonly previous: unknown
  /** The value after the change, or undefined if the key is being removed. */
  readonly value: unknown
}

/**
 * Describes an index that finds the application's keys by fields of their values. Concord keeps the index up
 * to date for the slice.
 */
export interface IndexDefinition {
  /** Only keys that start with this. */
  readonly prefix: string
  /**
   * The fields to index. Each path is a list of names, such as `['address', 'city']`, and `[]` means the
   * value itself. Values that lack the field sort first.
   */
  readonly paths: readonly (readonly string[])[]
  /**
   * If true, a write that would give two keys the same values in the indexed fields is refused with
   * `NOT_UNIQUE`. The rule does not apply to null, arrays, sets, maps and objects.
   */
  readonly unique: boolean
  /** If true, an array is indexed by each of its items. The index must then have only one path. */
  readonly multi: boolean
}

/** One index, as a slice has it. */
export interface SliceIndex extends IndexDefinition {
  /** Its name within the slice. */
  readonly name: string
  /** False while a unique index is being built: until then it is not enforced. */
  readonly isReady: boolean
}

/** The indexes of a slice, while it applies a command. */
export interface SliceIndexes {
  /** Returns all indexes of the slice. */
  list(): readonly SliceIndex[]
  /**
   * Creates an index, or replaces the index that has this name. The name can be any well-formed text. Throws
   * `INVALID_ARGUMENT` for an invalid argument.
   */
  create(name: string, definition: IndexDefinition): void
  /** Removes the index, and returns whether it existed. */
  drop(name: string): boolean
  /** Makes every node rebuild the index. A unique one stays enforced. Returns whether it existed. */
  rebuild(name: string): boolean
  /**
   * Takes one step in building a new unique index, by adding existing keys to it. `keys` is the most keys to
   * add. Call it in one command after another until the result has the state `ready`.
   *
   * The state `refused` means that the two keys in the result have the same field values, and that the index
   * was dropped. The result is undefined if no index has this name.
   */
  build(name: string, keys: number): IndexStep | undefined
}

/** The result of one step of building. */
export type IndexStep =
  | { readonly state: 'building' | 'ready' }
  | { readonly state: 'refused'; readonly keys: readonly [Key, Key] }

/**
 * The indexes of the plugin's slice on this node. An operation reads through one of them with
 * `call.scan({ index })`.
 */
export interface PluginIndexes {
  /** Returns all indexes of the slice. */
  list(): readonly SliceIndex[]
  /**
   * Estimates how many keys a look-up in the index would find. Returns undefined if the index does not exist,
   * or has not been built on this node yet. The number includes keys that a caller may not read, so ask
   * `call.mayRead` before you reveal it.
   *
   * @param prefix counts only keys that start with this prefix. It applies only if the look-up gives a value
   *   for every path of the index.
   */
  count(range: Pick<IndexRange, 'name' | 'members'>, prefix?: string): number | undefined
  /** Number of the users' keys that start with this. */
  countKeys(prefix: string): number
  /**
   * Checks that an index over the keys with this prefix would fit into memory. Call it before you create the
   * index. The estimate uses only the size of the keys, whereas `checkValues` counts every entry.
   *
   * @throws `MEMORY_FULL` - it would exceed the memory quota of a member.
   */
  checkFits(prefix: string): void
  /**
   * Checks that no plugin transforms the fields that you want to index, for example by encrypting them. Call
   * it before you create the index. It passes this node's values under the index's prefix through the `read`
   * hooks, in the background. If the index already exists, it checks only the values that have changed since
   * the last call. If it does not exist yet, the call also counts the size of all its entries.
   *
   * @throws `MEMORY_FULL` - the new index would exceed the memory quota of a member.
   * @throws `UNSUPPORTED` - the plugin `details.plugin` transforms an indexed field. `call.scan` does not use such an index.
   */
  checkValues(name: string, definition: IndexDefinition): Promise<void>
  /**
   * Builds the index on this node in the background, and resolves when it is complete. Each node builds its
   * own copy, and does so only when you call this method there. Until then, `call.scan` reads all keys.
   * The node discards its copy if that outgrows the memory of the process. Call this method again to rebuild it.
   *
   * @throws `MEMORY_FULL` - this process cannot hold the index.
   */
  build(name: string): Promise<void>
  /**
   * Keeps this node's writes from getting past a unique index that does not exist yet, or is still being built.
   * Call it during `setup`. Whenever the index is not ready, each put or increment under its prefix calls `create`,
   * and waits for it. If `create` rejects, the write is refused with that error.
   *
   * @param create gets the write's signal, and its deadline in ms on `ctx.clock.monotonicMs()`.
   */
  require(
    name: string,
    definition: IndexDefinition,
    create: (deadline: {
      readonly deadlineMs: number
      readonly signal?: AbortSignal | undefined
    }) => Promise<void>,
  ): void
}

/** The keys of a plugin that a scan returns. */
export interface ScanOptions {
  /** Only keys that start with this; default all. */
  readonly prefix?: string
  /** Only keys after this one. */
  readonly after?: Key | undefined
  /** At most this many; default all. */
  readonly limit?: number | undefined
}

/** Everything that a slice may know about the circumstances of a command. It is the same on every node. */
export interface ApplyMeta {
  /** Index of the entry in the log. */
  readonly index: number
  /** Revision of the store before this command. */
  readonly revision: Revision
  /** The cluster's clock for measuring durations, in ms, as it was recorded in the log entry. */
  readonly clusterTime: number
  /** The leader's wall clock when the entry was appended, in ms since 1970 UTC. */
  readonly wallTime: number
  /** The caller that proposed it, if a plugin identified it. */
  readonly actor: string | undefined
  /**
   * The version of the slice with which the command was proposed. In `change`, it is the version that is
   * active in the cluster. It may be lower than the `version` of your code.
   */
  readonly version: number
}

/**
 * The argument `meta` of a slice's functions. If the slice has `settings`, `meta.settings` holds the settings
 * that are in effect, frozen.
 */
export type SliceMeta<Settings> = unknown extends Settings
  ? ApplyMeta
  : ApplyMeta & { readonly settings: Settings }

/**
 * The code that every node runs to update a plugin's replicated state. That state is in the plugin's *space*,
 * a set of keys apart from the application's keys. The plugin changes it by sending *commands*, which are
 * values that describe what to do.
 *
 * Every node calls `apply` for every command, in the order of the log, and calls it again after a restart.
 * All these runs must have the same effect. So `apply` must be synchronous, and must not use the clock,
 * random numbers, I/O or any state outside its space.
 *
 * To refuse a command, return a result that says so. If `apply` throws, its writes are undone and the call
 * rejects with `PLUGIN_FAILED`. The failure is logged, and counted in `Status.sliceFailures`.
 *
 * `Settings` is what the function `settings` returns, and `Options` is what it takes.
 *
 * If new code fails on a logged write that the old code accepted, the node refuses to start, so that the write is
 * not lost. A single node can give the write up by starting once with `--accept-loss`.
 *
 * Retire the plugin before you turn it off. That is not needed if the slice has never had a command, has neither
 * `change` nor `configure`, and the plugin lacks `everyMember`. Do not use the plugin while you turn it off in that
 * way. If the slice has settings, a first command can be accepted while a member is down. That member then stops if you
 * restart it without the plugin.
 */
export interface Slice<Command, Result, Settings = unknown, Options = Settings> {
  /**
   * The version of the slice, a whole number from 1. Increase it whenever you change the commands or the form
   * of the state. Your code must still handle all lower versions, because logs and snapshots can be older
   * than the code.
   */
  readonly version: number
  /**
   * Lets you release a new `version` without requiring it of all members at once. The slice becomes active in
   * `baseVersion`, and commands use that version by default. The active version rises only when you propose a
   * command with a higher `version` in its options. Until then, members with the older code keep working, and
   * you can roll the upgrade back.
   *
   * It can range from 1 to `version`, which is the default. `settings` and `applyVersion` must be the same as
   * they were in `baseVersion`.
   */
  readonly baseVersion?: number | undefined
  /**
   * The version of Concord's own rules for applying the log that the plugin needs. Declare 6 if you use TTLs
   * in `space`, or guards. Concord raises the cluster to this version before the slice becomes active. A
   * release of Concord that lacks the version refuses the plugin.
   *
   * If you add or change this field, also increase the slice's `version`.
   */
  readonly applyVersion?: number | undefined
  /**
   * Returns the part of the plugin's options that the slice needs. A slice cannot use the options directly,
   * because they may differ between nodes. The result must be JSON data of at most 256 KiB, and must never
   * contain a secret.
   *
   * Once all members ask for the same settings, Concord writes them to the log, which also activates the
   * slice. The slice then gets them as `meta.settings`, with sorted keys. Until the members agree, the
   * earlier settings stay in effect on every member.
   *
   * Increase the slice's `version` when you add this function or change the shape of its result. While
   * `meta.version` is still lower, `meta.settings` may have the earlier shape, or be undefined if the lower
   * version had no settings.
   *
   * The members switch within about two seconds after the last one has restarted. Restoring a backup does not
   * change the settings. While no settings are in effect, commands reject with `SLICE_MISSING` or `NOT_READY`. If a
   * node cannot follow the settings in effect, throw in `onReady`, so that it does not start.
   */
  settings?(options: Options): Settings
  /**
   * Updates any state that the slice derives from its settings. Concord calls it whenever settings take
   * effect: the first settings, changed settings, or the settings of a new `version`. It is also called after
   * a restore has replaced the slice's keys.
   *
   * It must follow the same rules as `apply`. If it throws, the earlier settings stay in effect.
   */
  configure?(space: SliceSpace & { readonly indexes: SliceIndexes }, meta: SliceMeta<Settings>): void
  /**
   * Carries out one command, on every node. What it returns becomes the result of the call that proposed the
   * command. Do not use `space` after you have returned.
   *
   * The result must be a value that the store can hold, or undefined. Any other result, such as a promise,
   * counts as a failure, just as if `apply` had thrown.
   */
  apply(
    space: SliceSpace & { readonly indexes: SliceIndexes },
    command: Command,
    meta: SliceMeta<Settings>,
  ): Result
  /**
   * Limits `change` to the application's keys that start with this prefix, or with one of these prefixes.
   * Changes of other keys then cost nothing. By default, `change` is called for all keys.
   */
  readonly prefix?: string | readonly string[] | undefined
  /**
   * Declares that `change` and `check` also work correctly with values that another plugin has transformed,
   * for example because they only count bytes. Both functions get values as they are stored, so a value may
   * be encrypted.
   *
   * By default (false), a write under `prefix` is refused with `UNSUPPORTED` if a plugin transforms its
   * value. You can change this field without increasing `version`.
   */
  readonly storedValues?: boolean | undefined
  /**
   * Lets the slice enforce a rule on the application's keys, or keep derived state such as a count. Concord
   * calls it before each change of a key is applied, in order and for every kind of write. It must follow the
   * same rules as `apply`.
   *
   * Return undefined to accept the change. Return a reason to refuse the whole write, including the rest of
   * its batch or transaction. The caller gets your reason in the error `RULE_BROKEN`. Whatever you write to
   * `space` is part of the same write, and is discarded if that write is refused.
   *
   * If `change` throws, the write is refused with `PLUGIN_FAILED`. A key that expires is still removed.
   *
   * A slice with this function becomes active as soon as all members run the plugin, without a command. From
   * then on, every member needs the plugin until you retire it.
   *
   * If a later `version` adds or changes this function, keep the old behaviour while `meta.version` is lower.
   * Otherwise members that still run the older code would decide differently.
   *
   * It cannot scan. If you need a scan, set a flag in `space`, and let `apply` scan at the next command. A restore
   * of all keys from a backup that has the slice calls `change` only for keys that have expired since.
   */
  change?(space: Omit<SliceSpace, 'scan'>, change: SliceChange, meta: SliceMeta<Settings>): string | undefined
  /**
   * Enforces a rule about the combined result of a batch or transaction. After `change` has accepted all the
   * changes, Concord passes each of them, except expiries, to `check`. By then `space` holds everything that
   * `change` wrote for them.
   *
   * `check` accepts, refuses and fails in the same way as `change`. A slice with `check` must also have
   * `change`.
   */
  check?(
    space: Pick<SliceSpace, 'get' | 'users'>,
    change: SliceChange,
    meta: SliceMeta<Settings>,
  ): string | undefined
}
