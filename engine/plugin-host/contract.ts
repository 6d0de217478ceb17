/**
 * The types with which a plugin describes itself to Concord. Begin reading at `PluginDefinition`, near the end: an
 * author passes such an object to `definePlugin`, and gets a `Plugin` back. Most other types let TypeScript derive the
 * types of a plugin's options, service and methods. `BuiltinPlugin` describes a plugin that ships with Concord and is
 * loaded on demand. `engine/plugin.ts` makes the exports of this file public. The type of `ctx`, which `setup` receives,
 * is in context-types.ts.
 *
 * The comments use these terms:
 * - A node is one running instance of Concord, and a member is a node that belongs to a cluster. A client is a process
 *   that uses a node through `connect`.
 * - A plugin's service is the value that its `setup` returns.
 * - Plugins add two kinds of functions to the store (`db`). An operation runs on the node, whichever process calls it.
 *   A function in `methods` runs in the caller's process.
 * - A plugin's space is a set of replicated keys that belongs to the plugin, separate from the application's keys.
 * - A slice is a plugin's part of the replicated state machine: code that every node runs for the plugin's commands.
 */
import type { Store } from '../api/store.ts'
import type { FallbackPlugins } from '../private-interfaces/fallback-methods.ts'
import type { RecordKind } from '../../core/hooks/builtin-records.ts'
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

/**
 * A plugin, as `definePlugin` returns it. The object is frozen. Its fields other than `name` and `version`
 * are only for Concord's own use.
 */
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

/**
 * The plugins in `PluginRegistry`, plus the built-in plugins that a third-party plugin may replace. If both have the
 * same name, the type in the registry wins.
 */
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

/** Turns dotted names into nested objects: the operation `tickets.list` becomes `{ tickets: { list } }`. */
type Nested<Ops> = {
  readonly [Name in FirstWord<keyof Ops> & string]: Name extends keyof Ops
    ? MethodOf<Ops[Name]>
    : Nested<{ [Each in keyof Ops as Each extends `${Name}.${infer Rest}` ? Rest : never]: Ops[Each] }>
}

type FirstWord<Name> = Name extends `${infer First}.${string}` ? First : Name

/** The operations of a plugin with this service and these options, by name. */
export type Operations<Service = never, Options = unknown> = {
  readonly [name: string]: Operation<never, unknown, Service, Options>
}

/** The first argument of each function in a plugin's `methods`. The caller's own arguments follow it. */
export interface MethodContext {
  /** The store that the method was called on, with its defaults and its token. */
  readonly store: Store
  /**
   * `application`, or another text if a plugin or an operation has called the method. If the method queues its calls,
   * keep one queue for each text, because a call of the application may be waiting for that operation or for a hook.
   */
  readonly calledBy: string
  /**
   * False if an operation with `touches` has called the method. The method must then not wait for other callers, as a
   * lock does, because they may be waiting for that operation.
   */
  readonly mayWait: boolean
  /** Whether the mode of the config, or the `NODE_ENV` of the caller's process, is `production`. */
  readonly isProduction: () => boolean
  /** The clock of the node or client; simulated in `testCluster`. */
  readonly clock: Clock
  /** Random numbers and ids; seeded in `testCluster`. */
  readonly entropy: Entropy
  /**
   * The node's logger. In a client, it is the `logger` that was passed to `connect`, or else a logger that
   * writes warnings and errors to stderr.
   */
  readonly log: Log
  /**
   * Aborts with `STOPPED` when `close()` is called or the node stops. All stores of one node or client share
   * the same signal.
   *
   * A method that waits for something must end when this signal aborts. Otherwise it delays `close()`, which
   * waits up to `shutdownMs` for each call in progress that has not called `onClose`.
   *
   * While `close()` waits, the store still accepts calls, so the signal may have aborted before your method starts.
   * If the method opens something that lasts, such as a timer, begin it with `signal.throwIfAborted()`.
   */
  readonly signal: AbortSignal
  /**
   * Registers a function that runs during `close()`, after `signal` has aborted and while the store still
   * accepts calls. Returns a function that removes `fn` again.
   *
   * All registered functions run at the same time. `close()` waits at most 2 s for them, and logs their
   * errors. They do not run when the node fails.
   *
   * @param finish use it if work of the application has to end before `fn` runs. `close()` calls `finish`
   *   first, and runs `fn` when the promise of `finish` has settled, or after `shutdownMs` at the latest.
   */
  readonly onClose: (fn: () => unknown, finish?: () => unknown) => () => void
  /**
   * Registers a function that is called when the node has failed and Concord restarts it while the
   * application keeps the same store. `fn` gets the failure. Returns a function that removes `fn` again.
   *
   * After such a restart, whatever the method has written or read may have been undone, and its streams end.
   * `signal` does not abort. In a client from `connect`, `fn` is never called. With `shared`, it is called only
   * in the process that ran the node.
   */
  readonly onRestart: (fn: (cause: Error) => void) => () => void
}

