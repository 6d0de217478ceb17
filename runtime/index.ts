/** The package's entry: `import { open, defineConfig } from 'concord-kv'`. The code of a node or a client is loaded when one is opened. */
import '../core/base/supported-node.cts'
import { builtins } from '../plugins/index.ts'
import { configToOpen } from './open/config-to-open.ts'
import type { Shared } from './shared/handle.ts'
import type { ConfigWith, Flag } from './config/config.ts'
import { fromCaller } from '../core/base/late-rejection.ts'
import { outside } from './system/system-ports.ts'
import { type ConnectOptions, createClient } from './connect.ts'
import type { StartAct } from './open/accept-loss.ts'
import type { Concord } from './open/embedded-node.ts'
import type { Remote } from './client/remote-store.ts'

/**
 * Opens a node in this process. Without an argument it uses the `concord.config.*` that it finds from the working
 * directory, its `env` section for NODE_ENV, and `CONCORD_*`. With one it uses exactly that object.
 *
 * Resolves when the node has recovered its data and its plugins are set up. It installs no signal handlers and never ends
 * the process: after a fatal error the node stops, and every call rejects with `STOPPED`; with `shared`, a process
 * takes over instead. If PostgreSQL has lost writes, the node starts again behind the same `db`: see the event `restart`.
 *
 * With `shared: true`, any number of processes may open the directory: one runs the node, and another takes over when that one
 * ends. With `thread: true`, the node runs on a worker thread, where a busy application does not delay it. With either
 * option the result is a `Shared`; if the option is in a config file, `open<true>()` gives that type.
 *
 * If it rejects, nothing was applied, and whatever was started has been closed again.
 *
 * @param act options of this start only: `acceptLoss`.
 * @throws `CONFIG_NOT_FOUND`, `CONFIG_NOT_LOADED`, `CONFIG_INVALID` - the config is missing or invalid. With
 *   `thread`, an argument must not contain code, such as a plugin or a logger.
 * @throws `PLUGIN_…` - a plugin could not be loaded or set up.
 * @throws `SLICE_MISSING`, `UNSUPPORTED` - the data needs a plugin or a version of Concord that this process lacks.
 *   `UNSUPPORTED` also for `thread` in a bundle.
 * @throws `PLUGIN_NOT_ENABLED` - with `shared`, the node lacks a plugin of this config, and cannot be taken over for it.
 * @throws `INVALID_OPTION` - `act` has an unknown option, or every user can write to the data directory. That is not
 *   refused on Windows, or on a volume without file modes.
 * @throws `DIRECTORY_LOCKED` - another process, or this one, uses the directory: see `shared` and `connect(dir)`. With
 *   `shared`, this or `CANNOT_CONNECT` means that the process which has the directory has not answered for 30 s.
 * @throws `CORRUPTED`, `IDENTITY_MISMATCH`, `DIVERGED` - the files are damaged, belong to another node, or were set aside
 *   because their state differs from that of the cluster. They were not changed.
 * @throws `STORAGE_FAILED`, `STORAGE_FULL` - no permission, no directory, no space, or an error of the disk.
 *
 * @example
 * ```ts
 * import { join } from 'node:path'
 * import { open } from 'concord-kv'
 *
 * const dir = join(import.meta.dirname, 'data')
 * const db = await open({ storage: { dir }, plugins: { coordination: true } })
 * await db.put('greeting', 'hello')
 * await db.close()
 * ```
 */
export async function open<IsShared extends Flag = undefined, IsThread extends Flag = Flag>(
  config?: ConfigWith<IsShared, IsThread>,
  act: StartAct = {},
): Promise<[IsShared] extends [true] ? Shared : [IsThread] extends [true] ? Shared : Concord> {
  // What a module creates when it is loaded, such as the resolver of node:dns, would keep the caller's context for ever.
  return (await outside(openByConfig, config, act)) as never
}

async function openByConfig(config: Parameters<typeof configToOpen>[0], act: StartAct): Promise<unknown> {
  const resolved = await configToOpen(config, { builtins })
  if (resolved.thread) {
    const { openOnThread } = await import('./thread/open-on-thread.ts')
    return openOnThread(resolved, config, act, builtins)
  }
  if (resolved.shared) {
    const { openShared } = await import('./shared/open-shared.ts')
    return openShared(resolved, config, act, builtins)
  }
  const { openNode } = await import('./open/restart/restarting-handle.ts')
  return openNode(resolved, act)
}

