/** Histograms of durations and sizes, and the exemplars of their buckets. */

/** Upper bounds of the exported buckets, inclusive, in seconds. */
export const BOUNDS = [
  0.00001, 0.00005, 0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10,
] as const

/** Number of slots in an octave, as a power of 2. */
const FINE_BITS = 5
const FINE = 1 << FINE_BITS
/** In microseconds. Longer durations, from 18 minutes on, are counted as this value. */
const MAX_US = 2 ** 30 - 1

/** The slot of a whole number of microseconds before the splits. */
function plainSlot(us: number): number {
  if (us < FINE) return us
  const octave = 31 - Math.clz32(us) - FINE_BITS
  return octave * FINE + (us >> octave)
}

const PLAIN = plainSlot(MAX_US) + 1
const BOUNDS_US = BOUNDS.map((seconds) => Math.round(seconds * 1e6))

/** For each slot before the splits: its number after the splits, and the last microsecond of its first part. */
const first = new Int32Array(PLAIN)
const last = new Int32Array(PLAIN).fill(MAX_US)
/** For each slot: the lowest and the highest number of microseconds in it. */
const ranges: { readonly from: number; to: number }[] = []
for (let plain = 0, from = 0; plain < PLAIN; plain++) {
  let to = from
  // A slot of octave n contains 2^n numbers.
  const octave = Math.max(0, (plain >> FINE_BITS) - 1)
  to = from + (1 << octave) - 1
  first[plain] = ranges.length
  const bound = BOUNDS_US.find((us) => us >= from && us < to)
  if (bound === undefined) ranges.push({ from, to })
  else {
    last[plain] = bound
    ranges.push({ from, to: bound }, { from: bound + 1, to })
  }
  from = to + 1
}

export const SLOTS = ranges.length

/**
 * Maps a duration in ms to a slot. Slots are 1/32 of an octave wide (3 %), which is precise enough for quantiles. A slot
 * that contains the bound of an exported bucket is split there. So one counter per observation is enough for
 * quantiles and for exact buckets.
 */
export function slotOf(ms: number): number {
  const us = ms > 0 ? (ms < MAX_US / 1000 ? Math.ceil(ms * 1000) : MAX_US) : 0
  const plain = plainSlot(us)
  return us > last[plain]! ? first[plain]! + 1 : first[plain]!
}

/** The middle of a slot, in microseconds. */
export const middleOf = (slot: number): number => {
  const { from, to } = ranges[slot]!
  return Math.round((from + to) / 2)
}

/** For each exported bucket, the slot after its last one. */
export const ENDS: readonly number[] = BOUNDS_US.map((us) => ranges.findIndex(({ from }) => from > us))

/** Durations of one kind, from which a histogram and a summary are written. */
export class Timings {
  /** By slot; allocated at the first observation, because many kinds of calls never occur. */
  counts: Float64Array | undefined
  sumMs = 0
  total = 0

  observe(ms: number, times = 1): void {
    this.counts ??= new Float64Array(SLOTS)
    this.counts[slotOf(ms)]! += times
    this.sumMs += ms * times
    this.total += times
  }
}

export interface Exemplar {
  /** W3C traceparent. */
  readonly trace: string
  readonly ms: number
  /** In ms since 1970. */
  readonly atMs: number
}

/**
 * For each bucket of a histogram of calls, the last call in it that belongs to a recorded trace. It leads from a slow
 * bucket to the trace of a slow call.
 */
export class Exemplars {
  /** By bucket; the last one is for durations above all bounds. */
  readonly #kept = new Map<Timings, (Exemplar | undefined)[]>()

  keep(timings: Timings, exemplar: Exemplar): void {
    let buckets = this.#kept.get(timings)
    if (buckets === undefined) this.#kept.set(timings, (buckets = []))
    const slot = slotOf(exemplar.ms)
    const bucket = ENDS.findIndex((end) => slot < end)
    buckets[bucket < 0 ? ENDS.length : bucket] = exemplar
  }

  /** The newest exemplar of this bucket in any of these timings. */
  of(timings: readonly Timings[], bucket: number): Exemplar | undefined {
    let newest: Exemplar | undefined
    for (const each of timings) {
      const found = this.#kept.get(each)?.[bucket]
      if (found !== undefined && (newest === undefined || found.atMs > newest.atMs)) newest = found
    }
    return newest
  }
}

/** A histogram of whole numbers, such as bytes or items. */
export class Sizes {
  readonly bounds: readonly number[]
  /** By bucket, not cumulative; the last one is for values above the last bound. */
  readonly counts: number[]
  sum = 0

  /** @param bounds upper bounds, inclusive, in increasing order. */
  constructor(bounds: readonly number[]) {
    this.bounds = bounds
    this.counts = [0, ...bounds].map(() => 0)
  }

  observe(size: number): void {
    const bucket = this.bounds.findIndex((bound) => size <= bound)
    this.counts[bucket < 0 ? this.bounds.length : bucket]!++
    this.sum += size
  }
}
