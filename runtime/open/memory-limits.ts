/** How much data this process can hold, by the limits of its heap and of its container or machine. */
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { resourceLimits } from 'node:worker_threads'
import type { MemoryLimits } from '../../core/api/types.ts'
import type { ResolvedConfig } from '../config/index.ts'

const MiB = 1024 * 1024
/** What a node takes without any data: Node.js, the code, the newest part of the log. */
const BASE_BYTES = 200 * MiB
const BASE_HEAP_BYTES = 12 * MiB
/** Free cells, and freed memory that the allocator keeps. */
const OVERHEAD = 1.25
/** With `storage: 'memory'`, the newest snapshot is a second copy of the data. */
const OVERHEAD_WITHOUT_DISK = OVERHEAD + 1
/** Above this share of the old generation, V8 ends a process whose collections free too little. */
const HEAP_SHARE = 0.8
/** In a process so small that the bases take nearly all of it. */
const MIN_SHARE = 0.25

export interface ProcessMemory {
  /** What the process may use before the kernel kills it. */
  readonly availableBytes: number
  /** What the old generation of V8's heap, which holds the keys, grows to before Node.js ends the process. */
  readonly heapBytes: number
}

/** `availableBytes` is the smaller one of what the machine has and what the container may use. */
export function memoryOfProcess(): ProcessMemory {
  // Other runtimes lack this function, and Node.js returns 0 or a huge number where there is no limit.
  const constrained = (process.constrainedMemory as (() => number) | undefined)?.() || Infinity
  const flags = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`
  const oldMiB = oldSpaceMiB(flags) ?? resourceLimits.maxOldGenerationSizeMb ?? Infinity
  return {
    availableBytes: Math.min(totalmem(), constrained),
    // V8 reports only the limit of both generations together. The young one matters beside a small old one.
    heapBytes: Math.min(getHeapStatistics().heap_size_limit, oldMiB * MiB),
  }
}

/** The last `--max-old-space-size` in these flags of Node.js. */
export function oldSpaceMiB(flags: string): number | undefined {
  const last = [...flags.matchAll(/--max[-_]old[-_]space[-_]size[= ]"?(\d+)/g)].at(-1)
  return Number(last?.[1]) || undefined
}

export function memoryLimits(
  { limits, storage }: Pick<ResolvedConfig, 'limits' | 'storage'>,
  { availableBytes, heapBytes }: ProcessMemory,
): MemoryLimits {
  const overhead = storage === 'memory' ? OVERHEAD_WITHOUT_DISK : OVERHEAD
  const derivedBytes = Math.floor(
    Math.max((availableBytes - BASE_BYTES) / overhead, availableBytes * MIN_SHARE),
  )
  const quotaBytes = limits.memoryBytes ?? derivedBytes
  return {
    quotaBytes,
    heapQuotaBytes: Math.floor(Math.max(heapBytes * HEAP_SHARE - BASE_HEAP_BYTES, heapBytes * MIN_SHARE)),
    capacityBytes: Math.max(quotaBytes, derivedBytes),
  }
}
