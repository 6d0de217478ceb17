/**
 * Keeps a node from running out of memory when it catches up by a snapshot.
 *
 * Normally the node loads the snapshot beside its old data, from which it answers `eventual` reads meanwhile. But the
 * quotas leave room for only one full copy. If both copies together would exceed a quota, the node frees its old data
 * first (`Applier.freeData`). It is not ready then, until the snapshot is loaded.
 *
 * The node does not know in advance how much memory a snapshot will take. So it begins to load the snapshot, and asks
 * `fitsBeside` after each piece.
 */
import { type MemoryUse, addUse, memoryUse, spacesBeyond } from '../../core/machine/index.ts'
import { NO_MEMORY_LIMITS } from './quota-limits.ts'
import type { NodeState } from './node-state.ts'

/** So much of the old data may stay beside a full snapshot: this share of each quota, but at least `leastBytes`. */
const KEPT = { share: 1 / 32, leastBytes: 1024 * 1024 } as const

type LoadingNode = Pick<NodeState, 'machine' | 'limits'>

/** Returns how much of the old data may stay when the rest is freed. */
export function mostKept({ limits: { memory = NO_MEMORY_LIMITS } }: LoadingNode): MemoryUse {
  return {
    bytes: Math.max(KEPT.leastBytes, memory.quotaBytes * KEPT.share),
    heapBytes: Math.max(KEPT.leastBytes, memory.heapQuotaBytes * KEPT.share),
  }
}

/**
 * Whether the node can keep its old data beside `loaded`, the part of a snapshot that it has loaded so far. That is also
 * true if the old data is so small that none of it would be freed, as on a new member.
 */
export function fitsBeside(node: LoadingNode, loaded: MemoryUse): boolean {
  // The memory of freed data is taken by the snapshot for which it was freed.
  if (node.machine.isFreed) return false
  const { quotaBytes, heapQuotaBytes } = node.limits.memory ?? NO_MEMORY_LIMITS
  const both = addUse(memoryUse(node.machine), loaded)
  if (both.bytes <= quotaBytes && both.heapBytes <= heapQuotaBytes) return true
  return spacesBeyond(node.machine, mostKept(node)).length === 0
}
