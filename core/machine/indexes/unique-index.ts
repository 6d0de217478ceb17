/**
 * Answers the question that a unique index asks before a write: does another key already have these field values? The
 * encoded values of the indexed fields are called an index key (index-keys.ts).
 *
 * Every node must refuse the same writes, so the answer cannot come from the sorted list in field-index.ts, which each
 * node updates at its own pace. This file keeps a hash table instead, which is updated with every write. Like the list,
 * the table is derived from the keys of the space (a set of keys), and is not saved.
 *
 * The table maps the hash of an index key to a slot, the number under which the space stores a key's record. It does
 * not hold the index keys themselves. Two index keys can have the same hash, so a match is confirmed by reading the
 * value in the slot.
 *
 * A new index is first built: indexes.ts adds the existing keys in steps, while writes go on. The table can contain
 * duplicates during the build. After a successful build the index is "in force", and writes that would add a duplicate
 * are refused.
 */
import { compareKeys, hashKey, type Encoded } from '../../codec/index.ts'
import { type Derived, type Keyspace, dueAt, encodedAt, keyAt } from '../keyspace/keyspace.ts'
import type { IndexDefinition } from './field-index.ts'
import { addSlot, createTable, dropSlot, findUnder } from '../keyspace/table.ts'
import { haveSameUniqueKeys, uniqueIndexKeysOf } from './index-keys.ts'

const SEED = 0x756e6971 // "uniq"

/**
 * A cache of the index keys of each slot that one check has decoded so far. Without it, a long array that shares many
 * items with the checked value would be decoded once for each item. The cache is valid only until the space changes, so
 * each check begins with an empty one.
 */
export type DecodedSlots = Map<number, ReadonlySet<string>>

/**
 * The table of one unique index. The space calls `inserted` after it has added a key, `replacing` before it changes a
 * value, and `removing` before it removes a key.
 */
export class UniqueIndex implements Derived {
  readonly definition: IndexDefinition
  readonly #table = createTable()
  /** The last key that the build has added to the table. Undefined once the build has added all keys. */
  bound: string | undefined
  /**
   * How many entries of the table are duplicates. For example, three keys with one index key count as 2. The count is
   * maintained only during the build, because an index in force has no duplicates.
   */
  duplicates = 0
  isInForce = false
  /**
   * The value that `isFree` last accepted, with its index keys. That value is normally stored next, and `replacing`
   * then reuses the index keys instead of computing them again. `indexKeys` is undefined if the write leaves the
   * indexed fields unchanged.
   */
  #checked: { readonly value: Encoded; readonly indexKeys: readonly string[] | undefined } | undefined

  constructor(definition: IndexDefinition, bound: string | undefined) {
    this.definition = definition
    this.bound = bound
  }

  /** The number of entries in the table. */
  get count(): number {
    return this.#table.count
  }

