/**
 * Gives every kind of store the same methods, such as `db.put`, `db.cluster.members` and those that plugins add. The
 * kinds include a node in this process, a client, and the store that a plugin has before its node runs. Each extends
 * `StoreMethods`, and implements a few entry points. The methods here only pass their calls to these entry points:
 *
 *   INVOKE          runs a built-in call, as declared in key-operations.ts and cluster-operations.ts
 *   INVOKE_PLUGIN   runs an operation of a plugin, which executes on the node
 *   INVOKE_METHOD   runs a method of a plugin, which executes in the caller's process
 *
 * A name with a dot belongs to a "group": `cluster.members` is the method `members` of the object `db.cluster`.
 *
 * The methods of plugins are added to the one prototype that all stores in the process share, even if only one store
 * has the plugin. A separate class for each node would make every call of the store slower. A plugin that is off gets
 * its methods too, so that calling one gives an error that says how to turn the plugin on.
 */
import type { OffPlugins } from '../options/call-options.ts'
import { clusterOperations } from './cluster-operations.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type HandleMethod, handleMethodOf, waitingMethodOf } from './special-methods.ts'
import { keyOperations, runTxn, txn } from './key-operations.ts'
import type { MethodCalls } from './plugin-calls.ts'
import type { StoreOperation } from './store-operation.ts'
import type { Cluster, Store } from '../../api/store.ts'
import { quote } from '../../../core/base/quote.ts'
import { joined } from '../../helpers/surplus-options.ts'
import { INVOKE, INVOKE_METHOD, INVOKE_PLUGIN, IS_BUILTIN_METHOD } from './internal.ts'
import type { PluginMethod } from '../options/option-names.ts'

type Method = (...args: unknown[]) => unknown

const GROUP = Symbol('group')

abstract class Methods {
  /** Objects such as `db.cluster`, created on first access. */
  #groups: Map<string, object> | undefined
  readonly #methods: MethodCalls | undefined

  /** @param methods runs the methods of plugins. Without it, the store has none. */
  constructor(methods?: MethodCalls) {
    this.#methods = methods
  }

