/**
 * An index of a space by fields of its values: a sorted list of `indexKey + key`. It is derived from the keys, so
 * neither the log nor a snapshot contains it, and each node updates its own independently: a write only notes that
 * the key has changed. The list is updated in steps, before it is read or when many keys have changed.
 */
import { type Encoded, compareKeys } from '../../codec/index.ts'
import { type Derived, type Keyspace, encodedAt, find, keyAt, keysInOrder } from '../keyspace/keyspace.ts'
import {
  countBetween,
  type TextRange,
  beginningWith,
  createOrder,
  intersection,
  joined,
  keyAdded,
  keyRemoved,
  keysBefore,
  keysFrom,
  merge,
} from '../keyspace/order.ts'
import { type IndexedFields, haveSameIndexKeys, keyStart, indexKeysOf, mayBeTruncated } from './index-keys.ts'

/** When more keys than this have changed, writes update the list themselves. */
const MAX_CHANGED = 16_384
/** Number of keys in each step: 2 to 3 ms of work, if their index keys are spread over a million others. */
const STEP_KEYS = 512

export interface IndexDefinition extends IndexedFields {
  /** Only keys that start with this. */
  readonly prefix: string
  /** No two keys may have the same index keys. Null and containers do not count. */
  readonly unique: boolean
}

/** A look-up in an index. */
export interface IndexLookup {
  /** Ranges in the order of the index keys, none inside another. */
  readonly ranges: readonly TextRange[]
  readonly some?: Part | undefined
}

/** The first or last `max` entries of a look-up, plus those that share an index key with the last one taken. */
interface Part {
  readonly max: number
  readonly isFromEnd: boolean
  /** Of the entries that share that index key, only the first ones, from either end. */
  readonly tiesByKey?: boolean | undefined
}

/** Entries of an index. */
export interface EntryRange extends TextRange {
  /** All have one index key, and keys within the requested bounds. */
  readonly isInKeyOrder?: boolean | undefined
}

/** The result of a look-up. */
export interface FoundEntries {
  /** `indexKey + key`, ascending. A key may be in several entries. */
  readonly entries: readonly string[]
  /** There are more entries than requested. */
  readonly hasMore: boolean
}

/** Maximum number of entries of one look-up: to collect them takes a few milliseconds. */
const MAX_MATCHES = 262_144

export class FieldIndex implements Derived {
  readonly definition: IndexDefinition
  readonly #order = createOrder()
  /** Keys that have changed since the list was updated, with the index keys that the list has for them. */
  readonly #changed = new Map<string, readonly string[]>()
  /** Of the keys that are older than the index, the last one that was processed; undefined once all have been. */
  #bound: string | undefined = ''
  /** Told of each key of the space that gets a value. It must not change the machine. */
  onWrite: ((key: string) => void) | undefined

  constructor(definition: IndexDefinition) {
    this.definition = definition
  }

