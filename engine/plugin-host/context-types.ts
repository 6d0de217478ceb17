/**
 * The types of `ctx`, the object that a plugin's `setup` function receives. A plugin reaches its node through this
 * object: it adds hook functions, calls the store, and registers work for the node's start and close. Begin reading at
 * `Context`. context.ts builds the object, and `engine/plugin.ts` exports these types to the authors of plugins.
 *
 * The comments use these terms:
 * - A node is one running instance of Concord, and a member is a node that belongs to a cluster.
 * - A plugin's service is the value that its `setup` returns.
 * - An operation is a method of the store, such as `db.put`. Plugins can add operations.
 * - A plugin's space is a set of replicated keys that belongs to the plugin, separate from the application's keys.
 * - A slice is a plugin's part of the replicated state machine. The plugin proposes a command to its slice, and every
 *   node then runs the slice's `apply` function with that command.
 * - A revision is a number that grows with each change of the store.
 * - An actor is the name of a caller, such as `token:ID`.
 */
import type { Socket } from 'node:net'
import type { Logger } from 'pino'
import type { ChangeLog, ChangeRetention } from '../change-log/types.ts'
import type { ConcordError } from '../../core/errors.ts'
import type { NodeFigures } from '../node/figures.ts'
import type { Clock } from '../ports.ts'
import type { ResponseMemory, StatusReader } from '../../core/api/operations.ts'
import type { Store } from '../api/store.ts'
import type {
  DeleteResult,
  Entry,
  Key,
  PutOptions,
  PutResult,
  ReadOptions,
  Revision,
  TxnRequest,
  Value,
  WriteOptions,
} from '../../core/api/types.ts'
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import type { PluginTelemetry } from '../../core/telemetry.ts'
import type { Plugin, PluginName, ServiceOf } from './contract.ts'
import type { Access, NodeEvents } from '../../core/api/hook-events.ts'
import type { PluginHooks } from '../../core/hooks/hooks.ts'
import type { MembershipControl } from '../api/membership-types.ts'
import type { PluginMetrics } from './metrics/types.ts'
import type { OfferedRoute, Route } from './routes/routes.ts'
import type { PluginIndexes, ScanOptions } from './state/slice.ts'
import type { WholeState } from './restore/whole-state-types.ts'

export type * from './metrics/types.ts'

/**
 * Describes one of the node's operations. Its `name` can appear as `operation` in events such as
 * `call.finished`.
 */
export interface KnownOperation {
  /** The name of the method on `db`, such as `put`, `cluster.members` or `tokens.create`. */
  readonly name: string
  /** The plugin that adds the operation. Undefined for the store's own operations. */
  readonly plugin: string | undefined
  /** Whether it is a read of the store, which accepts `consistency`. */
  readonly hasConsistency: boolean
  /** Present if the plugin's declaration of the operation sets it. */
  readonly isAdminChange?: true | undefined
  /** Present if the operation only renews a lease, which it declares with `isRenewed`. */
  readonly isRenewal?: true | undefined
}

/** A pino logger. */
export type Log = Logger

/** The options of a command for a slice. */
export interface ProposeOptions extends WriteOptions {
  /**
   * Declares that the command stores no more than it deletes. A store that has reached its memory quota then
   * still accepts the command. Default false.
   *
   * Without it, a full store accepts your commands only until the plugin's keys take about 1/32 of the quota, or 1 MiB
   * if that is more. Concord does not check that the command really frees memory.
   */
  readonly freesMemory?: boolean | undefined
  /**
   * The version of the slice that this command needs. It can range from the slice's `baseVersion`, which is
   * the default, to the slice's `version`.
   *
   * Before the first command of a version is accepted, Concord asks every member whether it supports that
   * version. The command rejects with `SLICE_MISSING` if a member has older code, and with `NOT_READY` if a
   * member does not answer.
   */
  readonly version?: number | undefined
}

