/**
 * Records how `exercise` uses a plugin. A plugin may concern only some keys, and may refuse other values than those of its
 * application, so later checks repeat these calls instead of inventing their own.
 */
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type { ClientMethods, Operation } from '../../../engine/plugin.ts'

const MAX_STEPS = 100

export interface Put {
  readonly key: string
  readonly value: unknown
}

/** A call of one of the plugin's operations. */
export interface OperationUse {
  readonly operation: string
  readonly input: unknown
  /** The operation declares `timeoutMs`, so it may wait for another caller. */
  readonly mayWait: boolean
}

/** A call of one of the plugin's methods that has succeeded. */
export interface MethodUse {
  readonly method: string
  readonly given: readonly unknown[]
  /** Its result has functions, as an object has that lives until it is closed. */
  readonly isLive: boolean
  /** Whether an operation that may wait was called while the method ran. */
  readonly mayWait: boolean
}

/** A command for the plugin's slice. A slice sees no changes before its first one. */
export interface Proposal {
  readonly command: unknown
}

export type Step = Put | OperationUse | Proposal

/** The definition, and the steps that the application has made on the first node with it, including refused ones. */
export function recordUsage(definition: AnyDefinition): {
  recorded: AnyDefinition
  steps: Step[]
  methodUses: MethodUse[]
} {
  const methodUses: MethodUse[] = []
  const steps: Step[] = []
  let nodes = 0
  let waits = 0
  const add = (step: Step): void => {
    if (nodes === 1 && steps.length < MAX_STEPS) steps.push(copyArgument(step))
  }
  const recording = ([name, operation]: [string, Operation]): [string, Operation] => {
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
    // Copies the symbol of a fallback method.
    Object.assign<ClientMethods[string], object>(async (ctx, ...given) => {
      // A callback belongs to `exercise`, which does not expect further calls.
      const copied = nodes === 1 && !given.some(hasFunction) ? given.map(copyArgument) : undefined
      const earlierWaits = waits
      const result = await method.call(methods, ctx, ...given)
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
          value: (...[command, given]: Parameters<typeof ctx.slice.propose>) => {
            add({ command })
            return ctx.slice.propose(command, given)
          },
        },
      }) as typeof ctx.slice
      return definition.setup(Object.freeze({ ...ctx, slice }), options)
    },
  }
  return { recorded, steps, methodUses }
}

const hasFunction = (value: unknown): boolean =>
  [value, ...Object.values(Object(value) as object)].some((one) => typeof one === 'function')
