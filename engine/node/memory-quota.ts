/**
 * Keeps the data small enough for the smallest member. Every member holds all data in memory, and in snapshots on its
 * volume (the disk of its data directory). So the lowest quota of any member applies to the whole cluster. There are
 * two quotas: `quotaBytes` for all data, which memory or the volume sets, and `heapQuotaBytes` for the part on the
 * JavaScript heap.
 *
 * Each node checks the commands of its own callers before it proposes them (proposals.ts), and normally refuses a
 * command that would exceed a quota. The quotas are not checked when the log is applied, so a member with too much data
 * still starts, reads and deletes. Plugins may exceed a quota by a small allowance, a "reserve" (plugin-reserves.ts).
 *
 * The functions at the end of the file check larger changes, such as the restore of a backup. A backup is first staged,
 * which means that its bytes are stored as temporary keys of a plugin.
 *
 * The quotas come from the members' status reports, not from the log. So a member that restarts with more memory needs
 * no write to say so, and members of earlier versions, which report no quota, can take part. COMPAT(wire, 1d2f6fa6)
 */
import { ConcordError } from '../../core/errors.ts'
import {
  type Command,
  type MemoryUse,
  STAGED_PREFIX,
  USERS,
  addUse,
  decodeCommand,
  growthBy,
  growthOfRequests,
  memoryUse,
  memoryUseOfSpace,
  nextDueIn,
  noUse,
} from '../../core/machine/index.ts'
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import type { NodeState } from './node-state.ts'
import { PluginReserves, coveredByReserves, usesOfPluginSpaces, volumeReserveOf } from './plugin-reserves.ts'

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
/**
 * Working out what a command adds is costly, so it is skipped while the queued commands are smaller than the free
 * memory divided by this factor. A command adds at most about 16 times its size, so the commands that pass unexamined
 * take at most an eighth of what is free.
 */
const UNEXAMINED_FACTOR = 128
/**
 * What is added to `UNEXAMINED_FACTOR` for each index, and for a command with a request id. Both let a small command
 * take much memory. An array item of 3 bytes can get an index entry that repeats a key of 1024 bytes. A transaction of
 * 50 bytes can read 64 KiB, which the request table then keeps. With these factors, such commands take about 2 % of what
 * is free.
 */
const DERIVED_FACTOR = { index: 64, multiIndex: 16_384, requestId: 65_536 } as const
/** The leader proposes commands just to remove expired request ids if their table exceeds this share of what is free. */
const REQUESTS_SHARE = 1 / 100
/** It first waits this long after an id has expired, because in a busy store the next writes remove the id anyway. */
const REQUESTS_DELAY_MS = 1000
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

export const NO_MEMORY_LIMITS: MemoryLimits = {
  quotaBytes: Number.MAX_SAFE_INTEGER,
  heapQuotaBytes: Number.MAX_SAFE_INTEGER,
  capacityBytes: Number.MAX_SAFE_INTEGER,
}

/** The limits that another member has reported. */
export interface MemberLimits {
  readonly name: string
  readonly limits: MemoryLimits
}

export class MemoryQuota {
  /**
   * The limits that this node reports to the other members. They ignore unrelated files on its volume, because one
   * member's full disk must not stop the writes of the others.
   */
  own: MemoryLimits
  /** This node's limits for its own callers. Unlike `own`, they take the unrelated files on its volume into account. */
  #local: MemoryLimits
  /** This node's limits by memory alone, without its volume. */
  readonly #ofMemory: MemoryLimits
  readonly #node: NodeState
  readonly #onLevel: (level: MemoryLevel, status: MemoryStatus) => void
  /** How much the commands that passed `reserve` will add. A command counts until it is applied or given up. */
  readonly #pending = noUse()
  readonly #reserves: PluginReserves
  #others: readonly MemberLimits[] = []
  /** The limits in force: for each, the minimum over `#local` and `#others`. `setOthers` recomputes them. */
  #smallest: MemoryLimits
  #level: MemoryLevel = 'ok'
  /** The size of the data at the log index `#measuredAtIndex`. `#measure` sets both, together with `#freeBytes`. */
  #use = noUse()
  #measuredAtIndex = -1
  /** What `#use` leaves free, under the quota that has fewer bytes left. Negative beyond that quota. */
  #freeBytes = 0
  /** `UNEXAMINED_FACTOR`, raised for the present indexes. */
  #factor = UNEXAMINED_FACTOR