/** Functions that run in the caller's process, by name: `hello`, or `tickets.hold` for `db.tickets.hold`. */
export type ClientMethods = { readonly [name: string]: (ctx: MethodContext, ...given: never[]) => unknown }

/**
 * The type of the store's method for a function in `methods`, which is that function without its first
 * parameter. Use it as in `interface StoreOperations { hold: ClientMethodOf<typeof hold> }`.
 *
 * TypeScript drops a function's type parameters in such a type. For a generic `async` method, pass them on
 * yourself: `hold<T>(...given: Parameters<ClientMethodOf<typeof hold<T>>>): ReturnType<typeof hold<T>>`.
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

/**
 * The config's field `use`: third-party plugins, as definitions or names of packages.
 *
 * A name or a path is resolved relative to the config file. A package must contain JavaScript, and have the
 * condition `default` in its `exports`. The plugin must be its default export, or its only export that is a plugin.
 *
 * To leave a plugin unloaded while it is off, Concord must know its name. So call the package
 * `concord-plugin-<name>`, or set `concord.plugin` in its `package.json`. If you also list `concord.operations` and
 * `concord.callOptions` there, an error can name the plugin that a call needs.
 */
export type UseConfig = readonly (Plugin | string | false | null | undefined)[]

/** The options of a plugin that has none. */
export type NoOptions = { readonly [option: string]: never }

/** A JSON Schema (2020-12) of type `object`, as plain data. */
export type JsonSchema = { readonly [keyword: string]: unknown }

/**
 * The schema of a plugin's options, with their types. `Written` describes the options as a user writes them
 * in a config. `Full` describes them as `setup` gets them, validated and with the defaults filled in.
 */
export interface OptionsSchema<Written extends object, Full = Written> {
  /** The schema as it was declared. */
  readonly json: JsonSchema
  /** For types only; does not exist at run time. */
  readonly '~types'?: (written: Written) => Full
}

/** Lists a plugin's operations without loading its code. It maps each name to what the method returns. */
export type OperationNames = { readonly [operation: string]: 'promise' | 'stream' }

/** Maps the name of each built-in plugin to a function that loads the module with its definition. */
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
         * Lists the methods that return a handle at once instead of a promise, each with the names of the
         * handle's functions. The methods must be marked with `asFallback`.
         * For example, `db.cache(name, defaults).get(key)` calls
         * `cache(ctx, name, defaults, 'get', key)`. Default: none.
         */
        readonly handles?: { readonly [method: string]: readonly string[] } | undefined
      }
    | undefined
  /**
   * Maps the name of an operation to the method that handles its calls with `wait: true`, including calls
   * from its route and its command. A method runs in the caller's process, so it can keep waiting when a node
   * stops, which an operation cannot. Default: none.
   */
  readonly waits?: { readonly [operation: string]: string } | undefined
  /** The `callOptions` of its definition, for nodes on which the plugin is off. Default: none. */
  readonly callOptions?: readonly string[] | undefined
  /**
   * Whether the plugin's space holds the cluster's tokens. While that space is not empty, a node whose config does
   * not mention the plugin refuses all calls, which would bypass the tokens. Default: false.
   */
  readonly holdsTokens?: boolean | undefined
  /**
   * Lets a plugin of the same name in `use` replace this one. Applications may have used the name before the
   * built-in plugin existed. Default false.
   */
  readonly isReplaceable?: boolean | undefined
}