/** The plugin's own replicated keys, separate from those of the users. */
export interface PluginSpace {
  /** Like `store.get`, but calls no hooks. */
  get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined>
  /** Like `store.put`, but calls no hooks. */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>
  /** Like `store.delete`, but calls no hooks. */
  delete(key: Key, options?: WriteOptions): Promise<DeleteResult>
  /**
   * Applies the puts and deletes in `success` atomically, provided that each key in `compare` has the given
   * revision. The revision 0 means that the key must be absent. `succeeded` in the result says whether the
   * comparison held. Otherwise it is like `store.txn` and rejects with the same errors, but calls no hooks.
   */
  txn(
    request: Pick<TxnRequest, 'compare' | 'success'>,
    options?: WriteOptions,
  ): Promise<{ readonly succeeded: boolean; readonly revision: Revision }>
  /** Like `store.getEntry`, but calls no hooks. */
  getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined>
  /**
   * Reads the plugin's keys in key order, page by page. It is as fresh as `get`, and rejects with the same
   * errors. It does not read from one snapshot, so it may include later writes, even writes that your own
   * loop makes. Keys that have expired are skipped, and do not count towards `limit`. An unknown option is
   * logged. A range of the wrong type, such as a string in place of the options, throws `INVALID_OPTION`.
   *
   * While plugins start or close, a scan of `ctx.space` has the consistency `eventual` by default. That holds
   * until all `onReady` functions have run, and again once the node is closing. During those times, `eventual`
   * reads of `ctx.space` answer at once like `local`, so on a new member of a cluster they find no keys.
   */
  scan<T = unknown>(
    options?: ScanOptions & ReadOptions,
  ): AsyncIterable<{ readonly key: Key; readonly value: T }>
  /**
   * Reads this node's copy of the keys synchronously, for hook functions that cannot await. The copy may be
   * behind the leader.
   *
   * To wait for a change of a key, read it again in the hook `applied`, and after the telemetry events
   * `snapshot.installed` and `state.restored`.
   */
  readonly local: {
    get<T = unknown>(key: Key): T | undefined
    /** Revision of the key's last change; 0 when it is absent. */
    revision(key: Key): Revision
    /**
     * Returns the revision of the last change of any key in the store. Use it to cache local reads: as long
     * as this revision stays the same, the plugin's keys stay the same too, except that keys with a time to
     * live may expire.
     */
    storeRevision(): Revision
    /**
     * Returns how much memory the plugin's keys use, as the quota counts it. `store` has the usage and the
     * quotas of the whole store. On PostgreSQL, a small process beside larger ones also has `ownLimits`, the lower
     * quotas that apply to its own writes.
     */
    memory(): Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'> & {
      readonly store: MemoryStatus
      readonly ownLimits?: MemoryLimits
    }
    scan<T = unknown>(options?: ScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  }
}

/** A caller that `Context.authorize` has admitted. */
export interface Authorization {
  /** The caller, for example `token:ID`; undefined without auth. */
  readonly actor: string | undefined
  /**
   * Wraps a stream so that it ends when the caller loses its permissions. The result passes on the records of
   * `source` for as long as the same check would succeed. Within a second after the check begins to fail,
   * `source` is closed and the reader gets the error of the check. That also happens while no records arrive.
   */
  readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T>
}

/** The node that a plugin runs on. */
export interface NodeOfPlugins {
  /** `node.id` of the config. */
  readonly id: string
  /**
   * Says where the store keeps its data. With `postgres`, the store outlives this node and may have a hundred
   * other nodes, and this node's `id` may never be used again. The field is absent in the process of the
   * command line.
   */
  readonly storage?: 'file' | 'memory' | 'postgres' | undefined
  /**
   * The real path of the node's data directory, which is locked before `setup` runs. A plugin may create a
   * subdirectory there that has the plugin's name. Undefined unless `storage` is `file`, and always undefined
   * in `testCluster`.
   */
  readonly dataDir: string | undefined
  /**
   * Checks that `dataDir` is still this node's directory. Call it before you create or delete files there. If
   * the directory was deleted, moved or replaced, the path may now lead to another node's files. The function
   * then rejects with `STORAGE_FAILED` and stops the node. It is absent in the process of the command line.
   */
  readonly verifyDataDir?: (() => Promise<void>) | undefined
  /**
   * An id that changes whenever the node starts without its earlier data: with an empty data directory, at
   * each start in memory, and each time it rejoins its cluster. The field is absent in the process of the
   * command line.
   */
  readonly incarnation?: string | undefined
  /**
   * True in `testCluster`. Time is simulated there, so avoid work in other threads, which would make test
   * runs differ.
   */
  readonly isSimulated?: boolean | undefined
  /**
   * Counts how often Concord has restarted the node while the application kept the same `db`. The keys are
   * the reasons, such as `history-lost`. `setup` runs again at each restart. The field is absent or empty if
   * the node cannot restart in this way.
   */
  readonly restarts?: Readonly<Record<string, number>> | undefined
}