  inserted(space: Keyspace, slot: number): void {
    this.#checked = undefined
    if (this.#isSeen(space, slot)) this.add(space, slot)
  }

  replacing(space: Keyspace, slot: number, next: Encoded): void {
    if (!this.#isSeen(space, slot)) return
    const checked = this.#checked?.value === next ? this.#checked : undefined
    this.#checked = undefined
    // Leave the table alone if the indexed fields do not change. Reuse the answer of `isFree`, if there is one.
    const value = encodedAt(space, slot)
    if (
      checked === undefined
        ? haveSameUniqueKeys(value, next, this.definition)
        : checked.indexKeys === undefined
    )
      return
    this.#drop(space, slot, value)
    this.#add(space, slot, checked?.indexKeys ?? uniqueIndexKeysOf(next, this.definition))
  }

  removing(space: Keyspace, slot: number): void {
    if (this.#isSeen(space, slot)) this.#drop(space, slot, encodedAt(space, slot))
  }

  /** Adds the key in this slot to the table. The build calls this for the keys that already exist. */
  add(space: Keyspace, slot: number): void {
    this.#add(space, slot, uniqueIndexKeysOf(encodedAt(space, slot), this.definition))
  }

  /** Undoes `add` for these slots, when a step of the build is rolled back. The index is then not in force. */
  takeBack(space: Keyspace, slots: readonly number[]): void {
    this.isInForce = false
    for (const slot of slots) this.#drop(space, slot, encodedAt(space, slot))
  }

  /**
   * Whether `value` can be written without sharing an index key with another key. `slot` is the slot of the key that is
   * written, or -1 for a new key.
   */
  isFree(space: Keyspace, slot: number, value: Encoded): boolean {
    this.#checked = undefined
    if (slot >= 0 && haveSameUniqueKeys(encodedAt(space, slot), value, this.definition)) {
      this.#checked = { value, indexKeys: undefined }
      return true
    }
    const indexKeys = uniqueIndexKeysOf(value, this.definition)
    if (indexKeys.some(this.#isShared(space, slot))) return false
    this.#checked = { value, indexKeys }
    return true
  }

  /**
   * Finds another key that shares an index key with the key in `slot`, and whose TTL has not ended at `clusterTime`.
   * Returns the slot of the lowest such key, or -1 if there is none.
   */
  other(space: Keyspace, slot: number, clusterTime: number): number {
    let first = -1
    const decoded: DecodedSlots = new Map()
    for (const indexKey of uniqueIndexKeysOf(encodedAt(space, slot), this.definition)) {
      // Return false each time, so that all candidates are visited. Stopping at the first match could give different
      // answers on different nodes, because the order in the table changes with a restart.
      this.#find(indexKey, (candidate) => {
        if (candidate === slot || dueAt(space, candidate, clusterTime)) return false
        const isFirst = first < 0 || compareKeys(keyAt(space, candidate), keyAt(space, first)) < 0
        if (isFirst && this.#has(space, candidate, indexKey, decoded)) first = candidate
        return false
      })
    }
    return first
  }

  /**
   * Returns the slot of a stored key whose value has `indexKey`, or -1. Skips the slots for which `may` returns false.
   */
  owner(space: Keyspace, indexKey: string, decoded: DecodedSlots, may: (slot: number) => boolean): number {
    // `may` comes first: it is cheap, whereas `#has` may have to decode a long array.
    return this.#find(indexKey, (slot) => may(slot) && this.#has(space, slot, indexKey, decoded))
  }

  #find(indexKey: string, isIt: (slot: number) => boolean): number {
    return findUnder(this.#table, hashKey(SEED, indexKey), isIt)
  }

  /** Whether the value in this slot really has the index key, and not just one with the same hash. */
  #has(space: Keyspace, slot: number, indexKey: string, decoded: DecodedSlots): boolean {
    if (!decoded.has(slot))
      decoded.set(slot, new Set(uniqueIndexKeysOf(encodedAt(space, slot), this.definition)))
    return decoded.get(slot)!.has(indexKey)
  }

  /** Returns a function that tells whether an index key is in use by any slot other than `slot`. */
  #isShared(space: Keyspace, slot: number): (indexKey: string) => boolean {
    const decoded: DecodedSlots = new Map()
    return (indexKey) => this.owner(space, indexKey, decoded, (candidate) => candidate !== slot) >= 0
  }

  /** Whether the table covers the key in this slot: the key has the index's prefix, and the build has reached it. */
  #isSeen(space: Keyspace, slot: number): boolean {
    const key = keyAt(space, slot)
    if (!key.startsWith(this.definition.prefix)) return false
    return this.bound === undefined || compareKeys(key, this.bound) <= 0
  }

  #add(space: Keyspace, slot: number, indexKeys: readonly string[]): void {
    if (!this.isInForce) this.duplicates += indexKeys.filter(this.#isShared(space, slot)).length
    for (const indexKey of indexKeys) addSlot(this.#table, slot, hashKey(SEED, indexKey))
  }

  #drop(space: Keyspace, slot: number, value: Encoded): void {
    const indexKeys = uniqueIndexKeysOf(value, this.definition)
    for (const indexKey of indexKeys) dropSlot(this.#table, slot, hashKey(SEED, indexKey))
    if (!this.isInForce) this.duplicates -= indexKeys.filter(this.#isShared(space, slot)).length
  }
}
