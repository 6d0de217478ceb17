/**
 * Keeps writes from getting dearer as the store grows. Each snapshot writes all the data. If a node took one after every
 * 64 MiB of log, a store of 1 GiB would write 16 bytes of snapshots for each byte of log.
 *
 * So unless the user has set `snapshot.logBytes`, the log may grow beyond that size while `mayLogGrow` allows it. With
 * enough memory and disk space, the store of 1 GiB then takes a snapshot after every 460 MiB.
 */
import type { NodeState } from './node-state.ts'
import type { RecoveryCost } from './recovery-cost.ts'

/** The log may reach this share of the size of the data. */
const SHARE_OF_DATA = 1 / 2
/**
 * `concord fsck` and `concord recover` load the whole log into memory. This much log fits beside the data in a
 * container of the size that docs/deploy.md recommends.
 */
const FITS_IN_MEMORY = { baseBytes: 256 * 1024 * 1024, shareOfData: 1 / 5 }
/** The log may take this share of what each quota leaves free. The rest is for writes that arrive during the snapshot. */
const SHARE_OF_FREE_QUOTA = 1 / 4
/** The heap that a node needs for an entry of the log. The entry's data is outside of the heap. */
const ENTRY_HEAP_BYTES = 200

/** Whether the log since the last snapshot, as `cost` has counted it, may grow further before a snapshot is due. */
export function mayLogGrow(
  cost: RecoveryCost,
  { machine, memory }: Pick<NodeState, 'machine' | 'memory'>,
): boolean {
  // These are the lowest quotas of all members, and `quotaBytes` covers both memory and disk space.
  const { usedBytes, quotaBytes, heapUsedBytes, heapQuotaBytes } = memory.measureStatus()
  const mostLogBytes = Math.min(
    usedBytes * SHARE_OF_DATA,
    FITS_IN_MEMORY.baseBytes + usedBytes * FITS_IN_MEMORY.shareOfData,
    (quotaBytes - usedBytes) * SHARE_OF_FREE_QUOTA,
  )
  const mostHeapBytes = (heapQuotaBytes - heapUsedBytes) * SHARE_OF_FREE_QUOTA
  if (cost.logBytes >= mostLogBytes || cost.entryCount * ENTRY_HEAP_BYTES >= mostHeapBytes) return false
  // Small commands are slow to replay for their size. The longer log should at most double the time of a start.
  return cost.replayUs < cost.loadUs(machine)
}
