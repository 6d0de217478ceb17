/** The context that the `setup` of a plugin gets, as types: all that a plugin can use of its node. */
import type { Socket } from 'node:net'
import type { Logger } from 'pino'
import type { ChangeLog, ChangeRetention } from '../changes/types.ts'
import type { ConcordError } from '../errors.ts'
import type { NodeFigures } from '../node/figures.ts'
import type { Clock } from '../ports.ts'
import type { ResponseMemory, StatusReader } from '../api/operations.ts'
import type { Store } from '../api/store.ts'
import type {
  DeleteResult,
  Entry,
  Key,
  MemoryStatus,
  PutOptions,
  PutResult,
  ReadOptions,
  Revision,
  TxnRequest,
  Value,
  WriteOptions,
} from '../api/types.ts'
import type { PluginTelemetry } from '../telemetry.ts'
import type { Plugin, PluginName, ServiceOf } from './contract.ts'
import type { Access, NodeEvents } from '../api/hook-events.ts'
import type { PluginHooks } from '../hooks/hooks.ts'
import type { MembershipControl } from '../api/membership-types.ts'
import type { PluginMetrics } from './metrics/types.ts'
import type { OfferedRoute, Route } from './routes/routes.ts'
import type { PluginIndexes, ScanOptions } from './state/slice.ts'
import type { WholeState } from './restore/whole-state-types.ts'

export type * from './metrics/types.ts'

/** A possible value of `operation` in the events of calls. */
export interface KnownOperation {
  /** As in `db.…`: `put`, `cluster.members`, `tokens.create`. */
  readonly name: string
  /** The plugin that adds it; undefined: an operation of the store. */
  readonly plugin: string | undefined
  /** Whether it is a read of the store, which accepts `consistency`. */
  readonly hasConsistency: boolean
  /** Present if the plugin's declaration of the operation sets it. */
  readonly isAdminChange?: true | undefined
  /** Present if the declaration has `isRenewed`. */
  readonly isRenewal?: true | undefined
}

/** A pino logger. */
export type Log = Logger

/** The options of a command for a slice. */
export interface ProposeOptions extends WriteOptions {
  /** The command stores no more than it deletes, so it is accepted at the memory quota, too. Default false. */
  readonly freesMemory?: boolean | undefined
  /**
   * The version of the slice that the command needs, from its `baseVersion` (the default) to its `version`. The first such
   * command asks every member, and rejects with `SLICE_MISSING` if one has older code, or `NOT_READY` if one does not answer.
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
   * Applies the puts and deletes of `success` atomically if the keys in `compare` have the given revisions (0: absent).
   * `succeeded` says whether they had. Calls no hooks.
   */
  txn(
    request: Pick<TxnRequest, 'compare' | 'success'>,
    options?: WriteOptions,
  ): Promise<{ readonly succeeded: boolean; readonly revision: Revision }>
  /** Like `store.getEntry`, but calls no hooks. */
  getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined>
  /**
   * In key order, page by page. As fresh as `get`, and with its errors, but not a consistent view: it may include later writes,
   * also those of its own loop. A scan of `ctx.space` is `eventual` by default until all `onReady` functions have run, and while
   * the node closes. Unknown options are logged.
   */
  scan<T = unknown>(
    options?: ScanOptions & ReadOptions,
  ): AsyncIterable<{ readonly key: Key; readonly value: T }>
  /** Synchronous reads of this node's applied state, for synchronous hooks. It may be behind the leader. */
  readonly local: {
    get<T = unknown>(key: Key): T | undefined
    /** Revision of the key's last change; 0 when it is absent. */
    revision(key: Key): Revision
    /**
     * Revision of the last change of any key in the store. While it is unchanged, so are all keys of the space, except that
     * keys with a time to live may expire. For caches of local reads.
     */
    storeRevision(): Revision
    /** The memory of the plugin's keys as the quota counts it, beside the use and the quotas of the whole store. */
    memory(): Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'> & { readonly store: MemoryStatus }
    scan<T = unknown>(options?: ScanOptions): Iterable<{ readonly key: Key; readonly value: T }>
  }
}

/** A caller that `Context.authorize` has admitted. */
export interface Authorization {
  /** The caller, for example `token:ID`; undefined without auth. */
  readonly actor: string | undefined
  /**
   * Returns the records of `source` for as long as the same check would succeed. Within a second after that, even while no
   * record arrives, `source` is closed and the reader gets the error of the check.
   */
  readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T>
}

