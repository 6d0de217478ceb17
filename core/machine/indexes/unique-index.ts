/**
 * The keys of a unique index by their index keys: a table from the hash of an index key to the slot of its key.
 * `apply` decides by it, so unlike the sorted list it is always up to date. It is also derived only from the keys.
 */
import { compareKeys, hashKey, type Encoded } from '../../codec/index.ts'
import { type Derived, type Keyspace, dueAt, encodedAt, keyAt } from '../keyspace/keyspace.ts'
import type { IndexDefinition } from './field-index.ts'
import { addSlot, createTable, dropSlot, findUnder } from '../keyspace/table.ts'
import { haveSameIndexKeys, uniqueIndexKeysOf } from './index-keys.ts'

const SEED = 0x756e6971 // "uniq"

/**
 * The index keys of the slots that one check has decoded so far. Long arrays that share their items would otherwise be
 * decoded for each item. It is valid only until the space changes, so each check begins with an empty one.
 */
export type DecodedSlots = Map<number, ReadonlySet<string>>

export class UniqueIndex implements Derived {
  readonly definition: IndexDefinition
  readonly #table = createTable()
  /** Keys after this one are not in the table yet; undefined once all are. */
  bound: string | undefined
  /**
   * Number of keys whose index key another key had already. Counted until the index is in force, when there are none.
   */
  duplicates = 0
  isInForce = false
  /**
   * The last value that was found to be free, which is stored next. `indexKeys`: undefined when the key has them
   * already.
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
    const value = encodedAt(space, slot)
    if (
      checked === undefined
        ? haveSameIndexKeys(value, next, this.definition)
        : checked.indexKeys === undefined
    )
      return
    this.#drop(space, slot, value)
    this.#add(space, slot, checked?.indexKeys ?? uniqueIndexKeysOf(next, this.definition))
  }

  removing(space: Keyspace, slot: number): void {
    if (this.#isSeen(space, slot)) this.#drop(space, slot, encodedAt(space, slot))
  }

  /** Adds a key that is older than the index. */
  add(space: Keyspace, slot: number): void {
    this.#add(space, slot, uniqueIndexKeysOf(encodedAt(space, slot), this.definition))
  }

  /** Undoes `add` for these slots; the index is then being built again. */
  takeBack(space: Keyspace, slots: readonly number[]): void {
    this.isInForce = false
    for (const slot of slots) this.#drop(space, slot, encodedAt(space, slot))
  }

  /**
   * Whether no other key has an index key of this value. `slot` is that of the key to which it is written; -1: a new
   * key.
   */
  isFree(space: Keyspace, slot: number, value: Encoded): boolean {
    this.#checked = undefined
    if (slot >= 0 && haveSameIndexKeys(encodedAt(space, slot), value, this.definition)) {
      this.#checked = { value, indexKeys: undefined }
      return true
    }
    const indexKeys = uniqueIndexKeysOf(value, this.definition)
    if (indexKeys.some(this.#isShared(space, slot))) return false
    this.#checked = { value, indexKeys }
    return true
  }

  /** Slot of the first other key, in key order, that shares an index key with this slot and is not due; -1: none. */
  other(space: Keyspace, slot: number, clusterTime: number): number {
    let first = -1
    const decoded: DecodedSlots = new Map()
    for (const indexKey of uniqueIndexKeysOf(encodedAt(space, slot), this.definition)) {
      // All of them are examined, because the table has another order after a restart.
      this.#find(indexKey, (one) => {
        if (one === slot || dueAt(space, one, clusterTime)) return false
        const isFirst = first < 0 || compareKeys(keyAt(space, one), keyAt(space, first)) < 0
        if (isFirst && this.#has(space, one, indexKey, decoded)) first = one
        return false
      })
    }
    return first
  }

  /** The slot of a key that has this index key, among those for which `may` holds; -1 when there is none. */
  owner(space: Keyspace, indexKey: string, decoded: DecodedSlots, may: (slot: number) => boolean): number {
    // `may` comes first: it is cheap, whereas `#has` may have to decode a long array.
    return this.#find(indexKey, (slot) => may(slot) && this.#has(space, slot, indexKey, decoded))
  }

  #find(indexKey: string, isIt: (slot: number) => boolean): number {
    return findUnder(this.#table, hashKey(SEED, indexKey), isIt)
  }

  #has(space: Keyspace, slot: number, indexKey: string, decoded: DecodedSlots): boolean {
    if (!decoded.has(slot))
      decoded.set(slot, new Set(uniqueIndexKeysOf(encodedAt(space, slot), this.definition)))
    return decoded.get(slot)!.has(indexKey)
  }

  /** Returns a test of whether a key other than the one in `slot` has an index key. */
  #isShared(space: Keyspace, slot: number): (indexKey: string) => boolean {
    const decoded: DecodedSlots = new Map()
    return (indexKey) => this.owner(space, indexKey, decoded, (one) => one !== slot) >= 0
  }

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
