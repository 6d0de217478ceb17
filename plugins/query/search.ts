/**
 * Runs `db.query`, `db.count` and `db.explain`, which find the entries that meet conditions on keys and values. The
 * conditions together are called the "selection".
 *
 * A search has two steps. First, an "access path" yields candidates, which are the keys that might match. It either
 * reads a range of keys or looks them up in an index. Then `Search` tests each candidate against the selection. The
 * candidates come from a scan, which reads one snapshot of the store in ascending key order. The scan works in short
 * steps, and each step yields a page of results.
 *
 * A query in ascending key order can pass its matches on as they are found. For any other order, it collects and sorts
 * them first. With a limit, the access path may then yield only the candidates at one end of the order. For example, a
 * query for the 10 oldest users may begin with the last 64 keys of an index on age. If fewer than 10 of them match, the
 * search "widens": it starts again with more candidates.
 */
import {
  compareKeys,
  type Entry,
  type Key,
  type OperationCall,
  type PluginIndexes,
  type Revision,
  type Scan,
  type ScannedRecord,
} from '../../engine/plugin.ts'
import { accessPathOf, type AccessPath } from './access-path.ts'
import { comparePositions, readOrder, type Sorting } from './order.ts'
import { OrderedEntries } from './ordered.ts'
import { boundsOf, readSelection, type KeyBounds, type SelectionInput } from './selection.ts'
import { fieldAt } from './values.ts'
import type { Observations } from './where.ts'

/**
 * What a search needs from the call that runs it. `pause` lets the event loop run other work. `memory` counts results
 * against the node's memory budget for reads.
 */
export interface Call extends Pick<OperationCall, 'scan' | 'pause' | 'mayRead' | 'memory'> {
  readonly indexes: PluginIndexes
}

export interface QueryInput extends SelectionInput {
  readonly order?: unknown
  readonly limit?: number | undefined
  readonly offset?: number | undefined
  readonly after?: Key | undefined
  /** If false, the entries are returned without their values. */
  readonly values?: boolean | undefined
}

/** The result of `db.explain`, which describes how a query was executed. */
export interface Explanation {
  /**
   * The name of the index that the query used. It is null if the query used none, and went through the keys in key
   * order.
   */
  readonly index: string | null
  /** The query read only keys that start with this prefix. `''` means that no prefix narrowed the search. */
  readonly prefix: string
  /** The number of keys that the query examined. Keys that the caller may not read are not counted. */
  readonly keys: number
  /** Number of keys that match the selection. */
  readonly matches: number
  /**
   * The number of keys whose field had a different type than the value in your condition, such as the string `'18'`
   * compared with the number 18. Values of different types are never equal, less or greater, so this can explain
   * missing matches. Fields that are null are not counted.
   */
  readonly otherTypes: number
  /** Revision of the snapshot that was read. */
  readonly revision: Revision
}

/** Tests the candidates of an access path, and keeps the counts that `Explanation` describes. */
class Search {
  #path: AccessPath
  readonly #matches: (record: ScannedRecord, observed: Observations) => boolean
  keys = 0
  matches = 0
  otherTypes = 0

  constructor(path: AccessPath, matches: (record: ScannedRecord, observed: Observations) => boolean) {
    this.#path = path
    this.#matches = matches
  }

  get index(): string | null {
    return this.#path.index
  }

  /**
   * Switches to an access path with more candidates, for the next `scan`. Returns false if there is no such path. The
   * next scan finds the same matches again, so their count restarts. `keys` goes on counting all the work done.
   */
  widen(): boolean {
    const wider = this.#path.wider?.()
    if (wider === undefined) return false
    this.#path = wider
    this.matches = 0
    this.otherTypes = 0
    return true
  }

  /**
   * Starts a scan that yields what `keep` returns for each match, and ends after `limit` such results.
   *
   * @param keep may return undefined to yield nothing. That match does not count towards `limit`, but is still counted
   *   in `matches`.
   */
  scan<T>(limit: number | undefined, keep: (record: ScannedRecord) => T | undefined): Scan<T> {
    const observed: Observations = { otherType: false }
    return this.#path.scan(limit, (record) => {
      this.keys++
      observed.otherType = false
      const isMatch = this.#matches(record, observed)
      if (observed.otherType) this.otherTypes++
      if (!isMatch) return undefined
      this.matches++
      return keep(record)
    })
  }
}

