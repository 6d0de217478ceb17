/**
 * Wraps the definition of a plugin so that its `setup` gets a context which records the plugin's calls, in an `Observed`
 * for each node. The plugin behaves as without it.
 */
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { messageOf } from '../../../core/errors.ts'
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

/** A write of a user's key, or a command of the slice. */
export type SliceInput = Write | { readonly command: unknown }

/** The record of one node. */
export interface Observed {
  /** The plugin's options, as `setup` got them. */
  readonly options: object
  readonly routes: Route[]
  readonly metrics: readonly DeclaredMetric[]
  /** Commands that were proposed to the slice. */
  readonly commands: unknown[]
  /** The first commands and writes, in their order. Writes are recorded only on the first node. */
  readonly history: SliceInput[]
  /** Timers of `ctx.clock` that have neither fired nor been cancelled. */
  readonly timers: Set<Timer>
  /** Functions of `onReady`, `onDrain` and `onClose` that have begun and have not ended. */
  readonly running: Map<Handler, string>
}

/** The definition, and the records of the nodes it is set up on, in that order. */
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

function record({ history }: Observed, input: SliceInput): void {
  if (history.length < MAX_HISTORY) history.push(copyArgument(input))
}

function recordCommand(observed: Observed, command: unknown): void {
  observed.commands.push(command)
  record(observed, { command })
}

/** Taps the last stage, where the values are those that the slice gets. */
function recordWrites(ctx: Context<unknown, unknown>, observed: Observed): void {
  ctx.hooks.write.tap(
    ({ writes }) => {
      for (const write of writes) record(observed, write)
    },
    { stage: Number.MAX_SAFE_INTEGER },
  )
}

/** The operations, which report each command that they pass to `call.propose`. */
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

/** @param slowHooks hooks of the plugin that were slow once, on any node. */
function reportFailures(ctx: Context<unknown, unknown>, findings: Findings, slowHooks: Set<string>): void {
  ctx.telemetry.on('plugin.failed', ({ plugin, hook, message }) => {
    if (plugin === ctx.name) findings.add('window', `${hook}: ${message}`)
  })
  ctx.telemetry.on('plugin.slow', ({ plugin, hook }) => {
    if (plugin !== ctx.name) return
    // A single delay may have another cause: the system can suspend this process in the middle of a hook.
    if (slowHooks.has(hook))
      findings.add('window', `${hook}: holds up the node; hand work over, with a bound`)
    slowHooks.add(hook)
  })
}

function contextOf(ctx: Context<unknown, unknown>, observed: Observed, findings: Findings) {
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