/** The node that a plugin runs on. */
export interface NodeOfPlugins {
  /** `node.id` of the config. */
  readonly id: string
  /**
   * Where the store's data is. With `postgres` the store outlives this node, whose `id` may never be used again, and may have
   * a hundred other nodes. Absent on the command line.
   */
  readonly storage?: 'file' | 'memory' | 'postgres' | undefined
  /**
   * The real path of its data directory, which is locked before `setup` runs; undefined unless `storage` is `file`, and in
   * `testCluster`. A plugin may create a directory with its name in it.
   */
  readonly dataDir: string | undefined
  /**
   * Call this before you create or delete files in `dataDir`. Rejects with `STORAGE_FAILED`, and stops the node, if the
   * directory was deleted, moved or replaced: the path may then lead to that of another node. Absent on the command line.
   */
  readonly verifyDataDir?: (() => Promise<void>) | undefined
  /** New with each empty data directory, each start in memory, and each rejoin. Absent on the command line. */
  readonly incarnation?: string | undefined
  /** True in `testCluster`: time is simulated, and work in other threads would make runs differ. */
  readonly isSimulated?: boolean | undefined
  /**
   * How often the node has started again behind the same `db`, by reason, such as `history-lost`. `setup` runs at each start. Absent or
   * empty if the node cannot start again.
   */
  readonly restarts?: Readonly<Record<string, number>> | undefined
}

/** A directory that only one plugin of one node writes: see `Context.lockDirectory`. */
export interface LockedDirectory {
  /** Its real path. Use this one: a deployment may remove or change symbolic links. */
  readonly path: string
  /** `${dev}:${ino}` of the directory, as `fs.stat` reports them with `bigint: true`: for checks in other threads. */
  readonly id: string
  /**
   * False once the directory was deleted, moved or replaced, or another process has locked it: write no more to `path`
   * before you have released it and locked it again. Call it regularly: it also creates deleted lock files again. Rejects
   * with the error of the file system.
   */
  readonly isHeld: () => Promise<boolean>
  /** Releases the lock before the plugin closes. May be called again. */
  readonly release: () => Promise<void>
}

