/** How much data this process can hold, by the limits of its heap and of its container or machine. */
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { resourceLimits } from 'node:worker_threads'
import type { MemoryLimits } from '../../core/api/types.ts'
import type { ChangeRetention } from '../../core/changes/types.ts'
import type { ResolvedConfig } from '../config/index.ts'

const MiB = 1024 * 1024
/** What a node takes without any data: Node.js, the code, the newest part of the log. */
const BASE_BYTES = 200 * MiB
/** Of the heap: 23 MiB for a node with `http`, `query` and `event-stream`, and the value that a read decodes. */
const BASE_HEAP_BYTES = 32 * MiB
/** Free cells, and freed memory that the allocator keeps. */
const OVERHEAD = 1.25
/** With `storage: 'memory'`, the newest snapshot is a second copy of the data. */
const OVERHEAD_WITHOUT_DISK = OVERHEAD + 1
/** Above this share of the old generation, V8 ends a process whose collections free too little. */
const HEAP_SHARE = 0.8
/** In a process so small that the bases take nearly all of it. */
const MIN_SHARE = 0.25

/** The part of `BASE_BYTES` that is not left for reads. */
const RUNTIME_BYTES = 100 * MiB
const MIN_READ_ROOM_BYTES = 16 * MiB
/** Reads may hold twice their budget, and the heap quota leaves them and the application a fifth of the heap. */
const READ_HEAP_SHARE = 1 / 16
/** The share of the room for reads that a change log in memory may take. At the default quota, its default size fits. */
const CHANGE_LOG_SHARE = 2 / 3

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

const overheadOf = (storage: ResolvedConfig['storage']): number =>
  storage === 'memory' ? OVERHEAD_WITHOUT_DISK : OVERHEAD

/** Divides the memory that the data leaves between the budget of reads and a change log that is kept in memory. */
export class ReadRoom {
  readonly #config: Pick<ResolvedConfig, 'limits' | 'storage'>
  readonly #process: ProcessMemory
  readonly #usedBytes: () => number

  /** @param usedBytes the data, as the quota counts it. */
  constructor(
    config: Pick<ResolvedConfig, 'limits' | 'storage'>,
    memory: ProcessMemory,
    usedBytes: () => number,
  ) {
    this.#config = config
    this.#process = memory
    this.#usedBytes = usedBytes
  }

  get #bytes(): number {
    const dataBytes = this.#usedBytes() * overheadOf(this.#config.storage)
    return Math.max(MIN_READ_ROOM_BYTES, this.#process.availableBytes - RUNTIME_BYTES - dataBytes)
  }

  get #changeLogBytes(): number {
    return Math.floor(this.#bytes * CHANGE_LOG_SHARE)
  }

  /** The retention of a change log in memory, which shrinks when the data leaves too little for it. */
  bound(retention: ChangeRetention | undefined): ChangeRetention | undefined {
    if (retention === undefined) return undefined
    const retainBytes = (): number => Math.min(retention.retainBytes, this.#changeLogBytes)
    return {
      retainMs: retention.retainMs,
      get retainBytes() {
        return retainBytes()
      },
    }
  }

  /** The budget of reads, beside a change log that takes this much memory. */
  budgetBytes(changeLogBytes: number): number {
    const { readBytes } = this.#config.limits
    if (readBytes !== undefined) return readBytes
    const leftBytes = this.#bytes - Math.min(changeLogBytes, this.#changeLogBytes)
    return Math.floor(Math.min(leftBytes / 2, this.#process.heapBytes * READ_HEAP_SHARE))
  }
}

export function memoryLimits(
  { limits, storage }: Pick<ResolvedConfig, 'limits' | 'storage'>,
  { availableBytes, heapBytes }: ProcessMemory,
): MemoryLimits {
  const overhead = overheadOf(storage)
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
