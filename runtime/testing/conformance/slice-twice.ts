/**
 * Repeats each call of a slice at once, with the same arguments and the same results of its reads. A replay cannot find a
 * variable of the module that only the first call changes, such as a set of seen ids: all replays come after that call.
 */
import { isDeepStrictEqual } from 'node:util'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { shown } from './slice-machine.ts'

/** One call of a function of the space. The result of a scan is the list of the records that were read. */
interface Use {
  readonly call: readonly unknown[]
  result?: unknown
  error?: unknown
}

type Handler = (call: readonly unknown[], run: () => unknown) => unknown

/** Returns a definition whose slice repeats each call, and a function that describes the first call whose repetition differed. */
export function callTwice(definition: AnyDefinition): {
  repeating: AnyDefinition
  difference: () => string | undefined
} {
  const { slice } = definition
  let difference: string | undefined
  const twice =
    <S extends object, Given extends unknown[], R>(name: string, run: (space: S, ...given: Given) => R) =>
    (space: S, ...given: Given): R => {
      const again = copyArgument(given)
      const uses: Use[] = []
      const result = run(intercepted(space, recorder(uses)), ...given)
      // An asynchronous call is not repeated: such a slice fails anyway, and a second promise would have no handler.
      if (result instanceof Promise) return result
      try {
        const second = run(intercepted(space, player(uses.reverse())), ...again)
        if (uses.length === 0 && isDeepStrictEqual(result, second)) return result
      } catch {
        // An error is a difference too, because the first call has not thrown.
      }
      difference ??= `${name} acts differently when it gets ${shown(again[0])} again in the same state: a slice may depend on nothing but its arguments`
      return result
    }
  const repeating: AnyDefinition =
    slice === undefined
      ? definition
      : {
          ...definition,
          slice: {
            ...slice,
            apply: twice('apply', slice.apply.bind(slice)),
            ...(slice.change && { change: twice('change', slice.change.bind(slice)) }),
            ...(slice.check && { check: twice('check', slice.check.bind(slice)) }),
            ...(slice.configure && { configure: twice('configure', slice.configure.bind(slice)) }),
          },
        }
  return { repeating, difference: () => difference }
}

/** Passes the calls of all functions of `target`, at any depth, to `handle`. */
function intercepted<T extends object>(target: T, handle: Handler): T {
  return new Proxy(
    { ...target },
    {
      get(_, name) {
        const field: unknown = Reflect.get(target, name)
        if (typeof field === 'object' && field !== null) return intercepted(field, handle)
        if (typeof field !== 'function') return field
        return (...given: unknown[]) =>
          handle([name, ...given.map(copyArgument)], () => field.apply(target, given))
      },
    },
  )
}

const recorder =
  (uses: Use[]): Handler =>
  (call, run) => {
    const use: Use = { call }
    uses.push(use)
    try {
      const result = run()
      if (call[0] === 'scan') return recorded(result as Iterable<unknown>, (use.result = []))
      use.result = copyArgument(result)
      return result
    } catch (error) {
      use.error = error
      throw error
    }
  }

function* recorded(records: Iterable<unknown>, copies: unknown[]): Generator<unknown> {
  for (const record of records) {
    copies.push(copyArgument(record))
    yield record
  }
}

/** Returns a handler that answers with the recorded results. `uses` is in reverse order. */
const player =
  (uses: Use[]): Handler =>
  (call) => {
    if (!isDeepStrictEqual(uses.at(-1)?.call, call))
      throw new Error('the first call did not use the space in this way')
    const use = uses.pop()!
    if ('error' in use) throw use.error
    return call[0] === 'scan' ? (use.result as unknown[]).values() : use.result
  }
