/** Changes the records during one command, and counts their bytes. */
import type { ApplyMeta, Revision, SliceSpace, Value } from '../../core/plugin.ts'
import {
  type Invalidation,
  type Item,
  STATE,
  type State,
  type Totals,
  isOfTag,
  recordBytes,
  sortable,
  tagPrefix,
  textBytes,
} from './records.ts'

/** A command evicts until it has deleted so many records: a few milliseconds of work. */
const STEP_RECORDS = 2048
/** The part of the budget for recent invalidations. A load that outlasts them is not stored. */
const INVALIDATIONS = { share: 1 / 16, maxBytes: 4 * 2 ** 20 } as const
/** More than the numbers of any record take. */
const NUMBERS_BYTES = 72
export const STATE_BYTES = recordBytes(STATE, NUMBERS_BYTES)

export interface NewItem {
  readonly name: string
  readonly id: string
  /** Null if the id is the key. */
  readonly key: string | null
  readonly value: Value
  /** Encoded. */
  readonly valueBytes: number
  readonly byteKinds: string
  /** 0: none. */
  readonly ttlMs: number
  readonly tags: readonly string[]
}

const invalidationBytes = (key: string): number =>
  recordBytes(key, 24) + recordBytes(`j/${sortable(0)}`, textBytes(key))

/** The keys of the records that refer to an item. */
function indexKeys(generation: number, serial: number, deadline: number, tags: readonly string[]): string[] {
  const end = sortable(serial)
  const keys = [`o/${end}`, ...tags.map((tag) => tagPrefix(generation, tag) + end)]
  if (deadline > 0) keys.push(`x/${sortable(deadline)}${end}`)
  return keys
}

export class Table {
  readonly epoch: number
  floor: Revision
  /** Of this command. */
  readonly revision: Revision
  /** Valid items that this command has removed for lack of room. */
  evicted = 0
  readonly #space: SliceSpace
  readonly #nowMs: number
  readonly #budget: number
  #serial: number
  #bytes: number
  #invalidationBytes: number
  #sweeps: number
  #tagFloor: Revision
  #deleted = 0

  constructor(space: SliceSpace, meta: ApplyMeta, budget: number) {
    this.#space = space
    this.#nowMs = meta.clusterTime
    this.#budget = budget
    this.revision = meta.revision + 1
    const state = space.get<State>(STATE) ?? [
      Math.floor(meta.wallTime),
      this.revision,
      0,
      STATE_BYTES,
      0,
      0,
      0,
    ]
    ;[
      this.epoch,
      this.floor,
      this.#serial,
      this.#bytes,
      this.#invalidationBytes,
      this.#sweeps,
      this.#tagFloor,
    ] = state
  }

  save(): void {
    const state: State = [
      this.epoch,
      this.floor,
      this.#serial,
      this.#bytes,
      this.#invalidationBytes,
      this.#sweeps,
      this.#tagFloor,
    ]
    this.#space.put(STATE, state)
  }