/**
 * Describes a plugin to `definePlugin`. Write `slice` first, then `setup`, and then the other fields, because
 * TypeScript infers the types from top to bottom.
 */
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
  /**
   * The plugin's name in the config, in `db.plugin` and on the command line. It has at most 40 lower-case
   * letters, digits and single dashes, and begins with a letter.
   */
  readonly name: N
  /** Semantic version of the plugin itself. */
  readonly version: string
  /** The version of the plugin API that the plugin was written for. */
  readonly apiVersion: 1
  /** Schema of the plugin's options in the config. Default: it has no options. */
  readonly options?: OptionsSchema<Written, Full> | undefined
  /**
   * Returns the packages that the application has to install in order to use these options. `open`,
   * `concord start`, `concord doctor` and `concord config validate` then show one install command for the
   * missing packages of all plugins. Import the packages in `setup`, not at the top of your module.
   */
  packages?(options: NoInfer<Full>): readonly NeededPackage[]
  /** Plugins that must be on, and are set up before this one. */
  readonly requires?: readonly string[] | undefined
  /** Like `requires`, but a plugin that the config does not mention is turned on, with its default options. */
  readonly enables?: readonly string[] | undefined
  /** Plugins that are set up before this one if they are on. */
  readonly after?: readonly string[] | undefined
  /**
   * Names the options that this plugin adds to calls of the store, as in
   * `db.put(key, value, { dryRun: true })`. Your hook functions get them in `request.options`, and have to
   * validate them. Add their types to the interface `CallOptions`.
   *
   * While the plugin is off, a call with one of these options rejects with `INVALID_OPTION`.
   */
  readonly callOptions?: readonly string[] | undefined
  /**
   * Declares that every member of the cluster must run the plugin, for example because it encrypts values.
   * Default false.
   *
   * The plugin becomes active once all members have it. Until then, a write that its `write` hook changes
   * rejects with `NOT_READY`. From then on, a node without the plugin refuses to start with `SLICE_MISSING`, until
   * you call `cluster.retire(name)`.
   *
   * Members that still lack the plugin store values unchanged. A backup of the store can be restored only if every
   * member runs the plugin. With `shared` and on PostgreSQL, every process counts as a member.
   */
  readonly everyMember?: boolean | undefined
  /**
   * Declares that the plugin decides which members of the cluster vote, through `ctx.membership`. At most one
   * of the plugins that are on may set it. Default false. It has these effects:
   * - The leader no longer promotes a learner (a member without a vote) by itself.
   * - A node is ready only when it is able to become a voter.
   * - `close()` hands the node's vote over to another member. The time limit for that is the plugin's option
   *   `leaveMs`, or 20,000 ms if the plugin has no such option.
   *
   * The plugin must demote a member that is leaving, and respect each member's `operatorChoice`. The leader still
   * handles one case itself: a voter that loses its data and rejoins under the same name gets its vote back.
   */
  readonly managesMembers?: boolean | undefined
  /**
   * Declares that the plugin's own keys hold data that can be rebuilt, such as a cache. Backups then leave
   * these keys out, and a restore of all keys deletes them. You cannot combine it with `slice.change`.
   * Default false.
   */
  readonly isTransient?: boolean | undefined
  /**
   * Describes the records that the plugin keeps among the application's keys. A key that matches counts as a
   * record no matter who writes it. The hooks `write` and `read` skip these records. A store that has reached
   * its memory quota still accepts them, up to a 32nd of the quota. Default: none.
   */
  readonly records?: readonly RecordKind[] | undefined
  /** The code that every node runs to update the plugin's replicated state. */
  readonly slice?: Slice<Command, Result, Settings, NoInfer<Full>> | undefined
  /**
   * Runs when the node starts. Add your hook functions here, and return the plugin's service, which the
   * application gets from `db.plugin(name)`. Do not use the store yet: wait for `ctx.onReady`.
   *
   * It runs again whenever Concord restarts the node in the same process, possibly with different data. So keep
   * your state inside `setup`, not in variables of the module. If `setup` or an `onReady` function fails, `open`
   * closes the plugins that have already started, and rejects.
   */
  setup(ctx: Context<Command, Result, Settings>, options: Full): S | Promise<S>
  /**
   * The operations that the plugin adds to the store, by name. For example, `hello` becomes `db.hello`, and
   * `tickets.list` becomes `db.tickets.list`. Declare each one with `operation`. Concord then offers it as a
   * method of every store, as an HTTP route and as a subcommand of `concord`.
   *
   * You can also give a function that returns the operations. `definePlugin` calls it once, with a version of
   * `operation` that knows the types of your service, your slice and your options.
   */
  readonly operations?:
    | Operations<NoInfer<Awaited<S>>, NoInfer<Full>>
    | ((
        operation: NoInfer<DeclareOperation<Awaited<S>, Command, Result, Full>>,
      ) => Ops & Operations<never, NoInfer<Full>>)
    | undefined
  /**
   * Adds methods to every store that run in the caller's process, not on the node. They can therefore take
   * callbacks and return live objects. On the store, each method returns a promise. Concord does not check
   * their arguments.
   *
   * Keep the methods in a module of their own that imports little, because clients have to load them and pass
   * them to `connect` in `use`.
   *
   * A client without the code rejects a call with `PLUGIN_UNKNOWN`. Arguments that are plain data are copied, while
   * functions and objects with methods are passed as they are.
   *
   * A write that a method starts after an `await` can be overtaken by the caller's next call. To read and then
   * write in order, do both in an operation, and call that from the method.
   */
  readonly methods?: ClientMethods | undefined
  /**
   * Adds subcommands to the `concord` command line. Each name must consist of the plugin's name and at least one
   * more word, as in `acme tickets`. Otherwise the plugin is refused with `PLUGIN_INVALID` when it is loaded.
   * Only the built-in plugins may use other names.
   */
  readonly commands?: readonly PluginCommand<NoInfer<Awaited<S>>>[] | undefined
  /**
   * Adds checks to `concord doctor`. They must leave nothing changed. If a node is running, they run on that
   * node, and the caller needs the permission `admin`. Otherwise they run in the process of the command line.
   * If the function throws, the error is shown as a failed check.
   */
  checks?(call: ChecksCall<NoInfer<Full>, NoInfer<Awaited<S>>>): Promise<readonly CheckResult[]>
}
