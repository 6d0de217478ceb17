/** Reads the entries of a selection: as a stream, as a count, or as an explanation. */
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

export interface Call extends Pick<OperationCall, 'scan' | 'pause' | 'mayRead' | 'memory'> {
  readonly indexes: PluginIndexes
}

export interface QueryInput extends SelectionInput {
  readonly order?: unknown
  readonly limit?: number | undefined
  readonly offset?: number | undefined
  readonly after?: Key | undefined
  /** False: entries without their values. */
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

/** One execution of a selection. */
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

  /** Restarts with more candidates; false if there are no more. */
  widen(): boolean {
    const wider = this.#path.wider?.()
    if (wider === undefined) return false
    this.#path = wider
    this.matches = 0
    this.otherTypes = 0
    return true
  }

  /**
   * @param keep returns what to keep of a match; undefined: nothing, and the match does not count towards the limit.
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

/** @throws `INVALID_ARGUMENT` */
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
  const first = sorting === undefined ? after : undefined
  const plan = { bounds, where: input.where, after: first, isForWrite, isExplained, sorting, limit }
  const follows = followsStart(sorting)
  return new Search(
    accessPathOf(call, plan, call.indexes),
    (record, observed) => follows(record) && selected.matches(record, observed),
  )
}

/** In the descending order of the keys, the keys up to the start are sufficient. */
function boundsBefore({ prefix, from, to }: KeyBounds, sorting: Sorting | undefined): KeyBounds {
  const last = sorting?.names === undefined ? sorting?.start?.key : undefined
  const isLess = last !== undefined && (to === undefined || compareKeys(last, to) < 0)
  return { prefix, from, to: isLess ? last : to }
}

function followsStart(sorting: Sorting | undefined): (record: ScannedRecord) => boolean {
  if (sorting?.start === undefined) return () => true
  const { names, start } = sorting
  // In an order by key, the value is not decoded.
  return (record) =>
    comparePositions(sorting, { by: names && fieldAt(record.value, names), key: record.key }, start) > 0
}

/** The entries in their order. An invalid or forbidden call rejects before the first entry. */
export async function query(call: Call, input: QueryInput): Promise<EntryReader> {
  const { limit, offset = 0, values = true } = input
  const sorting = readOrder(input.order, input.after)
  const read = withSkipped(input)
  const search = await searchFor(keeping(call), input, { ...read, sorting })
  if (sorting !== undefined) return sorted(call, search, sorting, read)
  const scan = search.scan(limit, (record) => (search.matches > offset ? record.entry(values) : undefined))
  await scan.opened()
  return new EntryReader(scan, scan)
}

/** For scans whose entries are kept, and so count towards the read budget of the node. */
const keeping = (call: Call): Call => ({
  ...call,
  scan: (range, pick) => call.scan({ ...range, memory: call.memory }, pick),
})

/** The input with a limit that includes the matches which `offset` skips: they have to be found, too. */
function withSkipped(input: QueryInput): QueryInput {
  const { limit, offset = 0 } = input
  return limit === undefined || limit === 0 ? input : { ...input, limit: limit + offset }
}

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

/** All matches in their order, or the first `limit`. */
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
    // Keys that are not in the part of the index read so far come after those that are.
    if (scan.found !== 'more' || search.matches >= limit! || !search.widen()) return { best, scan }
    best.clear()
  }
}

export async function count(call: Call, input: SelectionInput): Promise<number> {
  const search = await searchFor(call, input)
  await drain(search.scan(undefined, () => undefined))
  return search.matches
}

export async function explain(call: Call, given: QueryInput): Promise<Explanation> {
  const input = withSkipped(given)
  const sorting = readOrder(input.order, input.after)
  const search = await searchFor(sorting ? keeping(call) : call, input, {
    ...input,
    sorting,
    isExplained: true,
  })
  let scan: Scan<unknown>
  if (sorting === undefined) await drain((scan = search.scan(input.limit, () => true)))
  else ({ scan } = await collectSorted(call, search, sorting, { ...input, values: false }))
  const { keys, matches, otherTypes } = search
  const index = scan.found === undefined ? null : search.index
  return { index, prefix: boundsOf(input).prefix, keys, matches, otherTypes, revision: scan.revision! }
}

/** `pick` has already processed the matches when a page arrives. */
async function drain(scan: Scan<unknown>): Promise<void> {
  for await (const _ of scan);
}

/** After this many entries, the event loop can run other work, however long the page is. */
const MAX_AT_ONCE = 32

/**
 * Returns the entries of a query one after another from pages: within a page, the reader need not wait for a promise.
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

  /** Revision of the snapshot, from the first entry or the end on. The host passes it to the caller. */
  get viewRevision(): Revision | undefined {
    return this.#scan.revision
  }

  /** The next entry, if it is available without waiting. Throws the errors with which `next` rejects. */
  take(): Entry | undefined {
    if (this.#taken >= MAX_AT_ONCE) return undefined
    while (this.#at < this.#page.length) {
      const entry = this.#page[this.#at++]!
      // Checked for each entry: a reader may be slow, and lose its permissions in the meantime.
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
