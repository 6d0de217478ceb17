/**
 * A plugin for its host, as types: its definition, and the registry that maps its name to its type. The context that its
 * `setup` gets is in context-types.ts. `core/plugin.ts` exports all of it to plugins.
 */
import type { Store } from '../api/store.ts'
import type { FallbackPlugins } from '../base/private/fallback-methods.ts'
import type { RecordKind } from '../hooks/builtin-records.ts'
import type { Clock, Entropy } from '../ports.ts'
import type { Context, Log } from './context-types.ts'
import type { NeededPackage } from './needed-package.ts'
import type { DeclareOperation, MethodOf, Operation } from './operations/operation.ts'
import type { CheckResult, ChecksCall } from './verbs/plugin-checks.ts'
import type { PluginCommand } from './verbs/plugin-command.ts'
import type { Slice } from './state/slice.ts'

/**
 * The types of plugins, by name. A plugin adds its own type for `defineConfig`, `db.plugin` and `ctx.plugin`:
 *
 * `declare module 'concord-kv/plugin' { interface PluginRegistry { acme: typeof acme } }`
 */
// oxlint-disable-next-line typescript/no-empty-object-type
export interface PluginRegistry {}

/** A plugin's definition, frozen. Only the host uses its other fields than name and version. */
export interface Plugin<out N extends string = string, out O = unknown, out S = unknown, out Ops = unknown> {
  /** Its name in the config, in `db.plugin` and on the command line. */
  readonly name: N
  /** Semantic version. */
  readonly version: string
  /** For types only; does not exist at run time. */
  readonly '~options'?: O
  /** For types only; does not exist at run time. */
  readonly '~service'?: S
  /** For types only; does not exist at run time. */
  readonly '~operations'?: Ops
}

/** The registry, and the replaceable built-in plugins whose names it lacks. */
interface KnownPlugins extends PluginRegistry, Omit<FallbackPlugins, keyof PluginRegistry> {}

/** Names of the plugins whose types are known here. */
export type PluginName = keyof KnownPlugins & string

/** The options that a config may set under `plugins.<name>`. */
export type OptionsOf<N extends PluginName> =
  KnownPlugins[N] extends Plugin<string, infer O, unknown> ? O : never

/** The type of `db.plugin(ref)` and `ctx.plugin(ref)`: the service that the plugin's `setup` returned. */
export type ServiceOf<R> = R extends PluginName
  ? KnownPlugins[R] extends Plugin<string, unknown, infer S>
    ? S
    : never
  : R extends Plugin<string, unknown, infer S>
    ? S
    : never

/**
 * The methods of a plugin whose `operations` is a function, nested as on the store:
 *
 * `declare module 'concord-kv/plugin' { interface StoreOperations { acme: MethodsOf<typeof acme>['acme'] } }`
 */
export type MethodsOf<P extends Plugin> = Nested<NonNullable<P['~operations']>>

type Nested<Ops> = {
  readonly [Name in FirstWord<keyof Ops> & string]: Name extends keyof Ops
    ? MethodOf<Ops[Name]>
    : Nested<{ [Each in keyof Ops as Each extends `${Name}.${infer Rest}` ? Rest : never]: Ops[Each] }>
}

type FirstWord<Name> = Name extends `${infer First}.${string}` ? First : Name

/** The operations of a plugin with this service, by name. */
export type Operations<Service = never> = { readonly [name: string]: Operation<never, unknown, Service> }

/** What a function in `methods` gets before the caller's arguments. */
export interface MethodContext {
  /** The store that the method was called on, with its defaults and its token. */
  readonly store: Store
  /** The clock of the node or client; simulated in `testCluster`. */
  readonly clock: Clock
  /** Random numbers and ids; seeded in `testCluster`. */
  readonly entropy: Entropy
  /** The log of the node. In a client: the `logger` given to `connect`, else warnings and errors on stderr. */
  readonly log: Log
  /**
   * Aborts with `STOPPED` when `close()` is called, or the node stops. One object for all stores of a node or client. `close()` waits
   * up to `shutdownMs` for a call in progress that has not called `onClose`, so a method that waits has to end by this signal.
   */
  readonly signal: AbortSignal
  /**
   * Runs `fn` in `close()`, after `signal` has aborted and while the store still takes calls. All such functions run at
   * once, and `close()` waits at most 2 s for them; their errors are logged. They do not run when the node fails.
   * Returns a function that removes `fn`.
   *
   * @param finish for work of the application that has to end first: `close()` calls it, and runs `fn` when the promise that it
   *   returns has settled, at the latest after `shutdownMs`.
   */
  readonly onClose: (fn: () => unknown, finish?: () => unknown) => () => void
  /**
   * Calls `fn` with the reason when the node has failed and starts again behind this store. What the method has written or read
   * may be undone, and its streams end; `signal` does not abort. Never called in a client of `connect`. Returns a function
   * that removes `fn`.
   */
  readonly onRestart: (fn: (cause: Error) => void) => () => void
}

