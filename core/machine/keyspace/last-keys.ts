/** Finds where the last keys of a range begin, for readers that want only the end of it. */
import { type Keyspace, existsIn, mergeOrder } from './keyspace.ts'
import { endOfPrefix, isBefore, keysBefore, type Order } from './order.ts'
import { sortBefore } from './piles.ts'

/** Keys that start with `prefix`, from `from` on, up to and including `to`. */
export interface KeyBounds {
  readonly prefix?: string | undefined
  readonly from?: string | undefined
  readonly to?: string | undefined
}

/** The first of the last `max` keys in these bounds; undefined if there are no more than these. */
export function startOfLast(space: Keyspace, bounds: KeyBounds, max: number): string | undefined {
  mergeOrder(space)
  const { order } = space
  const { prefix = '', from = '' } = bounds
  const end = endOf(order, bounds)
  sortBefore(order, end, max + 1, existsIn(space))
  const last = order.chunks.at(-1)?.at(-1)
  if (last === undefined) return undefined
  const keys = keysBefore(order, end ?? `${last}\0`, max + 1)
  const [before, first] = keys
  const hasMore = keys.length > max && !isBefore(order, before!, prefix) && !isBefore(order, before!, from)
  return hasMore ? first : undefined
}

/** The first text after the range; undefined if it has no end. */
function endOf(order: Order, { prefix = '', to }: KeyBounds): string | undefined {
  const ends = [...(to === undefined ? [] : [`${to}\0`]), ...(prefix === '' ? [] : [endOfPrefix(prefix)])]
  return ends.length === 2 && isBefore(order, ends[1]!, ends[0]!) ? ends[1] : ends[0]
}
