/**
 * The hooks through which plugins intercept the store's calls or observe the node. A plugin might use them to refuse a
 * call, to encrypt values, or to learn of each applied write. Except for `read`, the hooks are built on the library
 * tapable. As in tapable, "to tap" a hook is to add a function to it, and such a function is called a "tap".
 *
 * The plugin host, which starts and stops a node's plugins, uses this file in three steps:
 * - `createHooks` creates the empty hooks. The store calls them through the interface `Hooks`.
 * - `forPlugin` gives each plugin its own handles (`PluginHooks`), so that no plugin sees a tapable hook. A handle
 *   knows the name of its plugin, and accepts functions only while that plugin's `setup` runs. It merely collects them.
 * - `seal` sorts the collected functions once, and adds them to the hooks.
 *
 * Functions run in the order of their option `stage`, then in the order of the plugins, then in the order in which they
 * were added. The functions of `read` run in reverse. For example, if `write` functions first sign a value and then
 * encrypt it, the `read` functions first decrypt it and then check the signature.
 *
 * If a function of `authorize`, `write`, `read` or `compress` throws, the call is refused. If a function that only
 * observes throws, the node and the other plugins carry on. The wrappers in taps.ts and compressor.ts implement both
 * rules.
 */
import { AsyncSeriesWaterfallHook, SyncBailHook, SyncHook } from 'tapable'
import { ConcordError } from '../errors.ts'
import { describe } from '../base/arguments.ts'
import type {
  AppliedBatch,
  CallRequest,
  NodeEvents,
  ReadRequest,
  TracedCall,
  Write,
  WriteRequest,
} from '../api/hook-events.ts'
import {
  type AnyFunction,
  type Tap,
  type ObserverGuard,
  wrapAuthorize,
  wrapRead,
  wrapTrace,
  wrapObserver,
  wrapWrite,
} from './taps.ts'
import { didYouMean } from '../base/hints.ts'
import { BuiltinRecords } from './builtin-records.ts'
import { type CompressTap, type PackingCompressor, wrapCompress } from './compressor.ts'
import { type PrefixedTap, ReadTaps } from './read-taps.ts'
import type { CallOptions } from '../api/types.ts'

/** Sets where a hook function runs among the other functions of the same hook. */
export interface TapOptions {
  /**
   * A whole number that orders the functions of a hook, 0 by default. They run from the lowest stage to the
   * highest, so a high stage is closer to the store. Within a stage, they run in the order of the plugins.
   * `read` functions run in reverse, so that the last change of a value is undone first.
   */
  readonly stage?: number | undefined
}

/** The options of a function for the hook `read`. */
export interface ReadTapOptions extends TapOptions {
  /**
   * Calls the function only for keys that start with this prefix, or with one of these prefixes. By default
   * it is called for all keys.
   *
   * A prefix keeps the other keys fast. If no `read` function applies to a key, its value is not decoded on
   * the way to a client, and watches share its changes.
   */
  readonly prefix?: string | readonly string[] | undefined
}

/** A hook, for one plugin. */
export interface HookHandle<F, O extends TapOptions = TapOptions> {
  /**
   * Adds a function to the hook. Throws `PLUGIN_INVALID` if you call it after `setup`, if `fn` is not a
   * function, or if an option is unknown or invalid.
   */
  tap(fn: F, options?: O): void
}

/**
 * A function for the hook `authorize`. It must be synchronous, returns nothing, and throws to refuse the
 * call.
 */
export type AuthorizeTap = (request: CallRequest) => void
/** What a `write` function returns in order to change a call's writes. Only the field `writes` is used. */
export type Rewritten = { readonly writes: readonly Write[] }
/**
 * A function for the hook `write`, which may be asynchronous. If it throws or rejects, the call is refused
 * before anything is written.
 */
export type WriteTap = (request: WriteRequest) => Rewritten | void | Promise<Rewritten | void>
/**
 * A function for the hook `read`. It must be synchronous. It returns another value, or undefined to keep the
 * value, and throws to refuse the read.
 */