/** Functions that run in the caller's process, by name: `hello`, or `tickets.hold` for `db.tickets.hold`. */
export type ClientMethods = { readonly [name: string]: (ctx: MethodContext, ...given: never[]) => unknown }

/**
 * A function in `methods` as the store has it: `interface StoreOperations { hold: ClientMethodOf<typeof hold> }`.
 *
 * TypeScript drops the type parameters of a function in such a type. For a generic `async` method, pass them on:
 * `hold<T>(...given: Parameters<ClientMethodOf<typeof hold<T>>>): ReturnType<typeof hold<T>>`.
 */
export type ClientMethodOf<F> = F extends (ctx: MethodContext, ...given: infer Given) => infer Result
  ? (...given: Given) => Promise<Awaited<Result>>
  : never

/** An entry of `use` in the options of `connect`: a plugin, or only the part of it that clients need. */
export interface ClientPlugin {
  /** The name of the plugin. */
  readonly name: string
  /** The `methods` of its definition. */
  readonly methods?: ClientMethods | undefined
}

/** The config's field `plugins`: on, off, or on with these options. */
export type PluginsConfig = { readonly [N in PluginName]?: boolean | OptionsOf<N> | undefined }

/** The config's field `use`: third-party plugins, as definitions or names of packages. */
export type UseConfig = readonly (Plugin | string | false | null | undefined)[]

/** The options of a plugin that has none. */
export type NoOptions = { readonly [option: string]: never }

/** A JSON Schema (2020-12) of type `object`, as plain data. */
export type JsonSchema = { readonly [keyword: string]: unknown }

/** `Written` is the type of the options in a config, `Full` that in `setup`: validated, with defaults filled in. */
export interface OptionsSchema<Written extends object, Full = Written> {
  /** The schema as it was declared. */
  readonly json: JsonSchema
  /** For types only; does not exist at run time. */
  readonly '~types'?: (written: Written) => Full
}

/** The operations that a plugin adds to the store, known without its code: name -> what the method returns. */
export type OperationNames = { readonly [operation: string]: 'promise' | 'stream' }

/** The built-in plugins: name -> how to load the module that exports the definition. */
export type BuiltinPlugins = { readonly [name: string]: BuiltinPlugin }

/** Loads the module of a built-in plugin. */
export interface BuiltinPlugin {
  (): Promise<object>
  /** The operations of its definition, for nodes on which the plugin is off. Default: none. */
  readonly operations?: OperationNames | undefined
  /** The names of its `methods`, and how a client loads the module that exports only them. Default: none. */
  readonly methods?:
    | {
        /** The names of the methods, as in the definition. */
        readonly names: readonly string[]
        /** Imports the module. */
        readonly load: () => Promise<{ readonly methods: ClientMethods }>
        /**
         * Fallback methods that return a handle at once, with the names of its functions: `db.cache(name, defaults).get(key)` calls
         * `cache(ctx, name, defaults, 'get', key)`. Default: none.
         */
        readonly handles?: { readonly [method: string]: readonly string[] } | undefined
      }
    | undefined
  /**
   * Operation -> the method that gets its calls with `wait: true`, also from its route and verb: only the caller's process can wait
   * beyond the life of a node. Default: none.
   */
  readonly waits?: { readonly [operation: string]: string } | undefined
  /** The `callOptions` of its definition, for nodes on which the plugin is off. Default: none. */
  readonly callOptions?: readonly string[] | undefined
  /**
   * Whether the plugin's space holds the cluster's tokens. While that space is not empty, a node whose config does
   * not mention the plugin refuses all calls, which would bypass the tokens. Default: false.
   */
  readonly holdsTokens?: boolean | undefined
  /** Applications may have used the name before the plugin existed: a plugin in `use` replaces it. Default: false. */
  readonly isReplaceable?: boolean | undefined
}

