/** Finds an order of concurrent calls in which the model gives their results, and makes the changes that the store has made. */
import type { WatchBatch } from '../../../plugins/event-stream/index.ts'
import type { Call } from './draw.ts'
import { differences, matches } from './expected.ts'
import { type Model, batchesOf } from './model.ts'

export interface Finished {
  readonly name: string
  readonly expect: Call['expect']
  /** Its result, or `Rejected`. */
  readonly found: unknown
  /** `unknown`: the call was interrupted, and may have had an effect. */
  readonly isUnknown: boolean
}

/**
 * Returns the model after the calls and the fence, which is known to be last. `before` stays as it is.
 *
 * @param batches what a watch of all keys has delivered since the step before.
 * @throws the difference in the order that has explained the most calls.
 */
export function explain(
  before: Model,
  calls: readonly Finished[],
  fence: Finished,
  batches: readonly WatchBatch[],
): Model {
  let best = { explained: -1, text: (): string => '' }
  const isExpected = (order: readonly string[], what: string, found: unknown, expected: unknown): boolean => {
    if (matches(expected, found)) return true
    const after = order.length === 0 ? '' : `, after ${order.join(', ')}`
    const text = (): string => [what + after, ...differences(expected, found)].join('\n')
    if (order.length > best.explained) best = { explained: order.length, text }
    return false
  }

  const search = (model: Model, left: readonly Finished[], order: readonly string[]): Model | undefined => {
    if (left.length === 0) {
      const last = model.clone()
      const result = fence.expect(last)
      const changes = batchesOf(last.changes.slice(before.changes.length), true)
      const isSame =
        isExpected(order, 'the changes', batches, changes) &&
        isExpected(order, fence.name, fence.found, result)
      return isSame ? last : undefined
    }
    for (const call of left) {
      const others = left.filter((one) => one !== call)
      const next = model.clone()
      const expected = call.expect(next)
      const fits = call.isUnknown || isExpected(order, call.name, call.found, expected)
      const found =
        (fits ? search(next, others, [...order, call.name]) : undefined) ??
        (call.isUnknown ? search(model, others, [...order, `${call.name} without effect`]) : undefined)
      if (found !== undefined) return found
    }
    return undefined
  }

  const start = Object.assign(before.clone(), { upcoming: batches.map(({ revision }) => revision) })
  const model = search(start, calls, [])
  if (model === undefined) throw new Error(best.text())
  return model
}