/** A directory that only one plugin of one node writes: see `Context.lockDirectory`. */
export interface LockedDirectory {
  /**
   * The real path of the directory. Use this path for your files, because a deployment may remove or change
   * symbolic links.
   */
  readonly path: string
  /**
   * Identifies the directory as `${dev}:${ino}`, with the numbers that `fs.stat` reports with `bigint: true`.
   * Another thread can use it to check that `path` still leads to the same directory.
   */
  readonly id: string
  /**
   * Checks that you still hold the lock. It resolves with false once the directory was deleted, moved or
   * replaced, or another process has locked it. In that case, do not write to `path` until you have released
   * the lock and locked the directory again.
   *
   * Call it regularly, because it also recreates lock files that someone has deleted. It rejects if the file
   * system reports an error.
   */
  readonly isHeld: () => Promise<boolean>
  /** Releases the lock early, before the plugin closes. Calling it again does no harm. */
  readonly release: () => Promise<void>
}

/** The context of a plugin. Passed to `setup`, and valid until the plugin is closed. */
export interface Context<Command = never, Result = never, Settings = unknown> {
  /** The name of the plugin. */
  readonly name: string
  /** This node. */
  readonly node: NodeOfPlugins
  /**
   * A pino logger that adds the name of the plugin. Values, tokens and secrets are redacted by field name.
   *
   * The text of a message is not redacted, so put variable data into fields.
   */
  readonly log: Log
  /**
   * The hooks with which a plugin can inspect, change or refuse calls. Add a function with
   * `ctx.hooks.NAME.tap(fn)`, which works only during `setup`.
   */
  readonly hooks: PluginHooks
  /** Listens to an event of this node. Only during `setup`. */
  on<E extends keyof NodeEvents>(event: E, fn: (event: NodeEvents[E]) => void): void
  /**
   * The store, for the plugin's own work. You can use it from `onReady` on. Before that, every call rejects
   * with `NOT_READY`. Hooks see its calls with your plugin's name in `request.plugin`, so it refuses the option
   * `token`. To act for the caller of an operation, use `call.store` or `call.asPlugin`.
   */
  readonly store: Store
  /**
   * The store, with only the permissions of the application. Use it in methods of your service that call the
   * store on the application's behalf. If access control is on, pass the token with
   * `applicationStore.with({ token })`. You can use it from `onReady` on.
   */
  readonly applicationStore: Store
  /** The plugin's own replicated keys. Usable from `onReady` on, like the store. */
  readonly space: PluginSpace
  /**
   * Asks the node to keep a log of past changes, which this plugin can then read through `ctx.changes`. Call
   * it during `setup`. If several plugins ask, the node retains as much as the largest request. If no plugin
   * asks, it keeps no change log.
   *
   * @throws `PLUGIN_INVALID` - `retainBytes` or `retainMs` is out of its bounds.
   */
  keepChanges(retention: ChangeRetention): void
  /**
   * Reads past changes from the change log. You can use it from `onReady` on. The plugin must have called
   * `keepChanges`, or all methods throw `PLUGIN_INVALID`.
   */
  readonly changes: ChangeLog
  /** Reads and restores the whole replicated state as bytes, for backups. Usable from `onReady` on. */
  readonly state: WholeState
  /**
   * Gives access to the plugin's slice, which is the code that every node runs to update the plugin's
   * replicated state.
   */
  readonly slice: {
    /**
     * The slice's settings that are in effect on this node. They may differ from what this node's config asks
     * for, for example during a rolling deploy. Undefined until the members have first agreed on settings.
     * You can use it from `onReady` on.
     */
    readonly settings: Settings | undefined
    /** The indexes of the slice on this node. Usable from `onReady` on. */
    readonly indexes: PluginIndexes
    /**
     * Sends a command to this plugin's slice, and resolves with what `apply` returned. It resolves once a
     * majority of the voting members has the command on disk and this node has applied it. It rejects with
     * the same errors as a write.
     *
     * The command is sent as the plugin itself, so it has no actor. In an operation, use `call.propose` to
     * send a command on behalf of the caller.
     */
    propose(command: Command, options?: ProposeOptions): Promise<Result>
  }
  /**
   * Checks whether a token permits an action other than a store call.
   *
   * @param access the permissions required; when the list is empty, any valid token is accepted.
   * @throws `UNAUTHORIZED`, `FORBIDDEN`, or the error of the linearizable read that the check needs.
   *   `PLUGIN_INVALID` - `access` is not a list of well-formed items.
   */
  authorize(operation: string, access: readonly Access[], token: string | undefined): Promise<Authorization>
  /**
   * Runs `work`, and reports it as if the application had called the named operation, so that it appears in
   * metrics and in the audit log. Use it in a method of your service that does the same as one of your
   * operations. Do not use it inside operations, commands or routes, which are reported anyway.
   *
   * The call needs no token. But if the operation declares `isAdminChange`, the `authorize` hooks see it as
   * a plugin's call that demands no permission, so the audit log's `failClosed` can refuse it. Unless the
   * operation only reads, the result waits for the functions of `holdAnswers`.
   *
   * @param call `actor` is the caller, if the application names one. `input` has the fields that the
   *   operation lists in `target`. Pass `given` instead, with the whole input, to have it checked like the
   *   operation's input. It cannot have call options, or fields with `isLocal`.
   * @throws `INVALID_ARGUMENT` - `given` is invalid, and `work` has not run. Also the error of an `authorize`
   *   hook, or of `work`.
   */
  asOperation<R>(
    operation: string,
    call: {
      readonly actor?: string | undefined
      readonly input?: Readonly<Record<string, string>> | undefined
      readonly given?: unknown
    },
    work: () => Promise<R>,
  ): Promise<R>
  /**
   * Returns how long ago this node's state was last known to be current, in ms. For a follower, that was when
   * it last heard from its leader and had applied everything that was committed. For the leader, it was when
   * a majority last responded. The result is `Infinity` if this has not happened since the node started.
   *
   * With `withoutStalls`, time in which the event loop was blocked does not count, because a process that
   * could not listen has not lost contact. The node's state may still be old.
   *
   * With `withoutPause`, the configured pause between two contacts does not count. On PostgreSQL, a healthy
   * idle process may wait for twice `pollMs`.
   *
   * With `withBacklog`, a leader too counts as current only when it has applied what is committed. If its disk
   * is slow, the other members can commit and acknowledge writes that it does not show yet. The option has
   * no effect on the only voter of a cluster.
   */
  contactMs(options?: {
    readonly withoutStalls?: boolean | undefined
    readonly withoutPause?: boolean | undefined
    readonly withBacklog?: boolean | undefined
  }): number
  /**
   * Returns the current statistics of this node. It asks no other node, and is cheap enough to call for each
   * scrape of metrics. It throws `NOT_READY` before the node runs.
   */
  figures(): NodeFigures
  /**
   * Lets the plugin see and change the members of the cluster. Undefined unless the plugin declares
   * `managesMembers` and the config has a `cluster` section.
   */
  readonly membership: MembershipControl | undefined
  /** Serves the protocol of the node's own socket on connections that the plugin has accepted. */
  readonly endpoint: EndpointPort
  /**
   * Makes every call that may write wait for your function before its caller gets the result. Concord calls
   * `fn` after the event `call.finished`, and waits until its promise has settled. If `fn` fails, the failure
   * is reported, and the caller still gets the result. Call `holdAnswers` only during `setup`.
   */
  holdAnswers(fn: () => Promise<void> | undefined): void
  /**
   * Locks a directory against other nodes and plugins, and creates it if necessary. Call this before you
   * first write to a directory that only your plugin may write. The lock lasts until this plugin's `onClose`
   * functions have run, or until the process ends.
   *
   * The lock consists of the files `.concord.lock` and `.concord.pid`. In `testCluster` nothing is locked.
   *
   * @param dir an absolute path.
   * @throws `DIRECTORY_LOCKED` - someone else holds the lock, and the error names the holder. If `setup`
   *   rejects with this error, `open` does too. `STORAGE_FAILED` - the node has lost its data directory.
   *   `CONFIG_INVALID` - during `setup`, `dir` is in the output of a build, such as `.next`. Also
   *   `INVALID_ARGUMENT`, `STOPPED`, or an error of the file system.
   */
  lockDirectory(dir: string): Promise<LockedDirectory>
  /**
   * Adds a warning to `unsafe` in `db.status()`, for anything that makes the store less safe. Call it only
   * during `setup`.
   *
   * If you pass a text, it is also logged. If you pass a function, it is called for each status, and returns
   * undefined while all is well. If the function throws, the failure is reported and the warning is left out.
   */
  unsafe(text: string | (() => string | undefined)): void
  /**
   * Adds data of this plugin to `reports` in `db.status()`. Call it only during `setup`. `fn` must return
   * plain data. If it throws, the failure is reported and the data is empty. If the data has a text in the field
   * `trouble`, `concord doctor` shows that text as a warning.
   *
   * Any caller who may read at least one key sees the data. Leave out sensitive details unless
   * `reader.mayReadAllKeys` is true.
   */
  reports(fn: (reader: StatusReader) => object): void
  /**
   * Publishes data of this plugin to the whole cluster. On every node, `cluster.status()` then shows the data
   * in `state.reports` of this member. Any caller who may read at least one key can see it. Call
   * `reportsToMembers` only during `setup`.
   *
   * From `onReady` on, `fn` is called whenever a member asks. It must return an object whose JSON has at most
   * 8,192 characters. If it throws or returns more, the failure is reported and the data is left out.
   */
  reportsToMembers(fn: () => object): void
  /**
   * Publishes the URL at which this plugin can be reached on this node. On every node, `cluster.status()`
   * then shows the URL in `state.urls`.
   */
  reachedAt(url: string): void
  /**
   * Lets the plugin add HTTP routes. `all` lists the routes of all plugins, and is complete from `onReady`
   * on.
   */
  readonly routes: {
    /**
     * Adds a route, which is served while the plugin `http` is on. Call it only during `setup`.
     *
     * @throws `PLUGIN_INVALID` - the route has no permission, or another plugin has the same route.
     */
    add(route: Route): void
    readonly all: readonly OfferedRoute[]
    /**
     * For a plugin that serves requests, as `http` does: the store from which to derive each request's store, with
     * `with({ token })`. Hooks see its calls as a client's, and not as the plugin's own.
     */
    readonly store: Store
  }
  /** Counters, gauges and histograms of this plugin, for Prometheus and OpenTelemetry. Declare them during `setup`. */
  readonly metrics: PluginMetrics
  /** Listens to events of this node, and emits them. */
  readonly telemetry: PluginTelemetry
  /**
   * Lists each operation of this node once. The store's own operations come first, followed by the operations
   * of the plugins that are on.
   */
  readonly operations: readonly KnownOperation[]
  /** Use this clock instead of the system's: tests run plugins with a simulated one. */
  readonly clock: Clock
  /** Aborts when this plugin is closed, just before its `onClose` functions run. */
  readonly signal: AbortSignal
  /**
   * Returns the service of another plugin, which is what that plugin's `setup` returned. Your plugin must
   * list the other plugin in `requires` or `after`. If the other plugin is off, this throws
   * `PLUGIN_NOT_ENABLED`, or returns undefined if you pass `{ optional: true }`.
   */
  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R>
  plugin<R extends PluginName | Plugin>(
    ref: R,
    options: { readonly optional: true },
  ): ServiceOf<R> | undefined
  /**
   * Registers a function that runs when the node has loaded its data and the store can be called. The
   * functions of the plugins run one after another, and `open` waits for them.
   *
   * Do not await `ctx.store`, a write or a linearizable read in `fn`. A cluster may have no leader yet, and a new
   * member has no data until it has found one.
   */
  onReady(fn: () => void | Promise<void>): void
  /**
   * Registers a function that runs when the node begins to close. Stop accepting work there, and finish the
   * work in progress. The plugin that was set up last is drained first.
   */
  onDrain(fn: () => void | Promise<void>): void
  /**
   * Registers a function that runs at the end of closing. Release all resources there. The plugin that was
   * set up last closes first, and within a plugin the function that was added last runs first.
   */
  onClose(fn: () => void | Promise<void>): void
}

/** Serves other processes in the protocol of the node's own socket. */
export interface EndpointPort {
  /**
   * The error with which a client would be refused if it connected now. Undefined if the client would be
   * accepted.
   */
  readonly refusal: ConcordError | undefined
  /**
   * Takes over a connection, whatever protocol it spoke before, and serves Concord's clients on it. Each call
   * is authorized by its token, as on the node's own socket. Calls that are allowed only on the node's own
   * socket are refused. The returned `finish` lets the calls in progress complete, and then closes the
   * connection.
   */
  accept(socket: Socket): { finish(): Promise<void> }
  /**
   * Counts one response against the node's memory budget for reads. Use it in a server that speaks another
   * protocol, such as HTTP. Close the returned object when the response ends.
   *
   * @param client identifies the client. While the budget is used up, waiting clients get room in rotation.
   */
  memoryFor(client: string): ResponseMemory
}