/** The argument of `definePlugin`. TypeScript infers from top to bottom: write `slice`, then `setup`, then the rest. */
export interface PluginDefinition<
  N extends string,
  Written extends object,
  Full,
  S,
  Command,
  Result,
  Settings = unknown,
  Ops = unknown,
> {
  /** Lower case letters, digits and dashes, at most 40; the name in config, `db.plugin` and the CLI. */
  readonly name: N
  /** Semantic version of the plugin itself. */
  readonly version: string
  /** The version of the plugin API that the plugin was written for. */
  readonly apiVersion: 1
  /** Schema of the plugin's options in the config. Default: it has no options. */
  readonly options?: OptionsSchema<Written, Full> | undefined
  /**
   * The packages that the application has to install for these options. `open`, `concord start`, `doctor` and `config validate`
   * name the missing ones of all plugins in one install command. Import them in `setup`, not at the top of the module.
   */
  packages?(options: NoInfer<Full>): readonly NeededPackage[]
  /** Plugins that must be on, and are set up before this one. */
  readonly requires?: readonly string[] | undefined
  /** Like `requires`, but a plugin that the config does not mention is turned on, with its default options. */
  readonly enables?: readonly string[] | undefined
  /** Plugins that are set up before this one if they are on. */
  readonly after?: readonly string[] | undefined
  /**
   * Options that this plugin adds to calls of the store (`db.put(key, value, { dryRun: true })`). It gets
   * them in `request.options` of the hooks and has to validate them; augment `CallOptions` for their types.
   * While the plugin is off they are refused with `INVALID_OPTION`.
   */
  readonly callOptions?: readonly string[] | undefined
  /**
   * Every member must run the plugin, as when it encrypts values. It becomes active when all members have it. From then on a node
   * without it does not start (`SLICE_MISSING`), until `cluster.retire(name)`. While it is not active, its `write` taps can refuse
   * writes, but not change them. Default: false. See docs/values.md.
   */
  readonly everyMember?: boolean | undefined
  /**
   * The plugin decides which members of a cluster vote, through `ctx.membership`. The leader then promotes no learner by itself, a
   * node is ready only when it can take a vote, and `close()` hands the vote over, within the plugin's option `leaveMs` if it has
   * one, and else 20,000 ms. At most one plugin that is on may set it. Default: false.
   */
  readonly managesMembers?: boolean | undefined
  /**
   * The plugin's space holds data that can be rebuilt, such as a cache. It is in no backup, and a restore of all keys
   * empties it. It cannot be combined with `slice.change`. Default: false.
   */
  readonly isTransient?: boolean | undefined
  /**
   * The plugin's records in the users' key space, from any writer. `write` and `read` taps do not see these records, and a store
   * at its memory quota still accepts them, up to a 32nd of the quota. Default: nothing.
   */
  readonly records?: readonly RecordKind[] | undefined
  /** The plugin's part of the replicated state. */
  readonly slice?: Slice<Command, Result, Settings, NoInfer<Full>> | undefined
  /** Taps the hooks and returns the service. Must not use the store yet. */
  setup(ctx: Context<Command, Result, Settings>, options: Full): S | Promise<S>
  /**
   * The operations that the plugin adds to the store, by name: `hello`, or `tickets.list` for `db.tickets.list`. Each is declared once, by
   * `operation`, and is then a method of every store, an HTTP route and a verb of the command line.
   *
   * As a function it gets an `operation` that knows the types of the service and of the slice. `definePlugin` calls it once.
   */
  readonly operations?:
    | Operations<NoInfer<Awaited<S>>>
    | ((operation: NoInfer<DeclareOperation<Awaited<S>, Command, Result>>) => Ops & Operations)
    | undefined
  /**
   * Methods of every store that run in the caller's process, so they may take callbacks and return live objects. On the
   * store each returns a promise. Their arguments arrive unchecked. Keep them in a module of their own that imports little:
   * clients pass them to `connect` in `use`.
   */
  readonly methods?: ClientMethods | undefined
  /** Verbs of the `concord` command, under the plugin's name. */
  readonly commands?: readonly PluginCommand<NoInfer<Awaited<S>>>[] | undefined
  /**
   * Checks for `concord doctor`, which must leave nothing changed. They run on the node, for callers with the permission
   * `admin`, or in the process of the command line if no node runs. An error that they throw is shown as a failed check.
   */
  checks?(call: ChecksCall<NoInfer<Full>, NoInfer<Awaited<S>>>): Promise<readonly CheckResult[]>
}
