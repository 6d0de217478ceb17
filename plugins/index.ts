/**
 * The table of the built-in plugins, `builtins`. It maps each name to a function that imports the plugin, so that a
 * plugin that is off in the config need not be loaded. `plugins.<name>` in a config, `db.plugin(name)` and the
 * `concord` command look names up here. A name that is neither here nor among the application's own plugins (the
 * config's `use`) is refused.
 *
 * Some plugins add methods or options to the store. Properties on the import function list these additions, so that
 * they are known without loading the plugin. For example, if `auth` is off, the error of `db.tokens.list()` can name
 * the plugin to turn on. These are the main properties (`BuiltinPlugin` describes all):
 *
 *   operations    Calls that run on the node, each with whether it returns a promise or a stream.
 *   methods       Calls that run in the caller's process, such as `db.lock`, and how to import their code.
 *   callOptions   Options that the plugin adds to the store's calls, such as `token`.
 *
 * These lists repeat the plugins' definitions. test/engine/plugin-host/builtins.test.ts checks that they agree.
 *
 * This file also exports the plugins' public types, and the package's entry point exports them again. A program that
 * imports `concord-kv` thereby gets the types of each plugin's options and of its service. The service is the object
 * that `db.plugin(name)` returns.
 */
import type { BuiltinPlugins, OperationNames } from '../engine/plugin.ts'

export type { AuditEntry, AuditFilter, AuditReport, AuditStats } from './audit-log/index.ts'
export type { AuthService } from './auth/index.ts'
export type { AutopilotReport, AutopilotStep } from './autopilot/index.ts'
export type {
  BackupInfo,
  BackupPlace,
  BackupReport,
  KeptFile,
  RestoreReport,
  RestoreRequest,
} from './backup/index.ts'
export type {
  Cache,
  CacheDefaults,
  CacheItemOptions,
  CacheList,
  CacheLookupResult,
  CacheReadOptions,
  CacheSetOptions,
} from './cache/index.ts'
export type { CompressedValue, CompressionService, CompressionStats } from './compression/index.ts'
export type { ConsoleService } from './console/index.ts'
export type {
  Candidacy,
  ElectOptions,
  HeldLock,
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
  ObserveLeaderOptions,
  RegisterOptions,
  Registration,
  RunInfo,
  RunOutcome,
  CloseScheduleOptions,
  Schedule,
  ScheduledRun,
  ScheduleInfo,
  ScheduleOptions,
  ServiceInstance,
  ServicesOptions,
} from './coordination/index.ts'
export type {
  EventStream,
  EventStreamStats,
  History,
  HistoryChange,
  HistoryOptions,
  MessageInfo,
  MessageSubscription,
  Mirror,
  MirrorChange,
  MirrorEvents,
  MirrorOptions,
  MissedMessages,
  PublishOptions,
  PublishResult,
  RevertOptions,
  SchemaIssue,
  StandardSchema,
  SubscribeOptions,
  Subscription,
  Watch,
  WatchBatch,
  WatchedChange,
  WatchOptions,
  WatchSelection,
} from './event-stream/index.ts'
export type { HttpService } from './http/index.ts'
export type { OtelService, SpanAttributes, StartedSpan } from './otel/index.ts'
export type { PrometheusService } from './prometheus/index.ts'
export type { QueryService } from './query/index.ts'

const ofAuditLog: OperationNames = {
  'audit.log': 'promise',
  'audit.query': 'stream',
  'audit.export': 'stream',
  'audit.verify': 'promise',
  'audit.stats': 'promise',
  'audit.rotate': 'promise',
  'audit.cleanup': 'promise',
  'audit.prune': 'promise',
  'audit.heartbeat': 'promise',
  'audit.accept': 'promise',
}

const ofAuth: OperationNames = {
  'tokens.create': 'promise',
  'tokens.list': 'promise',
  'tokens.revoke': 'promise',
  'tokens.rotate': 'promise',
  'tokens.grant': 'promise',
  'roles.list': 'promise',
  'roles.create': 'promise',
  'roles.update': 'promise',
  'roles.delete': 'promise',
  'roles.grant': 'promise',
  'roles.revoke': 'promise',
  canI: 'promise',
}

