/** The hash table of the tag history. Its keys and bytes are a stored format. */
import * as crypto from 'node:crypto'
import type { Revision } from '../../engine/plugin.ts'

/** A revision and a time that stand for some invalidations. Neither is earlier than any of them. */
export type Moment = { readonly revision: Revision; readonly wallMs: number }
export type StoredMoment = readonly [revision: Revision, wallMs: number]
/** The last invalidation of a tag. */
export type Entry = Moment & { readonly softSeconds: number; readonly hash: number }
/** Where each field of a stored entry begins, in bytes. */
const OFFSET = { revision: 0, wallMs: 8, softSeconds: 16, hash: 24 } as const

export const packMoment = ({ revision, wallMs }: Moment): StoredMoment => [revision, wallMs]
export const unpackMoment = ([revision, wallMs]: StoredMoment): Moment => ({ revision, wallMs })

export interface Bucket {
  /** The latest moment among the entries that the bucket has dropped. */
  readonly floor: StoredMoment
  /** The entries, as four little-endian doubles each, so that a read decodes only the one that it needs. */
  readonly entries: Uint8Array
}

export const NEVER: Moment = { revision: 0, wallMs: 0 }
export const EMPTY_BUCKET: Bucket = { floor: packMoment(NEVER), entries: new Uint8Array() }
const ENTRY_BYTES = 32
/** The full table takes 2 MiB, or this share of a small memory quota. */
const TABLE = { buckets: 1024, entries: 64, share: 1 / 32 } as const

/** Returns a 48-bit hash of the key of an `Invalidation`. */
export const hashOf = (key: string): number => Number.parseInt(crypto.hash('sha256', key).slice(0, 12), 16)
export const bucketKey = (tagHash: number): string => `h/${tagHash % TABLE.buckets}`

export const later = (moment: Moment, otherMoment: Moment): Moment => ({
  revision: Math.max(moment.revision, otherMoment.revision),
  wallMs: Math.max(moment.wallMs, otherMoment.wallMs),
})

/** Decodes all entries of a bucket, or only the one with `tagHash`. */
export function entriesIn({ entries }: Bucket, tagHash?: number): Entry[] {
  const view = new DataView(entries.buffer, entries.byteOffset, entries.length)
  const read = (offset: number): number => view.getFloat64(offset, true)
  const matches: Entry[] = []
  for (let at = 0; at < entries.length; at += ENTRY_BYTES) {
    const hash = read(at + OFFSET.hash)
    if (tagHash !== undefined && hash !== tagHash) continue
    const softSeconds = read(at + OFFSET.softSeconds)
    matches.push({
      revision: read(at + OFFSET.revision),
      wallMs: read(at + OFFSET.wallMs),
      softSeconds,
      hash,
    })
  }
  return matches
}

/** Returns the bucket with these entries added; undefined if none is new. An entry that it already has keeps its earlier time. */
export function withEntries(bucket: Bucket, added: readonly Entry[], quotaBytes: number): Bucket | undefined {
  const byHash = new Map(entriesIn(bucket).map((entry) => [entry.hash, entry]))
  const floor = unpackMoment(bucket.floor)
  const newer = added.filter((entry) => entry.revision > (byHash.get(entry.hash) ?? floor).revision)
  if (newer.length === 0) return undefined
  for (const entry of newer) byHash.set(entry.hash, entry)
  const keptEntries = [...byHash.values()].toSorted((a, b) => b.revision - a.revision)
  const dropped = keptEntries.splice(
    Math.min(TABLE.entries, Math.ceil((quotaBytes * TABLE.share) / TABLE.buckets / ENTRY_BYTES)),
  )
  const view = new DataView(new ArrayBuffer(keptEntries.length * ENTRY_BYTES))
  const numbers = keptEntries.flatMap((entry) => [
    entry.revision,
    entry.wallMs,
    entry.softSeconds,
    entry.hash,
  ])
  for (const [at, number] of numbers.entries()) view.setFloat64(8 * at, number, true)
  return { floor: packMoment(dropped.reduce(later, floor)), entries: new Uint8Array(view.buffer) }
}
