/**
 * Checks that a change fits into the memory quota (memory-quota.ts) if its size cannot be told from one command, as for
 * a new index or the restore of a backup. A backup is first "staged": its bytes are stored as temporary keys.
 */
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import type { MemoryUse } from '../../core/machine/index.ts'
import { coveredByReserves, volumeReserveOf } from './plugin-reserves.ts'
import { exceeds, inMiB, memoryFull, usedOf } from './quota-reports.ts'

/** Limits, and the member that an error should name for them. */
type NamedLimits = MemoryLimits & Pick<MemoryStatus, 'limitedBy'>

/**
 * The share by which a store is assumed to exceed its quota at most, apart from reserves. Several nodes may accept
 * writes at the moment when the store becomes full, and sizes are only estimated.
 */
const OVERSHOOT_SHARE = 1 / 100

/**
 * How far a staged backup may take the data beyond the quota of a volume. No snapshot fits then, so the staged data
 * stays in the log, which by default may have 512 MiB.
 */
const STAGED_LOG_BYTES = 384 * 1024 * 1024

/**
 * Raises the memory quotas to what a store can really grow to, through the reserves of plugins and `OVERSHOOT_SHARE`. A
 * restore is checked against these limits, so that a full store can restore its own backup. The volume is left to
 * `checkFitsVolume`.
 *
 * For example, a quota of 100 MiB and one plugin with 2 MiB of data give 100 * 1.01 + 2 = 103 MiB.
 *
 * @param ofPlugins the size of each part of the data that has a reserve of its own.
 */
export function withReserves<L extends MemoryLimits>(limits: L, ofPlugins: Iterable<MemoryUse>): L {
  const { bytes, heapBytes } = coveredByReserves(ofPlugins, limits)
  const most = (quota: number, covered: number): number => Math.floor(quota * (1 + OVERSHOOT_SHARE) + covered)
  return {
    ...limits,
    quotaBytes: most(limits.memoryQuotaBytes ?? limits.quotaBytes, bytes),
    heapQuotaBytes: most(limits.heapQuotaBytes, heapBytes),
  }
}

/**
 * Like `withReserves`, for a backup that becomes the first state of a new cluster. A cluster has held that data before,
 * so a low configured quota does not refuse it, just as it does not keep a node from starting. The limits are based on
 * `capacityBytes`: a member's default quota, which depends on its memory, or its configured quota if that is higher.
 */
export function withLimitsOfHost<L extends MemoryLimits>(limits: L, ofPlugins: Iterable<MemoryUse>): L {
  const ofHost = { ...limits, quotaBytes: limits.capacityBytes, memoryQuotaBytes: undefined }
  const raised = withReserves(ofHost, ofPlugins)
  return { ...raised, capacityBytes: raised.quotaBytes }
}

/**
 * Checks that a change fits into memory, both when it is complete and while it runs.
 *
 * @param subject names the change in the error.
 * @param after the use when the change is complete.
 * @param peak the use while it runs, which may exceed a configured quota as long as the process can hold it.
 * @throws `MEMORY_FULL`
 */
export function checkFits(subject: string, limits: NamedLimits, after: MemoryUse, peak: MemoryUse): void {
  if (exceeds(after, limits)) throw memoryFull(subject, { ...limits, ...usedOf(after) })
  const peakLimits = { ...limits, quotaBytes: limits.capacityBytes }
  if (exceeds(peak, peakLimits))
    throw memoryFull(`${subject} in progress`, { ...peakLimits, ...usedOf(peak) })
}

/**
 * Checks that a restore leaves the smallest volume room for a snapshot. Until that snapshot is taken, the volume also
 * holds the old data and the staged backup.
 *
 * @param heldBytes the size of the old data and the staged backup.
 * @param afterBytes the size of the data afterwards, whether the restore succeeds or not.
 * @throws `MEMORY_FULL`
 */
export function checkFitsVolume(status: MemoryStatus, heldBytes: number, afterBytes: number): void {
  const quotaBytes = status.volumeQuotaBytes
  if (quotaBytes === undefined) return
  // The quota leaves room for two copies of the data, so what is on the volume at the same time counts by half.
  const duringSnapshotBytes = (heldBytes + afterBytes) / 2
  const notInLogBytes = heldBytes - STAGED_LOG_BYTES
  const usedBytes = Math.max(afterBytes, duringSnapshotBytes, notInLogBytes)
  // Allow one reserve beyond the quota, so that a store at its quota can restore a small backup.
  if (usedBytes <= quotaBytes + volumeReserveOf(quotaBytes)) return

  const { limitedBy: _, ...details } = status
  const text =
    `volume quota exceeded: this restore needs more than the ${inMiB(quotaBytes)} that the smallest volume of a storage.dir has ` +
    'for data. A volume holds the old data, the backup and the new data at once: enlarge it, or first delete the keys'
  throw new ConcordError('MEMORY_FULL', text, { details: { ...details, quotaBytes, usedBytes } })
}
