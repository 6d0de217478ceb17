/** Reads one page of the entries of a query, and whether there are more. */
import type { Entry, Revision } from '../../engine/plugin.ts'
import { positionOf, readOrder } from './order.ts'
import { sizeOfEntry } from './ordered.ts'
import { query, type Call, type QueryInput } from './search.ts'

/** One page of the entries that match a query, as `db.queryPage` returns it. */
export interface Page<T = unknown> {
  /** The entries on this page, in the order that the query asked for. */
  readonly entries: readonly Entry<T>[]
  /** Whether more matches follow. */
  readonly more: boolean
  /**
   * The position at which the next page starts, present only if more matches follow. To get that page, pass this value
   * as `after`, and keep the same `order`.
   */
  readonly next?: string
  /**
   * The revision of the store at which the page was read. To receive every later change, pass it to `db.watch` as
   * `after`.
   */
  readonly revision: Revision
}

/** Default for the maximum number of entries on a page. */
const DEFAULT_LIMIT = 100
/** Approximate maximum size of a page, in bytes: small enough to be written as JSON in a few milliseconds. */
const PAGE_BYTES = 512 * 1024

export async function queryPage(
  call: Call,
  { limit = DEFAULT_LIMIT, values = true, ...input }: QueryInput,
): Promise<Page> {
  const sorting = readOrder(input.order, input.after)
  // The position after an entry contains the field by which it is sorted.
  const reads = { values: values || sorting?.names !== undefined, limit: limit + 1 }
  const entries: Entry[] = []
  let last: Entry | undefined
  let bytes = 0
  const matches = await query(call, { ...input, ...reads })
  const opened = (entry: Entry): Entry => ({ ...entry, value: call.memory.open(entry.value) })
  for await (const entry of matches) {
    if (entries.length === limit || bytes >= PAGE_BYTES) {
      const next = last !== undefined && { next: positionOf(opened(last), sorting) }
      return { entries, more: true, ...next, revision: matches.viewRevision! }
    }
    last = entry
    entries.push(values ? entry : { ...entry, value: undefined })
    const entryBytes = sizeOfEntry(opened(entries.at(-1)!))
    bytes += entryBytes
    call.memory.hold(entryBytes)
  }
  return { entries, more: false, revision: matches.viewRevision! }
}
