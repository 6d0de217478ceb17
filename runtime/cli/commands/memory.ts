/** Warns when a node may need more memory than its container or its machine has. */
import type { ResolvedConfig } from '../../config/index.ts'
import type { ProcessMemory } from '../../open/memory-limits.ts'

const megabytes = (bytes: number): string => `${Math.round(bytes / 1024 / 1024)} MiB`

/** Outside the heap are the log since the last snapshot and the buffers that `limits` bounds. The keys come on top. */
export function memoryWarning(
  { limits, snapshot }: Pick<ResolvedConfig, 'limits' | 'snapshot'>,
  { availableBytes, heapBytes }: ProcessMemory,
): string | undefined {
  const buffers = snapshot.logBytes + limits.queueBytes + limits.iteratorBytes
  if (heapBytes + buffers <= availableBytes) return undefined
  return `memory: the node may use ${megabytes(availableBytes)}, and its heap alone may grow to ${megabytes(heapBytes)}, its buffers to ${megabytes(buffers)}: the kernel may end the process. Give it more memory, or lower NODE_OPTIONS=--max-old-space-size (MiB), snapshot.logBytes, limits.queueBytes and limits.iteratorBytes`
}
