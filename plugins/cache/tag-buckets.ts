/** The hash table of the tag history. Its keys and bytes are a stored format. */
import * as crypto from 'node:crypto'
import type { Revision } from '../../engine/plugin.ts'

/** A revision and a time that stand for some invalidations. Neither is earlier than any of them. */
export type Moment = readonly [revision: Revision, wallMs: number]
/** The last invalidation of a tag. */
export type Entry = readonly [...Moment, softSeconds: number, hash: number]
export const ENTRY = { revision: 0, wallMs: 1, softSeconds: 2, hash: 3 } as const

export interface Bucket {
  /** The latest moment among the entries that the bucket has dropped. */
  readonly floor: Moment
  /** The entries, as four little-endian doubles each, so that a read decodes only the one that it needs. */
  readonly entries: Uint8Array
}

export const NEVER: Moment = [0, 0]
export const EMPTY_BUCKET: Bucket = { floor: NEVER, entries: new Uint8Array() }
const ENTRY_BYTES = 32
/** The full table takes 2 MiB, or this share of a small memory quota. */
const TABLE = { buckets: 1024, entries: 64, share: 1 / 32 } as const

/** Returns a 48-bit hash of the key of an `Invalidation`. */
export const hashOf = (key: string): number => Number.parseInt(crypto.hash('sha256', key).slice(0, 12), 16)
export const bucketKey = (tagHash: number): string => `h/${tagHash % TABLE.buckets}`

export const later = (moment: Moment, otherMoment: Moment | Entry): Moment => [
  Math.max(moment[ENTRY.revision], otherMoment[ENTRY.revision]),
  Math.max(moment[ENTRY.wallMs], otherMoment[ENTRY.wallMs]),
]

/** Decodes all entries of a bucket, or only the one with `tagHash`. */
export function entriesIn({ entries }: Bucket, tagHash?: number): Entry[] {
  const view = new DataView(entries.buffer, entries.byteOffset, entries.length)
  const read = (offset: number, field: number): number => view.getFloat64(offset + 8 * field, true)
  const matches: Entry[] = []
  for (let at = 0; at < entries.length; at += ENTRY_BYTES) {
    if (tagHash === undefined || read(at, ENTRY.hash) === tagHash)
      matches.push([
        read(at, ENTRY.revision),
        read(at, ENTRY.wallMs),
        read(at, ENTRY.softSeconds),
        read(at, ENTRY.hash),
      ])
  }
  return matches
}

/** Returns the bucket with these entries added; undefined if none is new. An entry that it already has keeps its earlier time. */
export function withEntries(bucket: Bucket, added: readonly Entry[], quotaBytes: number): Bucket | undefined {
  const byHash = new Map(entriesIn(bucket).map((entry) => [entry[ENTRY.hash], entry]))
  const newer = added.filter(
    (entry) => entry[ENTRY.revision] > (byHash.get(entry[ENTRY.hash]) ?? bucket.floor)[ENTRY.revision],
  )
  if (newer.length === 0) return undefined
  for (const entry of newer) byHash.set(entry[ENTRY.hash], entry)
  const keptEntries = [...byHash.values()].toSorted((a, b) => b[ENTRY.revision] - a[ENTRY.revision])
  const dropped = keptEntries.splice(
    Math.min(TABLE.entries, Math.ceil((quotaBytes * TABLE.share) / TABLE.buckets / ENTRY_BYTES)),
  )
  const view = new DataView(new ArrayBuffer(keptEntries.length * ENTRY_BYTES))
  for (const [at, number] of keptEntries.flat().entries()) view.setFloat64(8 * at, number, true)
  return { floor: dropped.reduce(later, bucket.floor), entries: new Uint8Array(view.buffer) }
}
