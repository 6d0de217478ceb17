/**
 * Records how a plugin is meant to be used, so that the later checks of `pluginConformance` can repeat that use.
 *
 * The checks cannot invent suitable calls. A plugin may act only on certain keys, or refuse values of the wrong shape.
 * So the plugin's author supplies a function, `exercise`, which uses the plugin as an application would. While that
 * runs on the first node, a wrapper around the plugin records four things:
 *
 * - The application's puts.
 * - Calls of the plugin's operations, which are functions that it adds to `db` and that run on a node.
 * - Calls of the plugin's methods, which it also adds to `db`, but which run in the caller's process.
 * - Commands that the plugin proposes through `ctx.slice`. A slice is the code that keeps a plugin's replicated state.
 */
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type { ClientMethods, Operation } from '../../../engine/plugin.ts'

/** An upper bound on the recorded steps. Calls of methods are counted separately, with the same bound. */
const MAX_STEPS = 100

export interface Put {
  readonly key: string
  readonly value: unknown
}

/** A call of one of the plugin's operations. */
export interface OperationUse {
  readonly operation: string
  readonly input: unknown
  /** True if the operation declares its own `timeoutMs`, which is a sign that it may wait for another caller. */
  readonly mayWait: boolean
}

/** A call of one of the plugin's methods that has succeeded. */
export interface MethodUse {
  readonly method: string
  /** The arguments. */
  readonly given: readonly unknown[]
  /** Whether the result may stay active until it is closed, because it is a function, has methods or is disposable. */
  readonly isLive: boolean
  /** Whether an operation that may wait was called while the method ran. */
  readonly mayWait: boolean
}

/** A command for the plugin's slice. The checks must repeat these commands as well as the puts. */
export interface Proposal {
  readonly command: unknown
}

/** One recorded action that a later check can repeat. */
export type Step = Put | OperationUse | Proposal

/**
 * Returns the wrapped definition as `recorded`, and two lists that fill while the first node runs with it. `steps`
 * includes calls that were refused. `methodUses` has only calls that succeeded.
 */
export function recordUsage(definition: AnyDefinition): {
  recorded: AnyDefinition
  steps: Step[]
  methodUses: MethodUse[]
} {
  const methodUses: MethodUse[] = []
  const steps: Step[] = []
  // How often `setup` has been called. Recording stops when the second node is set up.
  let nodes = 0
  // Counts the calls of operations that may wait. If the count rises while a method runs, the method may wait too.
  let waits = 0
  const add = (step: Step): void => {
    if (nodes === 1 && steps.length < MAX_STEPS) steps.push(copyArgument(step))
  }
  const recording = ([name, operation]: [string, Operation]): [string, Operation] => {
    // Operations that return a stream are not recorded.
    if (operation.stream === true) return [name, operation]
    const run: Operation['run'] = (call, input) => {
      const mayWait = operation.timeoutMs !== undefined
      if (mayWait) waits++
      add({ operation: name, input, mayWait })
      return operation.run(call, input)
    }
    return [name, { ...operation, run }]
  }
  const recordingMethod = ([name, method]: [string, ClientMethods[string]]): [
    string,
    ClientMethods[string],
  ] => [
    name,
    // `Object.assign` copies the properties of the method to the wrapper. This keeps marks such as that of `asFallback`.
    Object.assign<ClientMethods[string], object>(async (ctx, ...args) => {
      // Do not record a call with a callback. Repeating it would call back into `exercise`, which does not expect that.
      const copied = nodes === 1 && !args.some(hasFunction) ? args.map(copyArgument) : undefined
      const earlierWaits = waits
      const result = await method.call(methods, ctx, ...args)
      if (copied !== undefined && methodUses.length < MAX_STEPS)
        methodUses.push({
          method: name,
          given: copied,
          isLive: hasFunction(result) || Symbol.asyncDispose in Object(result),
          mayWait: waits > earlierWaits,
        })
      return result
    }, method),
  ]
  const { operations, methods } = definition
  const recorded: AnyDefinition = {
    ...definition,
    ...(operations !== undefined && {
      operations: Object.fromEntries(Object.entries(operations).map(recording)),
    }),
    ...(methods !== undefined && {
      methods: Object.fromEntries(Object.entries(methods).map(recordingMethod)),
    }),
    setup: (ctx, options) => {
      if (++nodes === 1) {
        // The lowest `stage` makes this hook run first, so it sees the values before other hooks transform them.
        ctx.hooks.write.tap(
          ({ caller, writes }) => {
            if (caller !== 'application') return
            for (const write of writes) if (write.op === 'put') add({ key: write.key, value: write.value })
          },
          { stage: Number.MIN_SAFE_INTEGER },
        )
      }
      const slice = Object.create(ctx.slice, {
        propose: {
          value: (...[command, proposeOptions]: Parameters<typeof ctx.slice.propose>) => {
            add({ command })
            return ctx.slice.propose(command, proposeOptions)
          },
        },
      }) as typeof ctx.slice
      return definition.setup(Object.freeze({ ...ctx, slice }), options)
    },
  }
  return { recorded, steps, methodUses }
}

/** Whether the value is a function, or has a function as one of its own fields. */
const hasFunction = (value: unknown): boolean =>
  [value, ...Object.values(Object(value) as object)].some((candidate) => typeof candidate === 'function')
