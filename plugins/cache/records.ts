/**
 * The records of all caches in the plugin's space. Their keys, shapes and counted sizes are a stored format.
 *
 *   state                        `State`
 *   outdated                     the slice was retired, and may have missed invalidations, so all caches must be cleared
 *   c/NAME                       `Totals` of a cache. `clear` deletes it, so the next item begins a new generation
 *   m/REF                        an `Item`. REF is GENERATION/ID
 *   v/REF or w/REF               its value, with its TTL: see `valueKey`
 *   o/SERIAL                     REF, oldest first
 *   x/DEADLINE SERIAL            REF, by the end of its TTL
 *   t/GENERATION/TAG/SERIAL      REF, by tag
 *   s/PREFIX                     a sweep: the items below `m/GENERATION/` or a tag are invalid, up to this serial number
 *   i/NAME KIND ID, j/SERIAL     the latest `Invalidation` of a key, a tag or a cache; and those keys, oldest first
 *
 * wide-items.ts describes how an item with more than 256 tags uses these records, and tag-history.ts has further ones.
 *
 * Sweeps make stored items invalid at once. Invalidations refuse values whose load began earlier.
 */
import { createHash } from 'node:crypto'
import type { Revision } from '../../core/plugin.ts'

export type State = readonly [
  /** The epoch to which tickets belong. It differs after a restore, and between stores. */
  epoch: number,
  /** The revision up to which invalidations are forgotten. Everything counts as invalidated at this revision. */
  floor: Revision,
  serial: number,
  bytes: number,
  invalidationBytes: number,
  sweeps: number,
  /** Like `floor`, for tags alone. */
  tagFloor: Revision,
]
/** The positions in a `State`. `TOTALS`, `ITEM` and `INVALIDATION` name those of the other tuples. */
export const STATE = {
  epoch: 0,
  floor: 1,
  serial: 2,
  bytes: 3,
  invalidationBytes: 4,
  sweeps: 5,
  tagFloor: 6,
} as const

export type Totals = readonly [generation: number, items: number, bytes: number]
export const TOTALS = { generation: 0, items: 1, bytes: 2 } as const

export type Item = readonly [
  serial: number,
  /** The revision at which the load of the value began. */
  loadedAt: Revision,
  /** The total size of its records. */
  bytes: number,
  /** When the item expires; 0 without a TTL. It is in cluster time, which is safe because no backup has this space. */
  deadline: number,
  name: string,
  tags: readonly string[],
  /** The key of the item; null if it equals the id. */
  key: string | null,
  /** See `byteKindsOf`. */
  byteKinds: string,
  /** Whether it was stored with a ticket. */
  isLoaded: boolean,
]
export const ITEM = {
  serial: 0,
  loadedAt: 1,
  bytes: 2,
  deadline: 3,
  name: 4,
  tags: 5,
  key: 6,
  byteKinds: 7,
  isLoaded: 8,
} as const

export type Invalidation = readonly [revision: Revision, serial: number]
export const INVALIDATION = { revision: 0, serial: 1 } as const

/** The space in a slice, or the local state of a node. */
export interface Records {
  get<T>(key: string): T | undefined
}

export const STATE_KEY = 'state'
export const OUTDATED_KEY = 'outdated'
/** The beginnings of all other keys. */
export const PREFIX = {
  totals: 'c/',
  item: 'm/',
  smallValue: 'v/',
  otherValue: 'w/',
  byAge: 'o/',
  byDeadline: 'x/',
  byTag: 't/',
  sweep: 's/',
  invalidation: 'i/',
  invalidationByAge: 'j/',
} as const

export const MAX_NAME_LENGTH = 64
/** Number of characters of a long key that its id keeps before the hash. */
export const KEPT_LENGTH = 160
export const MAX_ID_LENGTH = KEPT_LENGTH + 64

/**
 * Returns the id of a key or tag, for use in the keys of records. Only hashed ids have `MAX_ID_LENGTH`, so no short text
 * collides with one.
 */
export const idOf = (text: string): string =>
  text.length < MAX_ID_LENGTH
    ? text
    : text.slice(0, KEPT_LENGTH).toWellFormed() + createHash('sha256').update(text).digest('hex')

export const refOf = (generation: number, id: string): string => `${generation}/${id}`
export const generationIn = (ref: string): number => Number.parseInt(ref, 10)
export const idIn = (ref: string): string => ref.slice(ref.indexOf('/') + 1)

/** Items up to this size are read without waiting for the read budget. */
export const SMALL_BYTES = 4096

/** Returns the key of an item's value. A value below `v/` is small and has no Buffer, so a read can return it without its `Item`. */
export function valueKey(ref: string, item: Item): string {
  const isSmall = item[ITEM.bytes] <= SMALL_BYTES && !item[ITEM.byteKinds].includes('b')
  return (isSmall ? PREFIX.smallValue : PREFIX.otherValue) + ref
}

/** Pads a number so that the texts sort like the numbers. */
export const sortable = (number: number): string => String(number).padStart(16, '0')
export const tagPrefix = (generation: number, tag: string): string =>
  `${PREFIX.byTag}${generation}/${tag.length}:${tag}/`

/** Returns the key of an `Invalidation`. The kind `write` cancels one `set` whose answer was lost. */
export const invalidationKey = (name: string, kind: 'key' | 'tag' | 'all' | 'write', id = ''): string =>
  `${PREFIX.invalidation}${name}\n${kind} ${id}`

/** The cache and the tag in the key of an `Invalidation`; undefined if it is not that of a tag. */
export function tagIn(invalidation: string): Readonly<Record<'name' | 'tag', string>> | undefined {
  const [, name, tag] = /^i\/([^\n]*)\ntag (.*)/s.exec(invalidation) ?? []
  return name === undefined ? undefined : { name, tag: tag! }
}

/** Returns an upper bound of the size of a string, both in memory and encoded. */
export const textBytes = (text: string): number => {
  const bytes = Buffer.byteLength(text)
  return 6 + (bytes === text.length ? bytes : Math.max(bytes, 2 * text.length))
}

/** Returns an upper bound of what the memory quota counts for a record. */
export const recordBytes = (key: string, valueBytes: number): number =>
  112 + textBytes(key) + valueBytes + (valueBytes > 32_000 ? 200 : 0)

/** The revision of the latest of these invalidations, or the floor. */
export function latestOf(records: Records, floor: Revision, keys: readonly string[]): Revision {
  let latest = floor
  for (const key of keys)
    latest = Math.max(latest, records.get<Invalidation>(key)?.[INVALIDATION.revision] ?? 0)
  return latest
}

/** The invalidations that concern an item. */
export const invalidationsOf = (name: string, id: string, tags: readonly string[]): string[] => [
  invalidationKey(name, 'all'),
  invalidationKey(name, 'key', id),
  ...tags.map((tag) => invalidationKey(name, 'tag', tag)),
]

/** Whether one of the item's tags was invalidated, and its sweep has not reached the item yet. */
export const awaitsSweep = (records: Records, generation: number, item: Item): boolean =>
  item[ITEM.tags].some(
    (tag) => (records.get<number>(PREFIX.sweep + tagPrefix(generation, tag)) ?? 0) >= item[ITEM.serial],
  )