  /** Runs a built-in call. The arguments are the call's parameters, followed by its options. Never throws. */
  abstract [INVOKE](
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown>

  /** Runs an operation of a plugin, and returns a promise or a stream. Never throws. */
  abstract [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown

  /** Runs a plugin's method in this process. Returns undefined if the store has none of that name. Never throws. */
  [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    return this.#methods?.call(name, this as unknown as Store, args)
  }

  /**
   * Whether this store's method of that name comes from a built-in plugin. False if another plugin's method replaces
   * it, and undefined if the store has neither.
   */
  [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#methods?.isBuiltin(name)
  }

  /**
   * Returns a group such as `db.cluster` or `db.tokens`. Its methods are bound to this store, so they also work when
   * destructured. If a method has the same name as the group, the result is that function, with the group's methods as
   * its properties.
   */
  [GROUP](name: string): object {
    const cachedGroup = (this.#groups ??= new Map()).get(name)
    if (cachedGroup !== undefined) return cachedGroup
    const methods = [...(groups.get(name) ?? [])].map(([methodName, method]) => [
      methodName,
      method.bind(this),
    ])
    const group = Object.fromEntries(methods) as object
    const alone = undotted.get(name)?.bind(this)
    if (alone !== undefined) Object.defineProperties(alone, Object.getOwnPropertyDescriptors(group))
    this.#groups.set(name, alone ?? group)
    return alone ?? group
  }

  get cluster(): Cluster {
    return this[GROUP]('cluster') as Cluster
  }
}

/** The methods whose names have a dot: first by the word before the dot, then by the word after it. */
const groups = new Map<string, Map<string, Method>>()

/**
 * The methods whose names have no dot. A name may also be in `groups`, because both maps are shared by the plugins of
 * all nodes in this process, whether they are on or off.
 */
const undotted = new Map<string, Method>()

/** Adds a method to the shared prototype. For a name with a dot, the prototype gets a getter that returns the group. */
function define(name: string, method: Method): void {
  const [first, second] = name.split('.') as [string, string?]
  const group = groups.get(first)
  if (second === undefined) undotted.set(first, method)
  else groups.set(first, (group ?? new Map<string, Method>()).set(second, method))
  if (!groups.has(first)) {
    Object.defineProperty(Methods.prototype, first, { value: method, configurable: true, writable: true })
    return
  }
  if (group !== undefined) return
  const get = function (this: Methods): object {
    return this[GROUP](first)
  }
  Object.defineProperty(Methods.prototype, first, { get, configurable: true })
}

export const storeOperations: readonly StoreOperation[] = [...keyOperations, ...clusterOperations]

for (const operation of storeOperations) {
  const hasCondition = operation.result === 'conditional'
  define(operation.name, function (this: Methods, first, second, third, fourth) {
    if (!hasCondition) return this[INVOKE](operation, first, second, third)
    return operation.arity === 1
      ? this[INVOKE](operation, first, joined(second, third))
      : this[INVOKE](operation, first, second, joined(third, fourth))
  })
}
define('txn', function (this: Methods, requestOrFn, options) {
  return this[INVOKE](typeof requestOrFn === 'function' ? runTxn : txn, requestOrFn, options)
})

/** Has all methods of the store except `entries` and `with`, which subclasses implement. */
export const StoreMethods = Methods as unknown as abstract new (methods?: MethodCalls) => Methods & Store

/**
 * Names that no operation of a plugin may have. They are the properties of stores, nodes and clients, and names that
 * JavaScript treats specially, such as `then`, which would make a store look like a promise.
 */
export const ownNames: ReadonlySet<string> = new Set([
  ...storeOperations.map(({ name }) => name.split('.')[0]!),
  ...Object.getOwnPropertyNames(Methods.prototype),
  ...Object.getOwnPropertyNames(Object.prototype),
  ...'entries with local ready plugin on closed close isOwner'.split(' '),
  ...'then catch finally toJSON'.split(' '),
])

/** The operations and methods that `addPluginMethod` has added, by name. */
const ofPlugins = new Map<string, PluginMethod>()

/**
 * Adds an operation or a method of a plugin to all stores. A name whose first word is in `ownNames` is ignored, so that
 * it cannot replace a property of the store. That check is needed here because names also come from packages whose code
 * is not loaded, and from nodes of other versions.
 */
export function addPluginMethod(name: string, method: PluginMethod): void {
  const earlierMethod = ofPlugins.get(name)
  if (earlierMethod?.plugin === method.plugin && earlierMethod.isStream === method.isStream) return
  if (ownNames.has(name.split('.')[0]!)) return
  ofPlugins.set(name, method)
  define(name, function (this: Methods, ...args) {
    const handle = handleMethodOf(name)
    // Return a handle if the built-in method applies. If the store has no method of this name, either the plugin is
    // off, or the name belongs to an operation. A string argument then asks for a handle, because the input of an
    // operation is never a string.
    if (handle !== undefined && (this[IS_BUILTIN_METHOD](name) ?? typeof args[0] === 'string'))
      return createHandle(this, name, handle, args)
    const result = this[INVOKE_METHOD](name, args)
    if (result !== undefined) return result
    const input = joined(args[0], args[1])
    return callWaitingMethod(this, name, input) ?? this[INVOKE_PLUGIN](name, method, input)
  })
}

/**
 * Creates a handle, the object that a call such as `db.cache('pages')` returns instead of a promise. Each function of
 * the handle calls the plugin's method `name`, and passes it the handle's id and defaults, the function's name, and its
 * arguments. If the store lacks that method, the call rejects as it would for an unknown operation.
 */
function createHandle(
  store: Methods,
  name: string,
  { plugin, calls }: HandleMethod,
  [id, defaults]: readonly unknown[],
): object {
  const handle: Record<string, Method> = {}
  for (const call of calls) {
    handle[call] = (...args) =>
      store[INVOKE_METHOD](name, [id, defaults, call, ...args]) ??
      store[INVOKE_PLUGIN](name, { plugin, isStream: false }, id)
  }
  return handle
}

/**
 * Redirects a call with `wait: true` to the method that the plugin has registered for it. For example, `schedules.run`
 * is redirected to `schedules.runAndWait`. Returns undefined if the call should go to the operation itself.
 */
export function callWaitingMethod(store: object, name: string, input: unknown): Promise<unknown> | undefined {
  if ((input as { readonly wait?: unknown } | null | undefined)?.wait !== true) return undefined
  const waiting = waitingMethodOf(name)
  if (waiting === undefined || ofPlugins.get(waiting.method)?.plugin !== waiting.plugin) return undefined
  return (store as Methods)[INVOKE_METHOD](waiting.method, [input])
}

/** Adds the methods of plugins that are off, whose errors say how to turn the plugin on in the config. */
export function addMethodsOfOffPlugins(off: OffPlugins | undefined): void {
  for (const [name, method] of Object.entries(off?.operations ?? {})) addPluginMethod(name, method)
}

/**
 * Calls an operation of a plugin.
 *
 * @param method by default, the one that `addPluginMethod` has added. Pass it if the store may belong to another copy of
 *   this package, because each copy knows only the methods of its own stores.
 */
export function callPlugin(
  store: Store,
  name: string,
  input: unknown,
  method: PluginMethod | undefined = ofPlugins.get(name),
): unknown {
  if (method !== undefined) return (store as unknown as Methods)[INVOKE_PLUGIN](name, method, input)
  const text = `no plugin that is on at this node has the operation ${quote(name)}`
  throw new ConcordError('PLUGIN_NOT_ENABLED', text, { details: { operation: name } })
}

export function pluginIsOff(name: string, { plugin }: PluginMethod): ConcordError {
  const text = `db.${name} belongs to the plugin "${plugin}", which is not on here. Turn it on: plugins: { ${JSON.stringify(plugin)}: true }`
  return new ConcordError('PLUGIN_NOT_ENABLED', text, { details: { plugin, operation: name } })
}