  /** The key must have no item. `again`: the eviction of one step has not freed enough. */
  add(
    { name, id, key, value, valueBytes, byteKinds, ttlMs, tags }: NewItem,
    loadedAt: Revision,
  ): 'done' | 'again' | 'too-large' {
    const space = this.#space
    const serial = ++this.#serial
    const deadline = ttlMs === 0 ? 0 : Math.ceil(this.#nowMs + ttlMs)
    // Eviction may end the generation, so sizes assume the highest one.
    const longest = `m/${serial}/${id}`
    const textsBytes = tags.reduce((sum, tag) => sum + textBytes(tag), textBytes(name) + textBytes(key ?? ''))
    let bytes =
      recordBytes(longest, valueBytes) + recordBytes(longest, NUMBERS_BYTES + textsBytes + byteKinds.length)
    for (const index of indexKeys(serial, serial, deadline, tags))
      bytes += recordBytes(index, textBytes(longest))
    const neededBytes = bytes + recordBytes(`c/${name}`, NUMBERS_BYTES)
    if (neededBytes > this.#budget / 2) return 'too-large'
    if (!this.makeRoom(neededBytes)) return 'again'

    const totals = space.get<Totals>(`c/${name}`)
    const [generation, items, totalBytes] = totals ?? [serial, 0, 0]
    const ref = `${generation}/${id}`
    space.put(`c/${name}`, [generation, items + 1, totalBytes + bytes] satisfies Totals)
    space.put(`v/${ref}`, value, ttlMs === 0 ? undefined : { ttlMs })
    space.put(`m/${ref}`, [serial, loadedAt, bytes, deadline, name, tags, key, byteKinds] satisfies Item)
    for (const index of indexKeys(generation, serial, deadline, tags)) space.put(index, ref)
    this.#bytes += totals === undefined ? neededBytes : bytes
    return 'done'
  }

  /** Returns false if the item had expired. */
  remove(ref: string, item = this.#space.get<Item>(`m/${ref}`)!): boolean {
    const space = this.#space
    const [serial, , bytes, deadline, name, tags] = item
    const generation = Number.parseInt(ref, 10)
    space.delete(`m/${ref}`)
    for (const index of indexKeys(generation, serial, deadline, tags)) space.delete(index)
    this.#deleted += 4 + tags.length
    this.#bytes -= bytes
    const totals = space.get<Totals>(`c/${name}`)
    if (totals?.[0] === generation) {
      if (totals[1] === 1) this.#deleteCounted(`c/${name}`)
      else space.put(`c/${name}`, [generation, totals[1] - 1, totals[2] - bytes] satisfies Totals)
    }
    return space.delete(`v/${ref}`)
  }

  /** Makes all items of a cache invalid, or those with a tag, without visiting them. */
  beginSweep(name: string, tag?: string): void {
    const generation = this.#space.get<Totals>(`c/${name}`)?.[0]
    if (generation === undefined) return
    const prefix = tag === undefined ? `m/${generation}/` : tagPrefix(generation, tag)
    if (tag === undefined) this.#deleteCounted(`c/${name}`)
    else if (this.#first(prefix) === undefined) return
    const key = `s/${prefix}`
    if (this.#space.get(key) === undefined) {
      this.#sweeps++
      this.#bytes += recordBytes(key, NUMBERS_BYTES)
    }
    this.#space.put(key, this.#serial)
  }

  recordInvalidation(key: string): void {
    const earlier = this.#space.get<Invalidation>(key)
    if (earlier === undefined) this.#countInvalidation(invalidationBytes(key))
    else this.#space.delete(`j/${sortable(earlier[1])}`)
    this.#space.put(key, [this.revision, ++this.#serial] satisfies Invalidation)
    this.#space.put(`j/${sortable(this.#serial)}`, key)
  }

  /** Removes invalid and expired items, and then the oldest, until so many more bytes fit. False if they do not yet. */
  makeRoom(bytes: number): boolean {
    const keptBytes = Math.min(INVALIDATIONS.maxBytes, this.#budget * INVALIDATIONS.share)
    while (this.#invalidationBytes > keptBytes && this.#deleted < STEP_RECORDS) this.#forgetInvalidation()
    while (this.#bytes + bytes > this.#budget) {
      if (this.#deleted >= STEP_RECORDS) return false
      if (this.#removeUnusable()) continue
      const oldest = this.#first<string>('o/')
      if (oldest === undefined) return false
      this.remove(oldest.value)
      this.evicted++
    }
    return true
  }

  /** One step of removing invalid and expired items, although there is room. */
  cleanUp(): void {
    while (this.#deleted < STEP_RECORDS) if (!this.#removeUnusable()) return
  }

  /** Removes an invalid item, a finished sweep or an expired item. False if there is none. */
  #removeUnusable(): boolean {
    if (this.#sweeps === 0) {
      const next = this.#first<string>('x/')
      if (next === undefined || next.key >= `x/${sortable(Math.floor(this.#nowMs) + 1)}`) return false
      this.remove(next.value)
      return true
    }
    const sweep = this.#first<number>('s/')!
    const prefix = sweep.key.slice(2)
    const next = this.#first<Item | string>(prefix)
    if (typeof next?.value === 'object') this.remove(next.key.slice(2), next.value)
    else if (next !== undefined && next.key <= prefix + sortable(sweep.value)) this.remove(next.value)
    else {
      this.#deleteCounted(sweep.key)
      this.#sweeps--
    }
    return true
  }

  #forgetInvalidation(): void {
    const { key: position, value: key } = this.#first<string>('j/')!
    this.floor = this.#space.get<Invalidation>(key)![0]
    if (isOfTag(key)) this.#tagFloor = this.floor
    this.#space.delete(key)
    this.#space.delete(position)
    this.#deleted += 2
    this.#countInvalidation(-invalidationBytes(key))
  }

  #countInvalidation(bytes: number): void {
    this.#bytes += bytes
    this.#invalidationBytes += bytes
  }

  /** For totals and sweeps. */
  #deleteCounted(key: string): void {
    this.#space.delete(key)
    this.#deleted++
    this.#bytes -= recordBytes(key, NUMBERS_BYTES)
  }

  #first<T>(prefix: string): { readonly key: string; readonly value: T } | undefined {
    const [first] = this.#space.scan<T>({ prefix, limit: 1 })
    return first
  }
}
