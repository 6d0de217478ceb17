/** Expected results with open parts, such as the time that a key has left. */
import { inspect, isDeepStrictEqual } from 'node:util'

/** Stands for every value that passes a check. */
class Open {
  readonly description: string
  readonly accepts: (found: unknown) => boolean

  constructor(description: string, accepts: (found: unknown) => boolean) {
    this.description = description
    this.accepts = accepts
  }

  [inspect.custom](): string {
    return `<${this.description}>`
  }
}

export const between = (least: number, most: number): unknown =>
  new Open(`${least} to ${most}`, (found) => typeof found === 'number' && found >= least && found <= most)

export const ANY_TIME: unknown = between(0, Infinity)

const isPlain = (found: unknown): found is Record<string, unknown> =>
  typeof found === 'object' && found !== null && Object.getPrototypeOf(found) === Object.prototype

/** A copy of `expected` in which each open part that accepts its counterpart is replaced by that. */
function filledIn(expected: unknown, found: unknown): unknown {
  if (expected instanceof Open) return expected.accepts(found) ? found : expected
  if (Array.isArray(expected) && Array.isArray(found))
    return expected.map((item, at) => filledIn(item, found[at]))
  if (!isPlain(expected) || !isPlain(found)) return expected
  return Object.fromEntries(Object.entries(expected).map(([name, one]) => [name, filledIn(one, found[name])]))
}

export const matches = (expected: unknown, found: unknown): boolean =>
  isDeepStrictEqual(filledIn(expected, found), found)

export const show = (found: unknown): string =>
  inspect(found, { depth: 8, maxStringLength: 300, breakLength: 140, compact: 6 })

/** The innermost parts that differ, each with its path. */
export function differences(expected: unknown, found: unknown, path = ''): string[] {
  if (matches(expected, found)) return []
  const namesOf = (one: unknown): string[] => (isPlain(one) || Array.isArray(one) ? Object.keys(one) : [])
  const names = namesOf(expected)
  const inner = isDeepStrictEqual(names.toSorted(), namesOf(found).sort())
    ? names.flatMap((name) =>
        differences(Reflect.get(expected!, name), Reflect.get(found!, name), `${path}.${name}`),
      )
    : []
  return inner.length > 0 ? inner : [`result${path}: found ${show(found)}, expected ${show(expected)}`]
}

export function assertMatches(found: unknown, expected: unknown, what: string): void {
  if (!matches(expected, found)) throw new Error([what, ...differences(expected, found)].join('\n'))
}

/** A rejection, as far as it must be equal on all kinds of store. */
export interface Rejected {
  readonly rejected: { readonly code: unknown; readonly outcome: unknown; readonly retryable: unknown }
}

export const rejected = (code: string): Rejected => ({
  rejected: { code, outcome: 'not-applied', retryable: false },
})

/** An error without a code, such as that of a transaction's function, has its message in that place. */
export function rejectedWith(error: unknown): Rejected {
  const { message, code = message, outcome, retryable } = error as Record<string, unknown>
  return { rejected: { code, outcome, retryable } }
}

export const isRejected = (result: unknown): result is Rejected => isPlain(result) && 'rejected' in result