  constructor(
    node: NodeState,
    ownLimits: MemoryLimits,
    onLevel: (level: MemoryLevel, status: MemoryStatus) => void,
  ) {
    this.#node = node
    this.#reserves = new PluginReserves(node)
    this.own = this.#local = this.#ofMemory = this.#smallest = ownLimits
    this.#onLevel = onLevel
    this.#followVolume()
  }

  get status(): MemoryStatus {
    this.#measure()
    return this.#statusWith(this.#use)
  }

  /** What the smallest member can hold besides the data. */
  get spareBytes(): number {
    return this.#smallest.capacityBytes - this.#use.bytes
  }

  /**
   * Whether commands of this total size fit, whatever they contain, so that `reserve` can be skipped. Call this before
   * `reserve`, because it also brings the measurement up to date, on which `reserve` relies.
   */
  isFarFromQuota(queuedBytes: number, hasRequestId: boolean): boolean {
    if (this.#node.machine.appliedIndex !== this.#measuredAtIndex) this.#measure()
    return queuedBytes * (this.#factor + (hasRequestId ? DERIVED_FACTOR.requestId : 0)) < this.#freeBytes
  }

  /** Whether request ids that have expired by this cluster time take room that writes may need. */
  hasExpiredRequests(clusterTime: number): boolean {
    const { requests } = this.#node.machine
    if (nextDueIn(requests) + REQUESTS_DELAY_MS > clusterTime) return false
    return memoryUseOfSpace(requests).bytes > this.#freeBytes * REQUESTS_SHARE
  }

  /**
   * Returns `MEMORY_FULL` unless this process can hold its state and `heapBytes` more for an index that exists already.
   * Only the memory of the process counts, so that a full store or a lowered quota does not cost the node its indexes.
   */
  refusalOfIndex(heapBytes: number): ConcordError | undefined {
    const { machine, id } = this.#node
    const use = memoryUse(machine)
    const used = { usedBytes: use.bytes + heapBytes, heapUsedBytes: use.heapBytes + heapBytes }
    if (usedShare(used, this.#ofMemory) <= 1) return undefined
    const ownStatus = { ...used, ...this.#ofMemory, limitedBy: id.split('/')[0]! }
    const after = withLimitsOfHost(ownStatus, usesOfPluginSpaces(machine).values())
    return usedShare(used, after) > 1 ? memoryFull('this index', after) : undefined
  }

  /**
   * Checks that an encoded command fits, and sets aside the memory that it would add. Returns a function that releases
   * this memory, to be called when the command has been applied or given up. Returns undefined if the command adds
   * nothing.
   *
   * @throws `MEMORY_FULL`
   */
  reserve(encoded: Uint8Array): (() => void) | undefined {
    const command = decodeCommand(encoded)
    const { machine } = this.#node
    const ofData = growthBy(machine, command)
    const { bytes, heapBytes } = addUse(growthOfRequests(machine, command), ofData)
    const growth = { bytes: Math.max(0, bytes), heapBytes: Math.max(0, heapBytes) }
    if (growth.bytes === 0 && growth.heapBytes === 0) return undefined
    const after = addUse(addUse({ ...this.#use }, this.#pending), growth)
    const exceeds =
      (growth.bytes > 0 && after.bytes > this.#smallest.quotaBytes) ||
      (growth.heapBytes > 0 && after.heapBytes > this.#smallest.heapQuotaBytes)
    // The request table has a reserve too, so that a full store accepts some ids on writes that add nothing else.
    const addsData = ofData.bytes > 0 || ofData.heapBytes > 0
    const reserve = this.#reserves.of(command) ?? (addsData ? undefined : machine.requests.id)
    const isExempt = (): boolean =>
      isStaged(command) ||
      (reserve !== undefined && this.#reserves.hasRoom(reserve, growth, after, this.#smallest))
    if (exceeds && !isExempt()) throw memoryFull('this write', this.#statusWith(after))
    const totals =
      reserve === undefined ? [this.#pending] : [this.#pending, this.#reserves.pendingIn(reserve)]
    for (const total of totals) addUse(total, growth)
    return () => {
      for (const total of totals) addUse(total, growth, -1)
    }
  }

  /** Updates this node's limits from the current size of its volume. */
  #followVolume(): void {
    const volume = this.#node.ports.log?.volumeQuota?.()
    if (volume === undefined) return
    // Report the volume's quota in a field of its own, and keep `quotaBytes` at the memory limit. Each receiver takes
    // the minimum itself. If `quotaBytes` fell, an earlier version of Concord would delete the past values that it
    // keeps of keys. COMPAT(wire, 426ee756)
    this.own = { ...onVolume(this.#ofMemory, volume.quotaBytes), ...this.#ofMemory }
    const local = onVolume(this.#ofMemory, volume.quotaBesideOthersBytes)
    if (local.volumeQuotaBytes === this.#local.volumeQuotaBytes) return
    this.#local = local
    this.setOthers(this.#others)
  }

  /** Called at every tick: follows the size of the volume, and reports when the level of use changes. */
  check(): void {
    this.#followVolume()
    this.#measure()
    const share = usedShare(
      { usedBytes: this.#use.bytes, heapUsedBytes: this.#use.heapBytes },
      this.#smallest,
    )
    if (this.#level === levelAt(share) || this.#level === levelAt(share + HYSTERESIS)) return
    this.#level = levelAt(share)
    this.#onLevel(this.#level, this.#statusWith(this.#use))
  }

  #measure(): void {
    const machine = this.#node.machine
    const { quotaBytes, heapQuotaBytes } = this.#smallest
    this.#use = memoryUse(machine)
    this.#measuredAtIndex = machine.appliedIndex
    this.#factor = UNEXAMINED_FACTOR
    for (const { definition } of machine.indexes.values())
      this.#factor += definition.multi ? DERIVED_FACTOR.multiIndex : DERIVED_FACTOR.index
    this.#freeBytes = Math.min(quotaBytes - this.#use.bytes, heapQuotaBytes - this.#use.heapBytes)
  }

  /** Takes the limits that the other members have reported, and recomputes the limits in force. */
  setOthers(others: readonly MemberLimits[]): void {
    this.#others = others
    const all = [this.#local, ...others.map(({ limits }) => limits)]
    const least = (bytesOf: (limits: MemoryLimits) => number): number => Math.min(...all.map(bytesOf))
    const ofMemory = {
      quotaBytes: least((limits) => limits.memoryQuotaBytes ?? limits.quotaBytes),
      heapQuotaBytes: least((limits) => limits.heapQuotaBytes),
      capacityBytes: least((limits) => limits.capacityBytes),
    }
    this.#smallest = onVolume(
      ofMemory,
      least((limits) => limits.volumeQuotaBytes ?? Infinity),
    )
    this.#measure()
  }

  #statusWith({ bytes: usedBytes, heapBytes: heapUsedBytes }: MemoryUse): MemoryStatus {
    const used = { usedBytes, heapUsedBytes }
    let fullest = { name: this.#node.id.split('/')[0]!, share: usedShare(used, this.#local) }
    for (const { name, limits } of this.#others) {
      const share = usedShare(used, onVolume(limits, limits.volumeQuotaBytes ?? Infinity))
      if (share > fullest.share) fullest = { name, share }
    }
    return { ...used, ...this.#smallest, limitedBy: fullest.name }
  }
}

/**
 * Combines limits by memory with the quota of a volume. Ignores a quota that is no safe integer: Infinity stands for
 * "no volume", and some network file systems report exabytes.
 */
function onVolume(limits: MemoryLimits, volumeQuotaBytes: number): MemoryLimits {
  if (!Number.isSafeInteger(volumeQuotaBytes)) return limits
  const quotaBytes = Math.min(limits.quotaBytes, volumeQuotaBytes)
  return { ...limits, quotaBytes, memoryQuotaBytes: limits.quotaBytes, volumeQuotaBytes }
}

/**
 * Whether a command stages a part of a backup. The quota does not apply to it, because the restore will replace the
 * data, and checks the size of its result itself.
 */
const isStaged = (command: Command): boolean =>
  command.header.space !== USERS && command.kind === 'put' && command.key.startsWith(STAGED_PREFIX)

type Used = Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'>

/** The used share of whichever of the two quotas is fuller. It is 1 when that quota is reached. */
const usedShare = (used: Used, limits: MemoryLimits): number =>
  Math.max(used.usedBytes / limits.quotaBytes, used.heapUsedBytes / limits.heapQuotaBytes)

const levelAt = (share: number): MemoryLevel =>
  share >= FULL_SHARE ? 'full' : share >= HIGH_SHARE ? 'high' : 'ok'

const inMiB = (bytes: number): string => `${Math.round((bytes / 1024 / 1024) * 10) / 10} MiB`

const isHeapFuller = (status: MemoryStatus): boolean =>
  status.heapUsedBytes / status.heapQuotaBytes > status.usedBytes / status.quotaBytes

const isOfVolume = (status: MemoryStatus): boolean =>
  status.quotaBytes === status.volumeQuotaBytes && !isHeapFuller(status)

/** Describes the use of the fuller quota, for example as `41 MiB of the 48 MiB that n2 has for data`. */
export function describeMemory(status: MemoryStatus): string {
  const { usedBytes, quotaBytes, heapUsedBytes, heapQuotaBytes, limitedBy } = status
  return isHeapFuller(status)
    ? `${inMiB(heapUsedBytes)} of the ${inMiB(heapQuotaBytes)} of heap that ${limitedBy} has for keys and indexes`
    : `${inMiB(usedBytes)} of the ${inMiB(quotaBytes)} that ${isOfVolume(status) ? 'the volume of ' : ''}${limitedBy} has for data`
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
function memoryFull(subject: string, after: MemoryStatus): ConcordError {
  const { limitedBy: member, ...details } = after
  const text = `${isOfVolume(after) ? 'volume' : 'memory'} quota exceeded: with ${subject}, the store would use ${describeMemory(after)}; ${remedyFor(after)}`
  return new ConcordError('MEMORY_FULL', text, { details: { member, ...details } })
}

/**
 * Raises the memory quotas to what a store can really grow to, through the reserves of plugins and `OVERSHOOT_SHARE`. A
 * restore is checked against these limits, so that a full store can restore its own backup. The volume is left to
 * `checkFitsVolume`.
 *
 * @param ofPlugins the size of each part of the data that has a reserve of its own.
 */
export function withReserves(status: MemoryStatus, ofPlugins: Iterable<MemoryUse>): MemoryStatus {
  const { bytes, heapBytes } = coveredByReserves(ofPlugins, status)
  const most = (quota: number, covered: number): number => Math.floor(quota * (1 + OVERSHOOT_SHARE) + covered)
  return {
    ...status,
    quotaBytes: most(status.memoryQuotaBytes ?? status.quotaBytes, bytes),
    heapQuotaBytes: most(status.heapQuotaBytes, heapBytes),
  }
}

/**
 * Like `withReserves`, for a backup that becomes the first state of a new cluster. A cluster has held that data before,
 * so a low configured quota does not refuse it, just as it does not keep a node from starting. The limits are based on
 * `capacityBytes`: a member's default quota, which depends on its memory, or its configured quota if that is higher.
 */
export function withLimitsOfHost(status: MemoryStatus, ofPlugins: Iterable<MemoryUse>): MemoryStatus {
  const limits = withReserves(
    { ...status, quotaBytes: status.capacityBytes, memoryQuotaBytes: undefined },
    ofPlugins,
  )
  return { ...limits, capacityBytes: limits.quotaBytes }
}

/**
 * Checks that a change fits whose size `reserve` cannot tell from its command, such as a restore or a new index.
 *
 * @param subject names the change in the error.
 * @param after the use when the change is complete.
 * @param peak the use while it runs, which may exceed a configured quota as long as the process can hold it.
 * @throws `MEMORY_FULL`
 */
export function checkFits(subject: string, status: MemoryStatus, after: MemoryUse, peak: MemoryUse): void {
  const final = { ...status, usedBytes: after.bytes, heapUsedBytes: after.heapBytes }
  if (usedShare(final, status) > 1) throw memoryFull(subject, final)
  const { capacityBytes: quotaBytes } = status
  const meanwhile = { ...status, usedBytes: peak.bytes, heapUsedBytes: peak.heapBytes, quotaBytes }
  if (usedShare(meanwhile, meanwhile) > 1) throw memoryFull(`${subject} in progress`, meanwhile)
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
  const { limitedBy: _, ...details } = status
  const { volumeQuotaBytes: quotaBytes = Infinity } = status
  // Allow one reserve beyond the quota, so that a store at its quota can restore a small backup.
  const mostBytes = quotaBytes + volumeReserveOf(quotaBytes)
  // The quota leaves room for two copies of the data, so what is on the volume at the same time counts by half.
  const usedBytes = Math.max(afterBytes, (heldBytes + afterBytes) / 2, heldBytes - STAGED_LOG_BYTES)
  if (usedBytes <= mostBytes) return
  const text =
    `volume quota exceeded: this restore needs more than the ${inMiB(quotaBytes)} that the smallest volume of a storage.dir has ` +
    'for data. A volume holds the old data, the backup and the new data at once: enlarge it, or first delete the keys'
  throw new ConcordError('MEMORY_FULL', text, { details: { ...details, quotaBytes, usedBytes } })
}
