/** Says how full the store is (memory-quota.ts): as a share, as a level, and in the words of warnings and errors. */
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import { type Machine, type MemoryUse, memoryUse } from '../../core/machine/index.ts'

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

/** The two limits with which a `MemoryUse` is compared: one for all data, and one for the part on the heap. */
type Quotas = Pick<MemoryLimits, 'quotaBytes' | 'heapQuotaBytes'>

/** Gives a use the field names of the public `MemoryStatus`. */
export const usedOf = ({
  bytes,
  heapBytes,
}: MemoryUse): Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'> => ({
  usedBytes: bytes,
  heapUsedBytes: heapBytes,
})

/** Takes the old records of open transactions out of a status, because they give way when writes need their room. */
export const withoutOldRecords = (status: MemoryStatus, machine: Machine): MemoryStatus => ({
  ...status,
  ...usedOf(memoryUse(machine)),
})

/** The used share of whichever of the two quotas is fuller. It is 1 when that quota is reached. */
export const usedShare = (use: MemoryUse, quotas: Quotas): number =>
  Math.max(use.bytes / quotas.quotaBytes, use.heapBytes / quotas.heapQuotaBytes)

export const exceeds = (use: MemoryUse, quotas: Quotas): boolean => usedShare(use, quotas) > 1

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

/** Which resource of the member `limitedBy` is nearest to its limit. */
function scarcestOf(status: MemoryStatus): 'heap' | 'volume' | 'memory' {
  if (status.heapUsedBytes / status.heapQuotaBytes > status.usedBytes / status.quotaBytes) return 'heap'
  return status.quotaBytes === status.volumeQuotaBytes ? 'volume' : 'memory'
}

const quotaNameOf = (status: MemoryStatus): string => (scarcestOf(status) === 'volume' ? 'volume' : 'memory')

/** Describes the use of the fuller quota, for example as `41 MiB of the 48 MiB that n2 has for data`. */
export function describeMemory(status: MemoryStatus): string {
  const { usedBytes, quotaBytes, heapUsedBytes, heapQuotaBytes, limitedBy } = status
  const scarcest = scarcestOf(status)
  if (scarcest === 'heap')
    return `${inMiB(heapUsedBytes)} of the ${inMiB(heapQuotaBytes)} of heap that ${limitedBy} has for keys and indexes`
  const holder = scarcest === 'volume' ? `the volume of ${limitedBy}` : limitedBy
  return `${inMiB(usedBytes)} of the ${inMiB(quotaBytes)} that ${holder} has for data`
}

const REMEDIES = {
  heap: 'a larger heap (--max-old-space-size)',
  volume: 'more space on the volume of its storage.dir, which must hold the data twice',
  memory: 'more memory (limits.memoryBytes)',
} as const

const remedyFor = (status: MemoryStatus): string =>
  `delete keys, or give ${status.limitedBy} ${REMEDIES[scarcestOf(status)]}`

/** Returns the warning for the node's log and for `status().unsafe`, or undefined below 80 % of the quota. */
export function memoryQuotaWarning(status: MemoryStatus): string | undefined {
  const level = levelAt(usedShare({ bytes: status.usedBytes, heapBytes: status.heapUsedBytes }, status))
  if (level === 'ok') return undefined
  const when = level === 'full' ? 'are refused' : 'will be refused at the quota'
  return `${quotaNameOf(status)}: the store uses ${describeMemory(status)}. Writes that add data ${when}: ${remedyFor(status)}${higherQuotaFor(status)}`
}

/** Tells a store that is above its quota, although its container could hold the data, what to set. */
function higherQuotaFor(status: MemoryStatus): string {
  const { usedBytes, quotaBytes, capacityBytes } = status
  if (scarcestOf(status) !== 'memory' || usedBytes <= quotaBytes || usedBytes >= capacityBytes) return ''
  return `. If nothing else needs the memory, set limits.memoryBytes to more than ${usedBytes}, and at most ${capacityBytes}`
}

/** @param after the use if `subject` were carried out. */
export function memoryFull(subject: string, after: MemoryStatus): ConcordError {
  const { limitedBy: member, ...details } = after
  const text = `${quotaNameOf(after)} quota exceeded: with ${subject}, the store would use ${describeMemory(after)}; ${remedyFor(after)}`
  return new ConcordError('MEMORY_FULL', text, { details: { member, ...details } })
}