export type ReadTap = (value: unknown, request: ReadRequest) => unknown
/**
 * A function for the hook `trace`. It must be synchronous, and returns a W3C traceparent, or undefined for
 * none. If it throws, the error is only counted and reported.
 */
export type TraceTap = (call: TracedCall) => string | undefined
/**
 * A function for the hook `applied`. It must be synchronous. If it throws, the error is only counted and
 * reported.
 */
export type AppliedTap = (batch: AppliedBatch) => void

/** The hooks to which a plugin can add functions. Only functions for `write` may be asynchronous. */
export interface PluginHooks {
  /**
   * Runs for every call that needs a permission, before the other hooks. Throw to refuse the call, and
   * otherwise return nothing.
   */
  readonly authorize: HookHandle<AuthorizeTap>
  /**
   * Runs for every call that writes. Return nothing to keep the writes, return `{ writes }` to change their
   * values or TTLs, or throw to refuse the call. You cannot change the keys, the operations or their order,
   * because those are what the caller was authorized to do.
   *
   * While your function runs, the caller's later writes to the same keys wait for it. So if it has to write, use
   * `ctx.store`, never the application's `db`.
   *
   * It runs only on the node that receives the call, and not for restores or expiries. It also skips the `records` of
   * plugins, such as locks. So a record can replace a value that another node has just put at the same key, without
   * your function being asked. To protect such keys, use `authorize` or a slice's `change`, which see records like any
   * other key.
   *
   * A published message arrives as a put and a delete of a key that begins with `\0message `. `authorize` gets the
   * channel's name instead.
   */
  readonly write: HookHandle<WriteTap>
  /**
   * Runs for each value that a caller gets, and for each value that is compared on the caller's behalf.
   * Return another value to replace it, return undefined to keep it, or throw to refuse the read.
   *
   * It runs on the node, separately for each caller, so it can mask parts of a value depending on `request.actor`.
   * Put such a function into a plugin without a `write` function. `revert` then skips it, instead of refusing to
   * write back a masked value.
   *
   * Backups, `applied`, `ctx.changes`, indexes, `increment`, slices and the size limits see the stored values. See
   * also `isFromReadTap` and `isTransformRefusal`.
   */
  readonly read: HookHandle<ReadTap, ReadTapOptions>
  /**
   * Runs once for each write, and returns the trace to store with the write in the log. The write's changes
   * and the events of its log entry then carry that trace on all nodes. The first function that returns a
   * trace decides. Unlike `authorize`, this hook adds no other cost to a write.
   */
  readonly trace: HookHandle<TraceTap>
  /**
   * Chooses how the values of a call are compressed. It runs for each call that writes, possibly more than
   * once, after the `write` functions and before the values enter the log. The first function that returns a
   * compressor decides. Unlike `write`, this hook costs a call with small values only a comparison of sizes.
   */
  readonly compress: HookHandle<CompressTap>
  /**
   * Runs after this node has applied a log entry. It gets the entries in the order of the log, and each entry
   * exactly once until the node restarts.
   *
   * After a restart, it gets the end of the log again, with `replay: true`. It misses restored keys, and the
   * changes that the node skips by installing a snapshot. To process every change, use `ctx.changes`.
   *
   * Keep the function short, because the whole node waits for it. Concord reports a function that takes more than
   * 50 ms.
   */
  readonly applied: HookHandle<AppliedTap>
}

/**
 * The hooks as the store and the node call them. `isUsed()` is tapable's test of whether a hook has any function. A
 * synchronous hook can be called without that test, because calling an empty hook costs next to nothing.
 */
