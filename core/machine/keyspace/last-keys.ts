/** Finds where the last keys of a range begin, for readers that want only the end of it. */
import { type Keyspace, mergeOrder } from './keyspace.ts'
import { endOfPrefix, isBefore, keysBefore, type Order } from './order.ts'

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
  if (end === undefined) return undefined
  const keys = keysBefore(order, end, max + 1)
  const [before, first] = keys
  const hasMore = keys.length > max && !isBefore(order, before!, prefix) && !isBefore(order, before!, from)
  return hasMore ? first : undefined
}

/** The first text after the range; undefined if there are no keys. */
function endOf(order: Order, { prefix = '', to }: KeyBounds): string | undefined {
  const ends = [...(to === undefined ? [] : [`${to}\0`]), ...(prefix === '' ? [] : [endOfPrefix(prefix)])]
  const last = order.chunks.at(-1)?.at(-1)
  if (last === undefined) return undefined
  return ends.reduce((least, end) => (isBefore(order, end, least) ? end : least), `${last}\0`)
}
