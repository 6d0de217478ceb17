/**
 * Checks that a plugin's slice keeps no state in a variable of its module. This is part of `pluginConformance`, the
 * test that authors run on their plugins.
 *
 * A slice is the code that every node runs to keep a plugin's replicated state. It must keep that state in `space`, its
 * first argument, through which it reads and writes the plugin's keys. Suppose that it instead remembers the ids of
 * commands in a module-level `Set`. Comparing later replays of the commands would not reveal the set, because the
 * original run has already filled it, and so all replays agree with each other.
 *
 * So this file repeats each call of the slice immediately, during the original run. The first call uses the real
 * `space`, and its uses of `space` are recorded. The second call gets a stand-in that plays back the recorded results
 * and changes nothing. A correct slice uses `space` in the same way both times, and returns the same result.
 */
import { isDeepStrictEqual } from 'node:util'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { shown } from './slice-machine.ts'

/** One recorded call of a function of `space`, with its result or its error. */
interface Use {
  /** The name of the function, followed by its arguments. */
  readonly call: readonly unknown[]
  /** A copy of the result. For `scan`, it is the list of the records that the slice took from the iterator. */
  result?: unknown
  error?: unknown
}

/** Answers a call of a function of `space`. It can use `run` to call the real function. */
type Handler = (call: readonly unknown[], run: () => unknown) => unknown

/**
 * Returns `repeating`, a version of the plugin whose slice runs each call twice. `difference` returns a description of
 * the first call whose repetition differed, or undefined if there has been none.
 */
export function callTwice(definition: AnyDefinition): {
  repeating: AnyDefinition
  difference: () => string | undefined
} {
  const { slice } = definition
  let difference: string | undefined
  const twice =
    <S extends object, Given extends unknown[], R>(name: string, run: (space: S, ...given: Given) => R) =>
    (space: S, ...given: Given): R => {
      // Copy the arguments now, because the first call may change them.
      const again = copyArgument(given)
      const uses: Use[] = []
      const result = run(intercepted(space, recorder(uses)), ...given)
      // Do not repeat an asynchronous call. A slice that returns a promise fails anyway, and nothing would handle a
      // rejection of the second promise.
      if (result instanceof Promise) return result
      try {
        const second = run(intercepted(space, player(uses.reverse())), ...again)
        // The player removes each use that it plays back. If any is left, the second call did less than the first.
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

/** Wraps `target` so that calls of its functions go to `handle`. That includes nested objects, such as `indexes`. */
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

/** Returns a handler that makes each call for real, and appends it to `uses`. */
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

/** Passes on the records of a scan, and adds a copy of each to `copies`. The slice may stop the scan early. */
function* recorded(records: Iterable<unknown>, copies: unknown[]): Generator<unknown> {
  for (const record of records) {
    copies.push(copyArgument(record))
    yield record
  }
}

/**
 * Returns a handler that answers with the recorded results, and throws if a call differs from the recorded one. `uses`
 * is in reverse order, so that the next use can be popped off its end.
 */
const player =
  (uses: Use[]): Handler =>
  (call) => {
    if (!isDeepStrictEqual(uses.at(-1)?.call, call))
      throw new Error('the first call did not use the space in this way')
    const use = uses.pop()!
    if ('error' in use) throw use.error
    return call[0] === 'scan' ? (use.result as unknown[]).values() : use.result
  }
