/**
 * The keys of a unique index by their terms: a table from the hash of a term to the slot of its key. `apply` decides
 * by it, so unlike the sorted list it is always up to date. It is also derived only from the keys.
 */
import { compareKeys, hashKey } from '../../codec/index.ts'
import type { Encoded } from '../../codec/index.ts'
import type { Derived, Keyspace } from '../keyspace/keyspace.ts'
import { dueAt, encodedAt, keyAt } from '../keyspace/keyspace.ts'
import type { IndexDefinition } from './field-index.ts'
import { addSlot, createTable, dropSlot, findUnder } from '../keyspace/table.ts'
import { haveSameTerms, uniqueTermsOf } from './index-keys.ts'

const SEED = 0x756e6971 // "uniq"

export class UniqueTerms implements Derived {
  readonly definition: IndexDefinition
  readonly #table = createTable()
  /** Keys after this one are not in the table yet; undefined once all are. */
  bound: string | undefined
  /** Number of keys whose term another key had already. Counted until the index is in force, when there are none. */
  duplicates = 0
  isInForce = false
  /** The last value that was found to be free, which is stored next. `terms`: undefined when the key has them already. */
  #checked: { readonly value: Encoded; readonly terms: readonly string[] | undefined } | undefined

  constructor(definition: IndexDefinition, bound: string | undefined) {
    this.definition = definition
    this.bound = bound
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
    if (checked === undefined ? haveSameTerms(value, next, this.definition) : checked.terms === undefined)
      return
    this.#drop(space, slot, value)
    this.#add(space, slot, checked?.terms ?? uniqueTermsOf(next, this.definition))
  }

  removing(space: Keyspace, slot: number): void {
    if (this.#isSeen(space, slot)) this.#drop(space, slot, encodedAt(space, slot))
  }

  /** Adds a key that is older than the index. */
  add(space: Keyspace, slot: number): void {
    this.#add(space, slot, uniqueTermsOf(encodedAt(space, slot), this.definition))
  }

  /** Undoes `add` for these slots; the index is then being built again. */
  takeBack(space: Keyspace, slots: readonly number[]): void {
    this.isInForce = false
    for (const slot of slots) this.#drop(space, slot, encodedAt(space, slot))
  }

  /** Whether no other key has a term of this value. `slot` is that of the key to which it is written; -1: a new key. */
  isFree(space: Keyspace, slot: number, value: Encoded): boolean {
    this.#checked = undefined
    if (slot >= 0 && haveSameTerms(encodedAt(space, slot), value, this.definition)) {
      this.#checked = { value, terms: undefined }
      return true
    }
    const terms = uniqueTermsOf(value, this.definition)
    if (terms.some((term) => this.#hasOther(space, slot, term))) return false
    this.#checked = { value, terms }
    return true
  }

  /** Slot of the first other key, in key order, that shares a term with this slot and is not due; -1: none. */
  other(space: Keyspace, slot: number, clusterTime: number): number {
    let first = -1
    for (const term of uniqueTermsOf(encodedAt(space, slot), this.definition)) {
      // All of them are examined, because the table has another order after a restart.
      this.#find(term, (one) => {
        if (one === slot || dueAt(space, one, clusterTime)) return false
        const isFirst = first < 0 || compareKeys(keyAt(space, one), keyAt(space, first)) < 0
        if (isFirst && this.#has(space, one, term)) first = one
        return false
      })
    }
    return first
  }

  /** The slot of a key that has this term, among those for which `may` holds; -1 when there is none. */
  owner(space: Keyspace, term: string, may: (slot: number) => boolean): number {
    // `may` comes first: for a key with many terms, `#has` would otherwise decode all of them once per term.
    return this.#find(term, (slot) => may(slot) && this.#has(space, slot, term))
  }

  #find(term: string, isIt: (slot: number) => boolean): number {
    return findUnder(this.#table, hashKey(SEED, term), isIt)
  }

  #has(space: Keyspace, slot: number, term: string): boolean {
    return uniqueTermsOf(encodedAt(space, slot), this.definition).includes(term)
  }

  #hasOther(space: Keyspace, slot: number, term: string): boolean {
    return this.owner(space, term, (one) => one !== slot) >= 0
  }

  #isSeen(space: Keyspace, slot: number): boolean {
    const key = keyAt(space, slot)
    if (!key.startsWith(this.definition.prefix)) return false
    return this.bound === undefined || compareKeys(key, this.bound) <= 0
  }

  #add(space: Keyspace, slot: number, terms: readonly string[]): void {
    for (const term of terms) {
      if (!this.isInForce && this.#hasOther(space, slot, term)) this.duplicates++
      addSlot(this.#table, slot, hashKey(SEED, term))
    }
  }

  #drop(space: Keyspace, slot: number, value: Encoded): void {
    for (const term of uniqueTermsOf(value, this.definition)) {
      dropSlot(this.#table, slot, hashKey(SEED, term))
      if (!this.isInForce && this.#hasOther(space, slot, term)) this.duplicates--
    }
  }
}
