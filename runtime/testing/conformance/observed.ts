/**
 * Records what a plugin does while `pluginConformance` runs it, so that the checks can look at that afterwards. For
 * example, a timer that is still on record after the node has closed is a leak.
 *
 * `observe` wraps the plugin's definition. The plugin's `setup` then gets a context (`ctx`) that notes calls and passes
 * them on to the real context, so the plugin behaves as usual. Each node gets its own record, an `Observed`. Failing or
 * slow functions of the plugin are reported straight to `findings`, the list of broken rules.
 *
 * A plugin may have a slice, which is code that every node runs to keep the plugin's replicated state. A slice gets the
 * commands that the plugin proposes to it, and can also see writes of the application's keys. Both are recorded, so
 * that a later check can replay them.
 */
import { Writer } from '../../../core/codec/bytes.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { encodeValue } from '../../../core/codec/index.ts'
import { messageOf } from '../../../core/errors.ts'
import { DEFAULT_SETTINGS } from '../../../core/machine/index.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type {
  Context,
  DeclaredMetric,
  Operation,
  OperationCall,
  Route,
  Write,
} from '../../../engine/plugin.ts'
import type { Clock, Timer } from '../../../engine/ports.ts'
import type { Findings } from './findings.ts'

type Handler = () => void | Promise<void>

const MAX_HISTORY = 1000

/** Something that can reach a slice: a write of an application's key, or a command. */
export type SliceInput = Write | { readonly command: unknown }

/** What the plugin has done on one node. */
export interface Observed {
  /** The plugin's options, as `setup` got them. */
  readonly options: object
  /** The HTTP routes that the plugin has added. */
  readonly routes: Route[]
  readonly metrics: readonly DeclaredMetric[]
  /** Commands that were proposed to the slice. */
  readonly commands: unknown[]
  /** The first `MAX_HISTORY` commands and writes, in order. Writes are recorded only on the first node. */
  readonly history: SliceInput[]
  /** Timers of `ctx.clock` that have neither fired nor been cancelled. */
  readonly timers: Set<Timer>
  /**
   * The functions for `onReady`, `onDrain` and `onClose` that are running now, each mapped to `ready`, `drain` or
   * `close`.
   */
  readonly running: Map<Handler, string>
}

/**
 * Returns the wrapped definition as `watched`, and the list `nodes`, which gets a record at each call of `setup`.
 * Commands that the plugin's operations propose all go into the first record, whichever node runs the operation.
 */
export function observe(definition: AnyDefinition, findings: Findings) {
  const nodes: Observed[] = []
  const slowHooks = new Set<string>()
  const watched: AnyDefinition = {
    ...definition,
    ...(definition.operations !== undefined && {
      operations: observedOperations(definition.operations, (command) => recordCommand(nodes[0]!, command)),
    }),
    setup: (ctx, options) => {
      const observed: Observed = {
        options,
        routes: [],
        metrics: ctx.metrics.subscribe(),
        commands: [],
        history: [],
        timers: new Set(),
        running: new Map(),
      }
      nodes.push(observed)
      if (nodes.length === 1 && definition.slice !== undefined) recordWrites(ctx, observed)
      reportFailures(ctx, findings, slowHooks)
      return definition.setup(contextOf(ctx, observed, findings), options)
    },
  }
  return { watched, nodes }
}

/** Adds an input to the history. The input is copied, because its owner may change it later. */
function record({ history }: Observed, input: SliceInput): void {
  if (history.length < MAX_HISTORY) history.push(copyArgument(input))
}

/** Records a command, unless it is invalid or too large. The store refuses such a command before a slice can see it. */
function recordCommand(observed: Observed, command: unknown): void {
  try {
    encodeValue(new Writer(256), command, DEFAULT_SETTINGS.valueBytes)
  } catch {
    return
  }
  observed.commands.push(command)
  record(observed, { command })
}

/**
 * Adds a `write` hook that records each write. The highest `stage` makes it run last, after any hook that transforms
 * the value, so it records the value that the slice gets.
 */
