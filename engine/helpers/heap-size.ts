/**
 * Finds how much the JavaScript heap of this thread can hold. Whatever lives for more than a moment is in the heap's old
 * generation, but V8 reports only the limit of the young and the old generation together. With
 * `--max-semi-space-size=64` in a container of 1 GiB, it reports 704 MiB, and the process ends at 512 MiB. So the size
 * of the old generation is worked out from the flags of Node.js.
 */
import { getHeapStatistics } from 'node:v8'
import { resourceLimits } from 'node:worker_threads'
import { availableBytes } from './queue-sizes.ts'

const MiB = 1024 * 1024
/** V8 counts the young generation as two semi-spaces, and a third for large objects. */
const SEMI_SPACES = 3

/**
 * What the old generation grows to before Node.js ends the process or the thread. If no flag sizes either generation,
 * the result is V8's whole limit, which includes the small default young generation.
 */
export function oldGenerationBytes(): number {
  const flags = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`
  const heapMiB = getHeapStatistics().heap_size_limit / MiB
  const oldMiB = oldSpaceMiB(flags, availableBytes())
  if (oldMiB !== undefined) return Math.min(heapMiB, oldMiB) * MiB
  const youngMiB = youngGenerationMiB(flags)
  // A flag that does not fit into the heap is not in effect: `NODE_OPTIONS` has been set after the start.
  const restMiB = youngMiB < heapMiB ? heapMiB - youngMiB : heapMiB
  return Math.min(restMiB, resourceLimits.maxOldGenerationSizeMb ?? Infinity) * MiB
}

/** The size that these flags of Node.js give the old generation. A percentage overrides a size, in either order. */
export function oldSpaceMiB(flags: string, memoryBytes: number): number | undefined {
  const percent = lastNumber(flags, /--max[-_]old[-_]space[-_]size[-_]percentage[= ]+"?([^\s"]+)/g)
  if (percent > 0) return Math.floor(((memoryBytes / MiB) * percent) / 100)
  return lastNumber(flags, /--max[-_]old[-_]space[-_]size[= ]"?(\d+)/g) || undefined
}

/** The size that these flags give the young generation, or 0. V8 rounds a semi-space up to a power of two. */
function youngGenerationMiB(flags: string): number {
  const semiSpaceMiB = lastNumber(flags, /--max[-_]semi[-_]space[-_]size[= ]"?(\d+)/g)
  return semiSpaceMiB > 0 ? SEMI_SPACES * 2 ** Math.ceil(Math.log2(semiSpaceMiB)) : 0
}

/** The value of a flag where it occurs last, or NaN. */
const lastNumber = (flags: string, flag: RegExp): number => Number([...flags.matchAll(flag)].at(-1)?.[1])
