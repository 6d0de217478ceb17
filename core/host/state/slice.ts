/** A plugin's slice of the replicated state, as types: its commands, the changes that it sees, and its indexes. */
import type { Key, Revision, Value } from '../../api/types.ts'
import type { IndexRange } from '../../api/operations.ts'

/** A slice's own replicated keys. Values are copies: changing one changes nothing until it is `put`. */
export interface SliceSpace {
  /** Undefined when the key is absent. */
  get<T = unknown>(key: Key): T | undefined
  /**
   * Milliseconds of cluster time until the key expires, more than 0; null if it does not expire, undefined if it is absent.
   * Throws `PLUGIN_INVALID` unless the slice has `applyVersion: 6`.
   */
  ttlMs(key: Key): number | null | undefined
  /**
   * With `ttlMs` (more than 0, at most 100 years) the key is absent from `meta.clusterTime + ttlMs` on, and is then removed
   * without a call of the slice. Without it the key does not expire, even if it did before. `ttlMs` needs
   * `applyVersion: 6` in the slice (`PLUGIN_INVALID`).
   *
   * Throws `INVALID_KEY`, `INVALID_VALUE`, `INVALID_TTL` or `VALUE_TOO_LARGE`, the same on every node.
   */
  put(key: Key, value: Value, options?: { readonly ttlMs?: number | undefined }): void
  /** Returns whether the key existed. */
  delete(key: Key): boolean
  /** In key order. */
  scan<T = unknown>(options?: ScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  /** The users' keys as they were before the current command, read-only. */
  readonly users: {
    get<T = unknown>(key: Key): T | undefined
    scan<T = unknown>(options?: UsersScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  }
}

/** The users' keys that a scan of a slice returns. */
export interface UsersScanOptions extends ScanOptions {
  /**
   * Also keys whose TTL has ended, but that have not been removed yet. Set it to initialize what `change` maintains:
   * `change` will still get their `expire`. Default false.
   */
  readonly overdue?: boolean | undefined
}

/** A change of a user's key that is about to be applied. Values are copies, made on access. */
export interface SliceChange {
  /** `touch` only changes when the key expires; `expire` cannot be refused. */
  readonly type: 'put' | 'touch' | 'delete' | 'expire'
  /** The key that changes. */
  readonly key: Key
  /** Undefined when the key was absent. */
  readonly previous: unknown
  /** Undefined when the key is removed. */
  readonly value: unknown
}

/** An index of the users' keys by fields of their values, which the machine maintains for a slice. */
export interface IndexDefinition {
  /** Only keys that start with this. */
  readonly prefix: string
  /** The indexed fields: each path is a list of names; `[]` is the value itself. Values without the field sort first. */
  readonly paths: readonly (readonly string[])[]
  /**
   * A write that would give two keys the same field values is refused with `NOT_UNIQUE`. Null does not count, nor do arrays, sets,
   * maps and objects.
   */
  readonly unique: boolean
  /** An array is indexed by each of its items. Only with one path. */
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
  /** All of the slice. */
  list(): readonly SliceIndex[]
  /** Creates an index, or replaces the one of that name. `name`: any well-formed text. Throws `INVALID_ARGUMENT`. */
  create(name: string, definition: IndexDefinition): void
  /** Returns whether it existed. */
  drop(name: string): boolean
  /** Makes every node rebuild the index. A unique one stays enforced. Returns whether it existed. */
  rebuild(name: string): boolean
  /**
   * Adds up to `keys` of the existing keys to a new unique index; call it in commands until it is `ready`. `refused`: these two
   * keys have the same field values, and the index was dropped. Undefined if no index has that name.
   */
  build(name: string, keys: number): IndexStep | undefined
}

/** The result of one step of building. */
export type IndexStep =
  | { readonly state: 'building' | 'ready' }
  | { readonly state: 'refused'; readonly keys: readonly [Key, Key] }

/** The indexes of a plugin's slice on this node, for its operations: `call.scan({ index })` reads by them. */
export interface PluginIndexes {
  /** All of the slice. */
  list(): readonly SliceIndex[]
  /**
   * About how many keys a look-up would find. Undefined if the index does not exist, or is not built on this node
   * yet. The number includes keys that a caller may not read: see `call.mayRead`.
   *
   * @param prefix where the look-up has a value for every path of the index, counts only keys that start with this.
   */
  count(range: Pick<IndexRange, 'name' | 'members'>, prefix?: string): number | undefined
  /** Number of the users' keys that start with this. */
  countKeys(prefix: string): number
  /**
   * To be called before an index over the keys with this prefix is created. Estimates it by the size of the keys alone.
   *
   * @throws `MEMORY_FULL` - it would exceed the memory quota of a member.
   */
  checkFits(prefix: string): void
  /**
   * To be called before an index is created: passes this node's values below its prefix through the `read` taps, in the
   * background. For an index that exists, only those that have changed since the last call.
   *
   * @throws `UNSUPPORTED` - the plugin `details.plugin` transforms an indexed field. `call.scan` does not use such an index.
   */
  checkValues(name: string, definition: IndexDefinition): Promise<void>
  /**
   * Builds the index on this node, in the background; resolves when it is complete. Each node builds its own, and only by
   * this call; until then `call.scan` reads all keys.
   */
  build(name: string): Promise<void>
}

/** The keys of a plugin that a scan returns. */
export interface ScanOptions {
  /** Only keys that start with this; default all. */
  readonly prefix?: string | undefined
  /** Only keys after this one. */
  readonly after?: Key | undefined
  /** At most this many; default all. */
  readonly limit?: number | undefined
}

/** All context that a command may depend on; the same on every node. */
export interface ApplyMeta {
  /** Index of the entry in the log. */
  readonly index: number
  /** Revision of the store before this command. */
  readonly revision: Revision
  /** The cluster's duration clock, as stamped in the entry; in ms. */
  readonly clusterTime: number
  /** The leader's wall clock when the entry was appended, in ms since 1970 UTC. */
  readonly wallTime: number
  /** The caller that proposed it, if a plugin identified it. */
  readonly actor: string | undefined
  /**
   * Version of the slice in which the command was proposed; for `change` the active one. It may be older than
   * this code.
   */
  readonly version: number
}

/** `ApplyMeta`, and in a slice that has `settings` those that are in effect, frozen. */
export type SliceMeta<Settings> = unknown extends Settings
  ? ApplyMeta
  : ApplyMeta & { readonly settings: Settings }

/**
 * A plugin's part of the replicated state: named, versioned commands over its own space.
 *
 * `apply` runs on every node, for every command, in log order, and again after a restart. It must be
 * pure and synchronous: no clock, no randomness, no I/O, no state of its own. It refuses a command by
 * its result. If it throws, its writes are undone, and the call rejects with `PLUGIN_FAILED`; the failure is
 * logged, and counted in `Status.sliceFailures`.
 *
 * `Settings` is the result of `settings`, and `Options` its argument.
 */
export interface Slice<Command, Result, Settings = unknown, Options = Settings> {
  /**
   * Whole number from 1, raised when the commands or the state change. The code must support its own
   * version and all earlier ones, because logs and snapshots may be older than the program.
   */
  readonly version: number
  /**
   * From 1 to `version`, which is the default: the version in which the slice becomes active, and that of its commands. Only
   * a command that is proposed with a higher `version` raises it. Until then, members with the older code can take part, and
   * an upgrade can be rolled back. `settings` and `applyVersion` must be those of this version.
   */
  readonly baseVersion?: number | undefined
  /**
   * The apply version that the plugin needs: 6 for TTLs in `space`, and for guards. The cluster is raised to it before the slice
   * becomes active, and versions of Concord that lack it refuse the plugin. To add or change it, raise `version`.
   */
  readonly applyVersion?: number | undefined
  /**
   * Selects the options that the slice needs, as JSON data of at most 256 KiB; never a secret. They enter the log when all
   * members have the same, and are then `meta.settings`, with sorted keys. That also activates the slice. Until then, the
   * earlier settings stay in effect on every member.
   *
   * To add this function or to change the shape of its result, raise `version`. While `meta.version` is lower,
   * `meta.settings` may be those of that lower version, or undefined if it had none.
   */
  settings?(options: Options): Settings
  /**
   * Called when settings take effect: the first ones, changed ones, those of a new `version`, and after a restore has replaced
   * the slice's keys. For state that is derived from them. Must be as pure as `apply`. If it throws, the earlier settings stay.
   */
  configure?(space: SliceSpace & { readonly indexes: SliceIndexes }, meta: SliceMeta<Settings>): void
  /**
   * Returns the result of the call that proposed the command: a value that the store can hold, or undefined. A promise or any
   * other result is a failure, like an error that it throws. `space` can be used until it returns.
   */
  apply(
    space: SliceSpace & { readonly indexes: SliceIndexes },
    command: Command,
    meta: SliceMeta<Settings>,
  ): Result
  /**
   * Only changes of users' keys that start with this, or with one of these, are passed to `change`; others cost nothing.
   * Default: all.
   */
  readonly prefix?: string | readonly string[] | undefined
  /**
   * `change` and `check` get stored values, which another plugin may have encrypted. True: they are right with those, for example
   * because they only count bytes. Default false: a write below `prefix` whose value a plugin transforms is refused with
   * `UNSUPPORTED`. Changing it needs no new `version`.
   */
  readonly storedValues?: boolean | undefined
  /**
   * Called for every change of the users' keys before it is applied, in order and for all kinds of writes: for derived state,
   * and for rules. Returns the reason why the whole command is refused (the caller gets it as `RULE_BROKEN`), or undefined.
   * What it writes to `space` is part of the command, and is discarded if the command is refused. Must be as pure as `apply`.
   * If it throws, the command is refused with `PLUGIN_FAILED`; a key that expires is removed nevertheless.
   *
   * If it was added or changed in a later `version`, it must check `meta.version`: while that is lower, members with the older
   * code decide without it.
   */
  change?(space: Omit<SliceSpace, 'scan'>, change: SliceChange, meta: SliceMeta<Settings>): string | undefined
  /**
   * For rules about the result of a whole batch or transaction. Called for each change of a command, except expiries, after
   * `change` has accepted all of them: `space` has what `change` wrote for the last one. Returns and fails like `change`,
   * which the slice must have.
   */
  check?(
    space: Pick<SliceSpace, 'get' | 'users'>,
    change: SliceChange,
    meta: SliceMeta<Settings>,
  ): string | undefined
}