/**
 * Connects to the node that runs on a data directory of this machine (`./data`, or a directory with a config that names
 * one), or to nodes with `plugins.http` by one URL or several (`http://127.0.0.1:4000`), which are tried in order. After a
 * connection is lost, the next call connects again, to the next endpoint that responds. With several URLs a read, a write
 * with a `requestId`, and any call that certainly had no effect are retried there within their own deadline, and eventual
 * reads of keys are spread over the nodes that are up to date. A list may also have directories, as absolute paths or
 * starting with `./` or `../`.
 *
 * With `lazy: true` it resolves without a node, and rejects only for an invalid target, option or config, or a directory
 * that this process may not access. The other errors below then reject its calls, which wait for a node within their deadlines.
 *
 * @throws `CANNOT_CONNECT` - the directory or its data does not exist, no node runs there, it does not respond, or this
 *   process may not access it; the message says which. `retryable` if a node may still be starting.
 * @throws `INVALID_OPTION` - an unknown option, or an invalid value. Nothing was sent.
 * @throws `INVALID_ARGUMENT` - the target is neither a directory nor a URL of http or https, nor a list of those.
 * @throws `UNAUTHORIZED`, `OVERLOADED`, `NOT_READY`, `STOPPED`, `UNSUPPORTED` - by URL: every endpoint was tried, and this is
 *   the error that says most. `NOT_READY`: without a leader the token cannot be checked. `UNSUPPORTED`: the config of the
 *   node lacks auth.
 * @throws the errors of loading a config, if the directory has one and no data.
 *
 * @example
 * ```ts
 * import { connect } from 'concord-kv'
 *
 * const db = await connect('./data', { lazy: true })
 * console.log(await db.get('greeting'))
 * await db.close()
 * ```
 */
export async function connect(target: string | readonly string[], options?: ConnectOptions): Promise<Remote> {
  try {
    return await outside(createClient, target, options, { builtins })
  } catch (error) {
    throw fromCaller(error)
  }
}

export type { ConnectOptions } from './connect.ts'
export type { Remote } from './client/remote-store.ts'
export type { OwnedNode, Shared } from './shared/handle.ts'
export type { StartAct } from './open/accept-loss.ts'
export type { Concord, ConcordEvents } from './open/embedded-node.ts'
export { type Config, type ConfigWith, defineConfig } from './config/index.ts'
export { AbortError, ConcordError, ERROR_CODES } from '../core/errors.ts'
export type { ErrorCode, Outcome } from '../core/errors.ts'
export type { Plugin, PluginName, ServiceOf } from '../core/plugin.ts'
export type { Cluster, LocalReads, Store, StoreDefaults } from '../core/api/store.ts'
export type * from '../core/api/types.ts'
export type {
  AuditEntry,
  AuditFilter,
  AuditReport,
  AuditStats,
  AuthService,
  AutopilotReport,
  AutopilotStep,
  BackupInfo,
  BackupPlace,
  BackupReport,
  Cache,
  CacheDefaults,
  CacheItemOptions,
  CacheList,
  CacheLookupResult,
  CacheReadOptions,
  CacheSetOptions,
  Candidacy,
  CompressedValue,
  CompressionService,
  CompressionStats,
  ConsoleService,
  ElectOptions,
  EventStream,
  EventStreamStats,
  HeldLock,
  History,
  HistoryChange,
  HistoryOptions,
  HttpService,
  KeptFile,
  Leader,
  LeaderObserver,
  LimitAlgorithm,
  LimitCounter,
  LimitListOptions,
  LimitOptions,
  LimitPage,
  LimitResult,
  LimitWhenFull,
  Lock,
  LockCaller,
  LockInfo,
  LockOptions,
  LockProcess,
  MessageInfo,
  MessageSubscription,
  Mirror,
  MirrorChange,
  MirrorEvents,
  MirrorOptions,
  MissedMessages,
  PublishOptions,
  PublishResult,
  SubscribeOptions,
  ObserveLeaderOptions,
  OtelService,
  PrometheusService,
  QueryService,
  RegisterOptions,
  Registration,
  RestoreReport,
  RestoreRequest,
  RevertOptions,
  SchemaIssue,
  CloseScheduleOptions,
  RunInfo,
  RunOutcome,
  Schedule,
  ScheduledRun,
  ScheduleInfo,
  ScheduleOptions,
  ServiceInstance,
  ServicesOptions,
  SpanAttributes,
  StandardSchema,
  StartedSpan,
  Subscription,
  Watch,
  WatchBatch,
  WatchedChange,
  WatchOptions,
  WatchSelection,
} from '../plugins/index.ts'
export { VERSION as version } from '../core/base/version.ts'
