/**
 * Counts durations and sizes in histograms, for the Prometheus metrics.
 *
 * Durations are exported in two ways. A Prometheus histogram needs exact counts for a few wide buckets, such as "up to
 * 1 ms". Quantiles, such as the median, need a much finer division. To serve both with one increment for each
 * measurement, durations are counted in narrow ranges of whole microseconds, called slots. A bucket's count is the sum
 * of its slots.
 *
 * The slots are laid out in two steps. First, each octave (the range from a power of 2 up to its double) is divided
 * into 32 equal "plain" slots, so a slot is at most about 3 % wide. Below 64 µs, each microsecond has its own slot.
 * Second, a plain slot that reaches across a bucket's bound is split in two. For example, the plain slot from 992 to
 * 1007 µs contains the bound 1 ms, so it becomes the slots from 992 to 1000 and from 1001 to 1007.
 */

/** Upper bounds of the exported buckets, inclusive, in seconds. */
export const BOUNDS = [
  0.00001, 0.00005, 0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10,
] as const

/** An octave has `FINE` plain slots, which is 2 to the power of `FINE_BITS`. */
const FINE_BITS = 5
const FINE = 1 << FINE_BITS
/** The longest duration that has a slot, in microseconds (about 18 minutes). Longer ones go into the last slot. */
const MAX_US = 2 ** 30 - 1

/** Returns the number of the plain slot for a whole number of microseconds. */
function plainSlot(us: number): number {
  if (us < FINE) return us
  // Octave 0 is 32 to 63 µs, octave 1 is 64 to 127 µs, and so on. The shift keeps the six highest bits of `us`, which
  // give a number from 32 to 63, and each octave adds 32 to that. For example, 100 µs is in octave 1, so its plain slot
  // is 1 * 32 + (100 >> 1) = 82.
  const octave = 31 - Math.clz32(us) - FINE_BITS
  return octave * FINE + (us >> octave)
}

/** The number of plain slots. */
const PLAIN = plainSlot(MAX_US) + 1
const BOUNDS_US = BOUNDS.map((seconds) => Math.round(seconds * 1e6))

/** Maps the number of a plain slot to its slot number after the splitting. A split slot maps to its lower part. */
const first = new Int32Array(PLAIN)
/** For each plain slot, the bucket bound at which it is split, in microseconds, or `MAX_US` if it is not split. */
const last = new Int32Array(PLAIN).fill(MAX_US)
/** For each slot: the lowest and the highest number of microseconds in it. */
const ranges: { readonly from: number; to: number }[] = []
// Fills these three tables, going through the plain slots in ascending order.
for (let plain = 0, from = 0; plain < PLAIN; plain++) {
  let to = from
  // A plain slot in octave n is 2^n microseconds wide.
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

/** Returns the slot for a duration in milliseconds. The duration is rounded up to whole microseconds. */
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

/** For each bucket, the number of the first slot that lies above the bucket's bound. */
export const ENDS: readonly number[] = BOUNDS_US.map((us) => ranges.findIndex(({ from }) => from > us))

/** A histogram of the durations of one kind of work, such as successful `get` calls. */
export class Timings {
  /** The count in each slot. It is allocated at the first measurement, because many kinds of calls never occur. */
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

/** One traced call, which is exported as an example of the calls in its bucket. */
export interface Exemplar {
  /** The ids of the call's trace and span, in the format of the W3C header `traceparent`. */
  readonly trace: string
  /** The duration of the call. */
  readonly ms: number
  /** When the call was counted, in ms since 1970. */
  readonly atMs: number
}

/**
 * Remembers the latest traced call in each bucket of each histogram. With these exemplars, a dashboard can link from a
 * bucket of slow calls to the trace of one of those calls.
 */
export class Exemplars {
  /** For each histogram, the exemplar of each bucket. The last bucket is for durations above all bounds. */
  readonly #kept = new Map<Timings, (Exemplar | undefined)[]>()

  keep(timings: Timings, exemplar: Exemplar): void {
    const buckets = this.#kept.getOrInsert(timings, [])
    const slot = slotOf(exemplar.ms)
    const bucket = ENDS.findIndex((end) => slot < end)
    buckets[bucket < 0 ? ENDS.length : bucket] = exemplar
  }

  /** The newest exemplar of this bucket in any of these timings. */
  of(timings: readonly Timings[], bucket: number): Exemplar | undefined {
    let newest: Exemplar | undefined
    for (const histogram of timings) {
      const exemplar = this.#kept.get(histogram)?.[bucket]
      if (exemplar !== undefined && (newest === undefined || exemplar.atMs > newest.atMs)) newest = exemplar
    }
    return newest
  }
}

/** A histogram of whole numbers, such as bytes or items. */
export class Sizes {
  readonly bounds: readonly number[]
  /** The count in each bucket, not cumulative. An extra bucket at the end counts the values above all bounds. */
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