const ofBackup: OperationNames = {
  'backup.create': 'promise',
  'backup.list': 'promise',
  'backup.verify': 'promise',
  'backup.restore': 'promise',
  'backup.download': 'stream',
  'backup.upload': 'promise',
  'backup.cleanup': 'promise',
}

const ofCache: OperationNames = {
  'caches.get': 'promise',
  'caches.keys': 'promise',
  'caches.list': 'promise',
  'caches.countUncached': 'promise',
  'caches.begin': 'promise',
  'caches.deleteMany': 'promise',
  'caches.set': 'promise',
  'caches.delete': 'promise',
  'caches.invalidate': 'promise',
  'caches.clear': 'promise',
}

const ofCoordination: OperationNames = {
  'locks.enqueue': 'promise',
  'locks.wait': 'stream',
  'locks.renew': 'promise',
  'locks.release': 'promise',
  'locks.list': 'promise',
  'serviceInstances.renew': 'promise',
  'limits.take': 'promise',
  'limits.count': 'promise',
  'limits.reset': 'promise',
  'limits.list': 'promise',
  'limits.resetPrefix': 'promise',
  'schedules.list': 'promise',
  'schedules.remove': 'promise',
  'schedules.run': 'promise',
  'schedules.pause': 'promise',
  'schedules.resume': 'promise',
  'schedules.renew': 'promise',
}

const ofQuery: OperationNames = {
  query: 'stream',
  queryPage: 'promise',
  count: 'promise',
  explain: 'promise',
  deleteWhere: 'promise',
  'indexes.create': 'promise',
  'indexes.list': 'promise',
  'indexes.drop': 'promise',
  'indexes.rebuild': 'promise',
}

export const builtins: BuiltinPlugins = {
  'audit-log': Object.assign(() => import('./audit-log/index.ts'), { operations: ofAuditLog }),
  auth: Object.assign(() => import('./auth/index.ts'), {
    operations: ofAuth,
    callOptions: ['token'],
    holdsTokens: true,
  }),
  autopilot: () => import('./autopilot/index.ts'),
  backup: Object.assign(() => import('./backup/index.ts'), { operations: ofBackup }),
  cache: Object.assign(() => import('./cache/index.ts'), {
    operations: ofCache,
    isReplaceable: true,
    methods: {
      names: ['cache'],
      load: () => import('./cache/methods.ts'),
      handles: { cache: ['get', 'set', 'getOrSet', 'lookup', 'delete', 'invalidate', 'clear', 'keys'] },
    },
  }),
  compression: Object.assign(() => import('./compression/index.ts'), { callOptions: ['compress'] }),
  console: Object.assign(() => import('./console/index.ts'), {
    operations: { 'console.keys': 'promise' } satisfies OperationNames,
    isReplaceable: true,
  }),
  coordination: Object.assign(() => import('./coordination/index.ts'), {
    operations: ofCoordination,
    waits: { 'schedules.run': 'schedules.runAndWait' },
    methods: {
      names: [
        'lock',
        'elect',
        'leader',
        'observeLeader',
        'register',
        'services',
        'limit',
        'resetLimit',
        'limits.add',
        'schedule',
        'schedules.runAndWait',
      ],
      load: () => import('./coordination/methods.ts'),
    },
  }),
  'event-stream': Object.assign(() => import('./event-stream/index.ts'), {
    operations: {
      watch: 'stream',
      history: 'promise',
      revert: 'promise',
      compactHistory: 'promise',
      'pubsub.publish': 'promise',
      'pubsub.subscribe': 'stream',
      'pubsub.send': 'promise',
      'pubsub.position': 'promise',
      'pubsub.receive': 'stream',
    } satisfies OperationNames,
    methods: {
      names: ['mirror', 'publish', 'subscribe'],
      load: () => import('./event-stream/client-methods.ts'),
    },
  }),
  http: () => import('./http/index.ts'),
  otel: () => import('./otel/index.ts'),
  prometheus: () => import('./prometheus/index.ts'),
  query: Object.assign(() => import('./query/index.ts'), { operations: ofQuery }),
}