export interface Hooks {
  readonly authorize: SyncHook<[request: CallRequest]>
  /** Called through `callWrite`. Only `tryWrite` calls the functions directly. */
  readonly write: AsyncSeriesWaterfallHook<[request: WriteRequest]>
  readonly read: ReadTaps
  /**
   * Not a hook. It recognizes the records that plugins keep among the users' keys, such as the tickets of locks. These
   * records are hidden from the `write` and `read` functions.
   */
  readonly records: BuiltinRecords
  /** Called only if `isUsed()`. */
  readonly trace: SyncBailHook<[call: TracedCall], string | undefined>
  /** Called only if `isUsed()`. */
  readonly compress: SyncBailHook<[options: CallOptions], PackingCompressor | undefined>
  /** If `isUsed()` is false, the node need not build the batch of changes for this hook. */
  readonly applied: SyncHook<[batch: AppliedBatch]>
  readonly started: SyncHook<[event: NodeEvents['started']]>
  readonly leader: SyncHook<[event: NodeEvents['leader']]>
  readonly stall: SyncHook<[event: NodeEvents['stall']]>
  readonly stopped: SyncHook<[event: NodeEvents['stopped']]>
}

// ------------------------------------------------------------------------------------ taps and their order

/** One plugin's access to the hooks, open while its `setup` runs. */
export interface PluginTaps {
  readonly hooks: PluginHooks
  readonly on: <E extends keyof NodeEvents>(event: E, fn: (event: NodeEvents[E]) => void) => void
  /** Makes the plugin's handles and `on` refuse further functions. */
  close(): void
}

export interface HookSet {
  readonly hooks: Hooks
  /** Creates the handles for one plugin. Must be called once for each plugin, in the order of the plugins. */
  forPlugin(plugin: string): PluginTaps
  /** Sorts all taps and adds them to the hooks. Must be called once. */
  seal(): void
}

type HookName = Exclude<keyof Hooks, 'records'>
/** A plugin's hook function, with the options that it was added with. */
interface PlacedTap extends Tap {
  readonly hook: HookName
  readonly stage: number
  /**
   * A `read` function is called only for keys that start with one of these prefixes. The empty prefix matches every
   * key.
   */
  readonly prefixes: readonly string[]
}

export function createHooks(guard: ObserverGuard): HookSet {
  const hooks: Hooks = Object.seal({
    authorize: new SyncHook<[CallRequest]>(['request']),
    write: new AsyncSeriesWaterfallHook<[WriteRequest]>(['request']),
    read: new ReadTaps(),
    records: new BuiltinRecords(),
    trace: new SyncBailHook<[TracedCall], string | undefined>(['call']),
    compress: new SyncBailHook<[CallOptions], PackingCompressor | undefined>(['options']),
    applied: new SyncHook<[AppliedBatch]>(['batch']),
    started: new SyncHook<[NodeEvents['started']]>(['event']),
    leader: new SyncHook<[NodeEvents['leader']]>(['event']),
    stall: new SyncHook<[NodeEvents['stall']]>(['event']),
    stopped: new SyncHook<[NodeEvents['stopped']]>(['event']),
  })
  const taps: PlacedTap[][] = [] // a list per plugin, in the order of the plugins
  return {
    hooks,
    forPlugin: (plugin) => openTaps(plugin, taps),
    seal: () => {
      const ordered = taps.flat().sort((a, b) => a.stage - b.stage)
      for (const tap of ordered) if (tap.hook !== 'read') insert(hooks, tap, guard)
      for (const tap of ordered.reverse()) if (tap.hook === 'read') insert(hooks, tap, guard)
    },
  }
}