  inserted(space: Keyspace, slot: number): void {
    const key = keyAt(space, slot)
    this.onWrite?.(key)
    if (this.#shouldTrack(key)) this.#track(space, key, NONE)
  }

  replacing(space: Keyspace, slot: number, next: Encoded): void {
    const key = keyAt(space, slot)
    this.onWrite?.(key)
    if (!this.#shouldTrack(key)) return
    const value = encodedAt(space, slot)
    if (!haveSameIndexKeys(value, next, this.definition))
      this.#track(space, key, indexKeysOf(value, this.definition))
  }

  removing(space: Keyspace, slot: number): void {
    const key = keyAt(space, slot)
    if (this.#shouldTrack(key)) this.#track(space, key, indexKeysOf(encodedAt(space, slot), this.definition))
  }

  #shouldTrack(key: string): boolean {
    return key.startsWith(this.definition.prefix) && !this.#changed.has(key) && !this.#isAhead(key)
  }

  #track(space: Keyspace, key: string, indexKeys: readonly string[]): void {
    this.#changed.set(key, indexKeys)
    if (this.#changed.size > MAX_CHANGED) this.#updateChanged(space, STEP_KEYS)
  }

  /** Not processed yet: the key will be read as it is then. */
  #isAhead(key: string): boolean {
    return this.#bound !== undefined && compareKeys(key, this.#bound) > 0
  }

  /** Whether all keys that are older than the index have been processed. Later changes may still be pending. */
  get isBuilt(): boolean {
    return this.#bound === undefined
  }

  /** What the list takes of V8's heap. */
  get heapBytes(): number {
    return this.#order.heapBytes
  }

  /** Updates the list for a few milliseconds. Returns whether it is now up to date. */
  catchUp(space: Keyspace): boolean {
    if (this.#bound !== undefined) this.#scanExisting(space, this.#bound)
    this.#updateChanged(space, STEP_KEYS)
    return this.#bound === undefined && this.#changed.size === 0
  }

  #scanExisting(space: Keyspace, bound: string): void {
    const { prefix } = this.definition
    const isFirst = compareKeys(bound, prefix) < 0 || bound === ''
    const keys = keysInOrder(space, isFirst ? prefix : bound, isFirst, STEP_KEYS)
    for (const key of keys) {
      if (!key.startsWith(prefix)) break
      this.#bound = key
      if (!this.#changed.has(key)) this.#changed.set(key, NONE)
    }
    if (keys.length < STEP_KEYS || !keys.at(-1)!.startsWith(prefix)) this.#bound = undefined
  }

  /** Updates the entries of up to `max` changed keys. */
  #updateChanged(space: Keyspace, max: number): void {
    if (this.#changed.size === 0) return
    const order = this.#order
    const added = new Set<string>()
    let left = max
    for (const [key, before] of this.#changed) {
      if (left-- === 0) break
      this.#changed.delete(key)
      const slot = find(space, key)
      const after = slot < 0 ? NONE : indexKeysOf(encodedAt(space, slot), this.definition)
      for (const indexKey of before) if (!after.includes(indexKey)) keyRemoved(order, indexKey + key)
      for (const indexKey of after) {
        if (before.includes(indexKey)) continue
        added.add(indexKey + key)
        keyAdded(order, indexKey + key)
      }
    }
    merge(order, (entry) => added.has(entry))
  }

  /** Approximate number of entries in these ranges, because changes since the last update are not counted. */
  count(ranges: readonly TextRange[]): number {
    return ranges.reduce((count, { from, to }) => count + countBetween(this.#order, from, to), 0)
  }

  /** Undefined when there are too many entries. The index must be up to date. */
  find({ ranges, some }: IndexLookup): FoundEntries | undefined {
    const count = this.count(ranges)
    const { max, isFromEnd, tiesByKey } = some ?? { max: count, isFromEnd: false }
    const parts: string[][] = []
    let left = max
    for (const range of isFromEnd ? ranges.toReversed() : ranges) {
      if (left <= 0) break
      const part = this.#some(range, { max: left, isFromEnd, tiesByKey })
      if (part === undefined) return undefined
      parts.push(part)
      left -= part.length
    }
    const entries = joined(isFromEnd ? parts.reverse() : parts)
    return { entries, hasMore: entries.length < count }
  }

  /** Like `find`, but may omit entries that are not among those of the last `max` keys. */
  findLast(ranges: readonly EntryRange[], max: number): FoundEntries | undefined {
    const parts: string[][] = []
    let total = 0
    for (const { from, to, isInKeyOrder } of ranges) {
      const count = Math.min(countBetween(this.#order, from, to), isInKeyOrder === true ? max : Infinity)
      if ((total += count) > MAX_MATCHES) return undefined
      parts.push(keysBefore(this.#order, to, count))
    }
    return { entries: joined(parts), hasMore: total < this.count(ranges) }
  }

  /** The key of an entry. */
  keyOf(entry: string): string {
    return entry.slice(keyStart(entry, this.definition.paths.length))
  }

  /** The index key of an entry. */
  indexKeyOf(entry: string): string {
    return entry.slice(0, keyStart(entry, this.definition.paths.length))
  }

  #some(range: TextRange, { max, isFromEnd, tiesByKey }: Part): string[] | undefined {
    const order = this.#order
    const { from, to } = range
    if (countBetween(order, from, to) <= max) return this.#all(range)
    if (max > MAX_MATCHES) return undefined
    const entries = isFromEnd ? keysBefore(order, to, max) : keysFrom(order, from, true, max)
    const indexKey = this.indexKeyOf(isFromEnd ? entries[0]! : entries.at(-1)!)
    const ties = intersection(range, beginningWith(indexKey))
    // Values with one truncated index key may differ, so their order is not that of their keys.
    if (tiesByKey !== true || mayBeTruncated(indexKey))
      return this.#all(isFromEnd ? { from: ties.from, to } : { from, to: ties.to })
    if (!isFromEnd) return entries
    const taken = max - countBetween(order, ties.to, to)
    return joined([keysFrom(order, ties.from, true, taken), entries.slice(taken)])
  }

  #all({ from, to }: TextRange): string[] | undefined {
    const count = countBetween(this.#order, from, to)
    return count > MAX_MATCHES ? undefined : keysFrom(this.#order, from, true, count)
  }
}

const NONE: readonly string[] = []