function recordWrites(ctx: Context<unknown, unknown>, observed: Observed): void {
  ctx.hooks.write.tap(
    ({ writes }) => {
      for (const write of writes) record(observed, write)
    },
    { stage: Number.MAX_SAFE_INTEGER },
  )
}

/**
 * Wraps the plugin's operations, which are the calls that it offers to applications. An operation can propose a command
 * through `call.propose`, which bypasses the wrapped context. The wrappers pass each such command to `proposed`.
 */
function observedOperations(
  operations: Readonly<Record<string, Operation>>,
  proposed: (command: unknown) => void,
): Record<string, Operation> {
  const observed = (call: OperationCall<never>): OperationCall<never> => ({
    ...call,
    propose: (command, options) => {
      proposed(command)
      return call.propose(command, options)
    },
  })
  return Object.fromEntries(
    Object.entries(operations).map(([name, operation]): [string, Operation] => [
      name,
      { ...operation, run: (call, input) => operation.run(observed(call), input) },
    ]),
  )
}

/**
 * Listens for the node's reports that a hook of the plugin has failed or was slow. The reports become findings under
 * the rule named `window`: a hook that only observes the node must neither throw nor block it.
 *
 * @param slowHooks the hooks that have been slow before, on any node.
 */
function reportFailures(ctx: Context<unknown, unknown>, findings: Findings, slowHooks: Set<string>): void {
  ctx.telemetry.on('plugin.failed', ({ plugin, hook, message }) => {
    if (plugin === ctx.name) findings.add('window', `${hook}: ${message}`)
  })
  ctx.telemetry.on('plugin.slow', ({ plugin, hook }) => {
    if (plugin !== ctx.name) return
    // Report a hook only when it is slow for the second time. A single delay may have another cause, because the
    // operating system can suspend this process in the middle of a hook.
    if (slowHooks.has(hook))
      findings.add('window', `${hook}: holds up the node; hand work over, with a bound`)
    slowHooks.add(hook)
  })
}

/** Returns a copy of the context that records timers, commands, routes and lifecycle functions in `observed`. */
function contextOf(ctx: Context<unknown, unknown>, observed: Observed, findings: Findings) {
  // Wraps a lifecycle function, so that it is listed in `running` while it runs, and its failure is reported.
  const followed = (step: 'ready' | 'drain' | 'close', fn: Handler): Handler => {
    const run = async (): Promise<void> => {
      observed.running.set(run, step)
      try {
        await fn()
      } catch (error) {
        findings.add('lifecycle', `${step} fails: ${messageOf(error)}`)
        throw error
      } finally {
        observed.running.delete(run)
      }
    }
    return run
  }
  return Object.freeze({
    ...ctx,
    clock: clockOver(ctx.clock, observed.timers),
    slice: Object.freeze({
      get settings() {
        return ctx.slice.settings
      },
      indexes: ctx.slice.indexes,
      propose: (...[command, options]: Parameters<typeof ctx.slice.propose>) => {
        recordCommand(observed, command)
        return ctx.slice.propose(command, options)
      },
    }),
    routes: Object.freeze({
      add: (route: Route) => {
        ctx.routes.add(route)
        observed.routes.push(route)
      },
      get all() {
        return ctx.routes.all
      },
    }),
    onReady: (fn: Handler) => ctx.onReady(followed('ready', fn)),
    onDrain: (fn: Handler) => ctx.onDrain(followed('drain', fn)),
    onClose: (fn: Handler) => ctx.onClose(followed('close', fn)),
  }) as Context<unknown, unknown>
}

/** Wraps a clock so that `timers` holds the timers that are pending. */
function clockOver(clock: Clock, timers: Set<Timer>): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs(),
    soon: (run) => clock.soon(run),
    after: (delayMs, run, options) => {
      const timer = clock.after(
        delayMs,
        () => {
          timers.delete(timer)
          run()
        },
        options,
      )
      timers.add(timer)
      return timer
    },
    cancel: (timer) => {
      timers.delete(timer)
      clock.cancel(timer)
    },
  }
}