/**
 * Validates a selection, chooses its access path, and returns a search that has not read anything yet.
 *
 * `isForWrite` says that the matches will be changed, so the scan must see the cluster's latest writes. `isExplained`
 * says that the caller will learn how many keys were read. The access path is then chosen so that this number does not
 * reveal the existence of keys which the caller may not read.
 *
 * @throws `INVALID_ARGUMENT`
 */
export async function searchFor(
  call: Call,
  input: SelectionInput,
  {
    after,
    limit,
    isForWrite = false,
    isExplained,
    sorting,
  }: Pick<QueryInput, 'after' | 'limit'> & {
    readonly isForWrite?: boolean
    readonly isExplained?: boolean
    readonly sorting?: Sorting | undefined
  } = {},
): Promise<Search> {
  const selected = await readSelection(input)
  const bounds = boundsBefore(selected, sorting)
  // In ascending key order, the scan itself can begin after the key `after`. For other orders, `readOrder` has put
  // `after` into `sorting.start`, and `follows` drops the candidates up to that position.
  const first = sorting === undefined ? after : undefined
  const plan = { bounds, where: input.where, after: first, isForWrite, isExplained, sorting, limit }
  const follows = followsStart(sorting)
  return new Search(
    accessPathOf(call, plan, call.indexes),
    (record, observed) => follows(record) && selected.matches(record, observed),
  )
}

/**
 * Narrows the range of keys for a query that continues in descending key order. If the previous page ended at the key
 * 'm', the keys above 'm' need not be read again. For other queries, the range stays as it is.
 */
function boundsBefore({ prefix, from, to }: KeyBounds, sorting: Sorting | undefined): KeyBounds {
  const last = sorting?.names === undefined ? sorting?.start?.key : undefined
  const isLess = last !== undefined && (to === undefined || compareKeys(last, to) < 0)
  return { prefix, from, to: isLess ? last : to }
}

/** Returns a test of whether a record sorts after `sorting.start`, the position at which the previous page ended. */
function followsStart(sorting: Sorting | undefined): (record: ScannedRecord) => boolean {
  if (sorting?.start === undefined) return () => true
  const { names, start } = sorting
  // Reading `record.value` decodes the value. In an order by key, `names` is undefined, so that work is skipped.
  return (record) =>
    comparePositions(sorting, { by: names && fieldAt(record.value, names), key: record.key }, start) > 0
}

/** Returns a reader of the matches, in the query's order. An invalid or forbidden call rejects before any entry. */
export async function query(call: Call, input: QueryInput): Promise<EntryReader> {
  const { limit, offset = 0, values = true } = input
  const sorting = readOrder(input.order, input.after)
  const read = withSkipped(input)
  const search = await searchFor(withMemoryBudget(call), input, {
    after: read.after,
    limit: read.limit,
    sorting,
  })
  if (sorting !== undefined) return sorted(call, search, sorting, read)
  const scan = search.scan(limit, (record) => (search.matches > offset ? record.entry(values) : undefined))
  await scan.opened()
  return new EntryReader(scan, scan)
}

/**
 * Returns `call` with scans that count against the node's memory budget for reads. It is for searches that keep the
 * entries which they find.
 */
const withMemoryBudget = (call: Call): Call => ({
  ...call,
  scan: (range, pick) => call.scan(Object.assign({}, range, { memory: call.memory }), pick),
})

/**
 * Adds `offset` to the limit, because the matches that are skipped have to be found too. With an offset of 20 and a
 * limit of 10, the search must find 30 matches. A limit of 0 stays 0.
 */
function withSkipped(input: QueryInput): QueryInput {
  const { limit, offset = 0 } = input
  return limit === undefined || limit === 0 ? input : { ...input, limit: limit + offset }
}

/** Collects and sorts the matches, and returns a reader that has them all as a single page. */
async function sorted(call: Call, search: Search, sorting: Sorting, input: QueryInput): Promise<EntryReader> {
  const { best, scan } = await collectSorted(call, search, sorting, input)
  const entries = (await best.take(call.pause)).slice(input.offset)
  return new EntryReader(
    scan,
    (async function* () {
      yield entries
    })(),
  )
}

