/**
 * Sizes the queues and buffers of a process, so that a small container can hold them all. They share one budget, which
 * is half of the process's memory, and at most 1 GiB. So they have their full sizes from 2 GiB of memory on, and an
 * eighth of those in 256 MiB.
 *
 * Two queues are left out, and have a fixed size. A smaller queue of the audit log would lose entries sooner. The
 * transport's queue for a peer is filled from the queues of writes, which already limit it.
 */
import { totalmem } from 'node:os'

const MiB = 1024 * 1024
const BUDGET = { share: 1 / 2, leastBytes: 64 * MiB, mostBytes: 1024 * MiB } as const

/** The full size of each queue in MiB. With those that exist twice, a node's queues add up to about 1 GiB. */
const FULL_MIB = {
  /** `limits.queueBytes`. One queue comes before the plugins, and one before the log. */
  writes: 64,
  /** `limits.iteratorBytes`. Iterators and transaction functions each keep this much. */
  iterators: 64,
  /** Calls that wait for earlier calls, or for a connection. */
  heldCalls: 128,
  /** Committed entries that wait to be applied. */
  unapplied: 64,
  /** Changes that wait to be written to the history. */
  changes: 128,
  /** The filters with which a search of the history skips blocks. They cover 32 times their size. */
  keyFilters: 8,
  /** The old values that a running snapshot or backup keeps. */
  oldVersions: 256,
  /** Messages that wait to be published, or to be delivered. */
  published: 64,
  delivered: 32,
  /** Requests of clients that wait to be run. */
  requests: 32,
  /** The running writes of all clients. This is less than `writes`, so that further ones wait and are not refused. */
  clientWrites: 48,
  /** The unanswered writes of one client. The two queues above hold those of ten clients. */
  writeWindow: 8,
  /** Values that wait to be compressed. */
  compression: 32,
  /** `snapshot.logBytes` of a member without a disk, whose log is in memory. */
  volatileLog: 64,
} as const

/** What this process may use before the kernel kills it: the machine's memory, or the container's limit if lower. */
export function availableBytes(): number {
  // Other runtimes lack this function, and Node.js returns 0 or a huge number where there is no limit.
  const constrained = (process.constrainedMemory as (() => number) | undefined)?.() || Infinity
  return Math.min(totalmem(), constrained)
}

/** The bytes that all queues share in a process with this much memory. */
export const budgetOfQueues = (memoryBytes: number): number =>
  Math.min(Math.max(memoryBytes * BUDGET.share, BUDGET.leastBytes), BUDGET.mostBytes)

/** Returns the size of a queue in bytes. It asks the operating system, so keep the result. */
export function sizeOfQueue(queue: keyof typeof FULL_MIB, memoryBytes: number = availableBytes()): number {
  return Math.floor(FULL_MIB[queue] * MiB * (budgetOfQueues(memoryBytes) / BUDGET.mostBytes))
}