/** The context of a plugin. Passed to `setup`, and valid until the plugin is closed. */
export interface Context<Command = never, Result = never, Settings = unknown> {
  /** The name of the plugin. */
  readonly name: string
  /** This node. */
  readonly node: NodeOfPlugins
  /** A pino logger that adds the name of the plugin. Values, tokens and secrets are redacted by field name. */
  readonly log: Log
  /** Tap only during `setup`. */
  readonly hooks: PluginHooks
  /** Listens to an event of this node. Only during `setup`. */
  on<E extends keyof NodeEvents>(event: E, fn: (event: NodeEvents[E]) => void): void
  /** Every call rejects with `NOT_READY` before the node runs: use it from `onReady` on. */
  readonly store: Store
  /**
   * The store with the rights of the application, usable from `onReady` on: for services whose methods call the store on
   * behalf of the application. With auth on, pass the token by `applicationStore.with({ token })`.
   */
  readonly applicationStore: Store
  /** The plugin's own replicated keys. Usable from `onReady` on, like the store. */
  readonly space: PluginSpace
  /**
   * Only during `setup`: requests the change log that this plugin reads by `changes`. The node retains as much as the
   * largest request. Without a request it keeps no change log.
   *
   * @throws `PLUGIN_INVALID` - `retainBytes` or `retainMs` is out of its bounds.
   */
  keepChanges(retention: ChangeRetention): void
  /**
   * The change log, with earlier changes. Usable from `onReady` on, if the plugin has called `keepChanges`; otherwise all
   * of its methods throw `PLUGIN_INVALID`.
   */
  readonly changes: ChangeLog
  /** Reads and restores the whole replicated state as bytes, for backups. Usable from `onReady` on. */
  readonly state: WholeState
  /** The commands of the plugin's own slice. */
  readonly slice: {
    /**
     * The slice's settings in this node's applied state, which may differ from those of its config. Undefined until the
     * members have agreed on some. Usable from `onReady` on.
     */
    readonly settings: Settings | undefined
    /** The indexes of the slice on this node. Usable from `onReady` on. */
    readonly indexes: PluginIndexes
    /**
     * Proposes a command to this plugin's slice; resolves with what `apply` returned, once a quorum has
     * it on disk and this node has applied it. Rejects with the errors of a write. The command is the plugin's own, and has
     * no actor: an operation proposes for its caller with `call.propose`.
     */
    propose(command: Command, options?: ProposeOptions): Promise<Result>
  }
  /**
   * Checks whether a token permits an action other than a store call.
   *
   * @param access the permissions required; when the list is empty, any valid token is accepted.
   * @throws `UNAUTHORIZED`, `FORBIDDEN`, or the error of the linearizable read that the check needs.
   */
  authorize(operation: string, access: readonly Access[], token: string | undefined): Promise<Authorization>
  /**
   * For methods of the service that do the same as an operation of the plugin: runs `work`, and reports it as a call of
   * that operation by the application, so that it appears in metrics and in the audit log. Not for use within operations,
   * verbs and routes, which are reported anyway.
   *
   * @param call the caller, if the application names one, and the input fields that the operation declares as `target`.
   */
  asOperation<R>(
    operation: string,
    call: {
      readonly actor?: string | undefined
      readonly input?: Readonly<Record<string, string>> | undefined
    },
    work: () => Promise<R>,
  ): Promise<R>
  /**
   * How long ago this node's state was last known to be current, in ms. On a follower: when it heard from its leader and
   * had applied all that was committed; on the leader: when a quorum responded. Infinity: never since the node started.
   *
   * With `withoutStalls`, time in which the event loop was blocked does not count: a process that could not listen has not lost
   * contact. Its state may still be old.
   */
  contactMs(options?: { readonly withoutStalls?: boolean | undefined }): number
  /**
   * The current figures of this node: cheap enough for each scrape, without a request to other nodes. Throws `NOT_READY`
   * before the node runs.
   */
  figures(): NodeFigures
  /** Sees and changes the members of the cluster. Undefined unless the plugin has `managesMembers`, and the config a `cluster` section. */
  readonly membership: MembershipControl | undefined
  /** Serves the protocol of the node's own socket on connections that the plugin has accepted. */
  readonly endpoint: EndpointPort
  /**
   * Only during `setup`: delays the result of each call that may write until the promise of `fn` has settled. `fn` is
   * called after the event `call.finished`. If it fails, that is reported, and the caller gets the result anyway.
   */
  holdAnswers(fn: () => Promise<void> | undefined): void
  /**
   * Creates a directory if necessary, and locks it against other nodes and plugins until the `onClose` functions of this
   * plugin have run, or the process ends. Call it before the first write to a directory that the plugin writes alone. The
   * lock consists of the files `.concord.lock` and `.concord.pid`. In `testCluster` nothing is locked.
   *
   * @param dir an absolute path.
   * @throws `DIRECTORY_LOCKED` - names the holder; `open` rejects with it if `setup` does. `STORAGE_FAILED` - the node has
   *   lost its data directory. `INVALID_ARGUMENT`, `STOPPED`, or the error of the file system.
   */
  lockDirectory(dir: string): Promise<LockedDirectory>
  /**
   * Only during `setup`: reports what reduces safety in `status().unsafe`. A text is also logged. A function is called for each
   * status, and returns undefined while all is well; if it throws, that is reported, and the line is left out.
   */
  unsafe(text: string | (() => string | undefined)): void
  /**
   * Only during `setup`: adds data of this plugin to `reports` in `db.status()`. `fn` returns plain data and must not
   * throw. If its field `trouble` has a text, `concord doctor` shows that as a warning.
   */
  reports(fn: (reader: StatusReader) => object): void
  /**
   * Only during `setup`: adds data of this plugin to `state.reports` of this member, in `cluster.status()` of every node.
   * Every caller that may read any key sees it. `fn` is called from `onReady` on, whenever a member asks, and returns an
   * object of at most 8,192 characters as JSON. If it throws or returns more, that is reported, and the data is left out.
   */
  reportsToMembers(fn: () => object): void
  /** Publishes the URL of this plugin on this node: `cluster.status()` of any node has it in `state.urls`. */
  reachedAt(url: string): void
  /** Adds HTTP routes of this plugin. `all` has those of all plugins, and is complete from `onReady` on. */
  readonly routes: {
    /**
     * Only during `setup`.
     *
     * @throws `PLUGIN_INVALID` - the route has no permission, or another plugin has the same route.
     */
    add(route: Route): void
    readonly all: readonly OfferedRoute[]
  }
  /** Counters, gauges and histograms of this plugin, for Prometheus and OpenTelemetry. Declare them during `setup`. */
  readonly metrics: PluginMetrics
  /** Listens to events of this node, and emits them. */
  readonly telemetry: PluginTelemetry
  /** All operations of this node, each name once: those of the store, then those of the plugins that are on. */
  readonly operations: readonly KnownOperation[]
  /** Use this clock instead of the system's: tests run plugins with a simulated one. */
  readonly clock: Clock
  /** Aborts when this plugin is closed, just before its `onClose` functions run. */
  readonly signal: AbortSignal
  /**
   * The service of another plugin, which must be named in `requires` or `after`. Throws
   * `PLUGIN_NOT_ENABLED` if it is off, or returns undefined if `optional`.
   */
  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R>
  plugin<R extends PluginName | Plugin>(
    ref: R,
    options: { readonly optional: true },
  ): ServiceOf<R> | undefined
  /**
   * Runs once the node has recovered and its store can be called; one plugin after another. `open` waits for it, and a
   * cluster may have no leader yet: do not await a write or a linearizable read here.
   */
  onReady(fn: () => void | Promise<void>): void
  /** Runs first when the node closes: accept no more work, and finish the work in progress. Last plugin first. */
  onDrain(fn: () => void | Promise<void>): void
  /** Runs last: release all resources. Latest function first, last plugin first. */
  onClose(fn: () => void | Promise<void>): void
}

/** Serves other processes in the protocol of the node's own socket. */
export interface EndpointPort {
  /** The error for a client that connects now; undefined if it would be accepted. */
  readonly refusal: ConcordError | undefined
  /**
   * Takes over a connection, whatever protocol it had before. Every call is authorized by its token, as on the node's own
   * socket; calls that are permitted only on that socket are refused. `finish` completes the calls in progress, then closes.
   */
  accept(socket: Socket): { finish(): Promise<void> }
  /**
   * For a server with another protocol: counts one response against the node's read budget. Close it when the response ends.
   *
   * @param client identifies the client. While the budget is used up, different clients get room in turn.
   */
  memoryFor(client: string): ResponseMemory
}