/** Collects the first `limit` matches of the sort order in `best`, or all matches if there is no limit. */
async function collectSorted(
  { memory }: Call,
  search: Search,
  sorting: Sorting,
  { limit, values = true }: QueryInput,
): Promise<{ readonly best: OrderedEntries; readonly scan: Scan<unknown> }> {
  for (;;) {
    const best = new OrderedEntries(sorting, memory, limit)
    const scan = search.scan(undefined, (record) => {
      best.add(record, values)
      return undefined
    })
    await drain(scan)
    // `scan.found` is 'more' if the access path has left out candidates. They would sort after all that were read, so
    // the search widens only if it has fewer than `limit` matches.
    if (scan.found !== 'more' || search.matches >= limit! || !search.widen()) return { best, scan }
    best.clear()
  }
}

export async function count(call: Call, input: SelectionInput): Promise<number> {
  const search = await searchFor(call, input)
  await drain(search.scan(undefined, () => undefined))
  return search.matches
}

/** Runs the query without returning its entries, and reports how it was executed. */
export async function explain(call: Call, rawInput: QueryInput): Promise<Explanation> {
  const input = withSkipped(rawInput)
  const sorting = readOrder(input.order, input.after)
  const search = await searchFor(sorting ? withMemoryBudget(call) : call, input, {
    ...input,
    sorting,
    isExplained: true,
  })
  let scan: Scan<unknown>
  if (sorting === undefined) await drain((scan = search.scan(input.limit, () => true)))
  else ({ scan } = await collectSorted(call, search, sorting, { ...input, values: false }))
  const { keys, matches, otherTypes } = search
  // A scan may read the whole range although an index was chosen, for example if the index was replaced meanwhile.
  // `found` is then undefined.
  const index = scan.found === undefined ? null : search.index
  return { index, prefix: boundsOf(input).prefix, keys, matches, otherTypes, revision: scan.revision! }
}

/** Runs a scan to its end and ignores its pages. The scan's callback has already counted or collected the matches. */
async function drain(scan: Scan<unknown>): Promise<void> {
  for await (const _ of scan);
}

/**
 * How many entries `EntryReader` hands out per call of `next`. After that, `take` returns undefined, which forces the
 * consumer to await `next` again. The consumer, Concord's stream of results, can pause there, so that a long page does
 * not block the event loop.
 */
const MAX_AT_ONCE = 32

/**
 * Turns pages of entries into an async iterator of single entries. It also has the synchronous method `take`, with
 * which a consumer can read on within a page without awaiting a promise for each entry.
 */
class EntryReader implements AsyncIterableIterator<Entry, undefined> {
  readonly #scan: Pick<Scan<unknown>, 'sees' | 'revision'>
  readonly #pages: AsyncIterator<readonly Entry[]>
  #page: readonly Entry[] = []
  #at = 0
  #taken = 0

  /** @param scan the scan that has produced the pages. */
  constructor(scan: Pick<Scan<unknown>, 'sees' | 'revision'>, pages: AsyncIterable<readonly Entry[]>) {
    this.#scan = scan
    this.#pages = pages[Symbol.asyncIterator]()
  }

  /**
   * The revision of the snapshot that is read, which Concord passes on to the caller of the query. It is known once the
   * reader has returned its first entry or has ended.
   */
  get viewRevision(): Revision | undefined {
    return this.#scan.revision
  }

  /** The next entry, if it is available without waiting. Throws the errors with which `next` rejects. */
  take(): Entry | undefined {
    if (this.#taken >= MAX_AT_ONCE) return undefined
    while (this.#at < this.#page.length) {
      const entry = this.#page[this.#at++]!
      // Check the permission again for each entry, because a slow caller may have lost it since the page was read.
      if (!this.#scan.sees(entry.key)) continue
      this.#taken++
      return entry
    }
    return undefined
  }

  async next(): Promise<IteratorResult<Entry, undefined>> {
    this.#taken = 0
    for (;;) {
      const entry = this.take()
      if (entry !== undefined) return { done: false, value: entry }
      const { done, value } = await this.#pages.next()
      if (done === true) return { done, value: undefined }
      this.#page = value
      this.#at = 0
    }
  }

  async return(): Promise<IteratorResult<Entry, undefined>> {
    this.#page = []
    await this.#pages.return?.()
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }
}
