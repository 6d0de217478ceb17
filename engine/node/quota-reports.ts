/** Says how full the store is (memory-quota.ts): as a share, as a level, and in the words of warnings and errors. */
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import type { MemoryUse } from '../../core/machine/index.ts'

/**
 * How near the data is to the quota. `full` begins before 100 %, because the last bytes stay free when every write is
 * larger than they are.
 */
export type MemoryLevel = 'ok' | 'high' | 'full'

const HIGH_SHARE = 0.8
const FULL_SHARE = 0.99
/**
 * Use must fall this far below a level's threshold before the level drops: `high` begins at 80 %, and ends below 78 %.
 * Otherwise use that hovers around a threshold would flood the node's log with messages.
 */
const HYSTERESIS = 0.02

type Used = Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'>

export const usedOf = ({ bytes, heapBytes }: MemoryUse): Used => ({
  usedBytes: bytes,
  heapUsedBytes: heapBytes,
})

/** The used share of whichever of the two quotas is fuller. It is 1 when that quota is reached. */
export const usedShare = (used: Used, limits: MemoryLimits): number =>
  Math.max(used.usedBytes / limits.quotaBytes, used.heapUsedBytes / limits.heapQuotaBytes)

function levelAt(share: number): MemoryLevel {
  if (share >= FULL_SHARE) return 'full'
  if (share >= HIGH_SHARE) return 'high'
  return 'ok'
}

/** Returns the level of a store that was at `level`, and now uses this share of its quota. */
export function nextLevel(level: MemoryLevel, share: number): MemoryLevel {
  return levelAt(share + HYSTERESIS) === level ? level : levelAt(share)
}

export const inMiB = (bytes: number): string => `${Math.round((bytes / 1024 / 1024) * 10) / 10} MiB`

const isHeapFuller = (status: MemoryStatus): boolean =>
  status.heapUsedBytes / status.heapQuotaBytes > status.usedBytes / status.quotaBytes

const isOfVolume = (status: MemoryStatus): boolean =>
  status.quotaBytes === status.volumeQuotaBytes && !isHeapFuller(status)

/** Describes the use of the fuller quota, for example as `41 MiB of the 48 MiB that n2 has for data`. */
export function describeMemory(status: MemoryStatus): string {
  const { usedBytes, quotaBytes, heapUsedBytes, heapQuotaBytes, limitedBy } = status
  if (isHeapFuller(status))
    return `${inMiB(heapUsedBytes)} of the ${inMiB(heapQuotaBytes)} of heap that ${limitedBy} has for keys and indexes`
  const holder = isOfVolume(status) ? `the volume of ${limitedBy}` : limitedBy
  return `${inMiB(usedBytes)} of the ${inMiB(quotaBytes)} that ${holder} has for data`
}

function remedyFor(status: MemoryStatus): string {
  if (isOfVolume(status))
    return `delete keys, or give ${status.limitedBy} more space on the volume of its storage.dir, which must hold the data twice`
  return isHeapFuller(status)
    ? `delete keys, or give ${status.limitedBy} a larger heap (--max-old-space-size)`
    : `delete keys, or give ${status.limitedBy} more memory (limits.memoryBytes)`
}

/** Returns the warning for the node's log and for `status().unsafe`, or undefined below 80 % of the quota. */
export function memoryQuotaWarning(status: MemoryStatus): string | undefined {
  const level = levelAt(usedShare(status, status))
  if (level === 'ok') return undefined
  const when = level === 'full' ? 'are refused' : 'will be refused at the quota'
  return `${isOfVolume(status) ? 'volume' : 'memory'}: the store uses ${describeMemory(status)}. Writes that add data ${when}: ${remedyFor(status)}`
}

/** @param after the use if `subject` were carried out. */
export function memoryFull(subject: string, after: MemoryStatus): ConcordError {
  const { limitedBy: member, ...details } = after
  const text = `${isOfVolume(after) ? 'volume' : 'memory'} quota exceeded: with ${subject}, the store would use ${describeMemory(after)}; ${remedyFor(after)}`
  return new ConcordError('MEMORY_FULL', text, { details: { member, ...details } })
}