/** Creates the handles of one plugin. They validate each function, and collect it in a new list at the end of `all`. */
function openTaps(plugin: string, all: PlacedTap[][]): PluginTaps {
  const pluginTaps: PlacedTap[] = []
  all.push(pluginTaps)
  let open = true
  const add = (hook: HookName, fn: AnyFunction, options: ReadTapOptions = {}): void => {
    if (!open) throw invalidTap(plugin, hook, 'was tapped too late; tap it during setup')
    if (typeof fn !== 'function') throw invalidTap(plugin, hook, `found ${describe(fn)}, expected a function`)
    const { stage = 0, prefix = '' } = options
    const optionNames = hook === 'read' ? ['stage', 'prefix'] : ['stage']
    const unknown = Object.keys(options).find((name) => !optionNames.includes(name))
    if (unknown !== undefined) {
      const expected = hook === 'read' ? 'there are "stage" and "prefix"' : 'there is only "stage"'
      throw invalidTap(plugin, hook, `unknown option "${unknown}"; ${expected}`)
    }
    if (!Number.isSafeInteger(stage))
      throw invalidTap(plugin, hook, `stage: found ${describe(stage)}, expected a whole number`)
    const prefixes = [prefix].flat()
    if (prefixes.some((keyPrefix) => typeof keyPrefix !== 'string'))
      throw invalidTap(
        plugin,
        hook,
        `prefix: found ${describe(prefix)}, expected a string or an array of strings`,
      )
    pluginTaps.push({ plugin, hook, stage, prefixes, fn })
  }
  const handle = <F extends AnyFunction>(hook: HookName): HookHandle<F> =>
    Object.freeze({ tap: (fn: F, options?: TapOptions) => add(hook, fn, options) })
  return {
    hooks: withUnknownHookError(plugin, {
      authorize: handle<AuthorizeTap>('authorize'),
      write: handle<WriteTap>('write'),
      read: handle<ReadTap>('read'),
      trace: handle<TraceTap>('trace'),
      compress: handle<CompressTap>('compress'),
      applied: handle<AppliedTap>('applied'),
    }),
    on: (event, fn) => {
      if (!EVENTS.has(event)) throw invalidTap(plugin, event, `there are ${[...EVENTS].join(', ')}`)
      add(event, fn)
    },
    close: () => {
      open = false
    },
  }
}

/**
 * Wraps the handles so that asking for an unknown hook throws an error that names the hook. A typo in a plugin without
 * types would otherwise give only "cannot read properties of undefined". `then` and `toJSON` are exempt, because
 * `await` and `JSON.stringify` look for them.
 */
function withUnknownHookError(plugin: string, hooks: PluginHooks): PluginHooks {
  return new Proxy(Object.freeze(hooks), {
    get(target, hook, receiver) {
      if (typeof hook === 'symbol' || hook in target || hook === 'then' || hook === 'toJSON') {
        return Reflect.get(target, hook, receiver)
      }
      const all = Object.keys(target)
      throw invalidTap(
        plugin,
        hook,
        `there is no such hook.${didYouMean(hook, all)} There are ${all.join(', ')}`,
      )
    },
  })
}

const EVENTS: ReadonlySet<string> = new Set<keyof NodeEvents>(['started', 'leader', 'stall', 'stopped'])

function invalidTap(plugin: string, hook: string, reason: string): ConcordError {
  return new ConcordError('PLUGIN_INVALID', `plugin "${plugin}" at hook "${hook}": ${reason}`, {
    details: { plugin, hook },
  })
}

/** Wraps a `read` function so that it is not called for plugins' records. */
function readTapOf({ records }: Hooks, tap: PlacedTap): PrefixedTap['call'] {
  const call = wrapRead(tap)
  return (value, request, shown = request) =>
    records.hidesRead(value, request) ? undefined : call(value, shown)
}

function insert(hooks: Hooks, tap: PlacedTap, guard: ObserverGuard): void {
  const { plugin, hook } = tap
  if (hook === 'authorize') hooks.authorize.tap(plugin, wrapAuthorize(tap))
  else if (hook === 'write') hooks.write.tapAsync(plugin, wrapWrite(tap))
  else if (hook === 'read') hooks.read.add({ plugin, prefixes: tap.prefixes, call: readTapOf(hooks, tap) })
  else if (hook === 'trace') hooks.trace.tap(plugin, wrapTrace(tap, guard))
  else if (hook === 'compress') hooks.compress.tap(plugin, wrapCompress(tap, guard))
  else (hooks[hook] as SyncHook<[unknown]>).tap(plugin, wrapObserver(tap, guard))
}
