/**
 * Keeps the state within the memory and the volume of the smallest member. Every member holds all data, so each node refuses
 * the commands of its own callers that would exceed that quota, before they are proposed. Nothing is refused when the log
 * is applied: a member with too much data still starts, reads and deletes.
 *
 * The quotas come from the members' status reports, not from the log: a member that restarts with more memory needs
 * no write to say so, and members of earlier versions, which report none, can take part. COMPAT(wire, 1d2f6fa6)
 */
import { ConcordError } from '../errors.ts'
import {
  type Command,
  type MemoryUse,
  STAGED_PREFIX,
  USERS,
  addUse,
  decodeCommand,
  growthBy,
  memoryUse,
  noUse,
} from '../machine/index.ts'
import type { MemoryLimits, MemoryStatus } from '../api/types.ts'
import type { NodeState } from './node-state.ts'
import { PluginReserves, coveredByReserves, volumeReserveOf } from './plugin-reserves.ts'

/** `full` begins before 100 %, because the last bytes stay free when every write is larger than they are. */
export type MemoryLevel = 'ok' | 'high' | 'full'

const HIGH_SHARE = 0.8
const FULL_SHARE = 0.99
/** A level is left only this far below its share, so that use around a threshold does not fill the node's log. */
const HYSTERESIS = 0.02
/**
 * Commands are examined only when the queued ones times this exceed the free memory. A command adds at most about 16
 * times its size, so those that pass unexamined take at most an eighth of what is free.
 */
const UNEXAMINED_FACTOR = 128
/** For the writes that several nodes had accepted when a store became full, and for the errors of an estimate. */
const OVERSHOOT_SHARE = 1 / 100

/** Beyond the quota of a volume no snapshot fits, so staged data stays in the log, which by default may have 512 MiB. */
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
  /** What this node reports. Other files on its volume do not count: one member's full disk must not stop the others' writes. */
  own: MemoryLimits
  /** The limits for this node's callers, in which those files count. */
  #local: MemoryLimits
  readonly #ofMemory: MemoryLimits
  readonly #node: NodeState
  readonly #onLevel: (level: MemoryLevel, status: MemoryStatus) => void
  /** The growth of the examined commands that are not applied yet. */
  readonly #pending = noUse()
  readonly #reserves: PluginReserves
  #others: readonly MemberLimits[] = []
  #smallest: MemoryLimits
  #level: MemoryLevel = 'ok'
  #use = noUse()
  #measuredAtIndex = -1
  #freeBytes = 0

  constructor(
    node: NodeState,
    own: MemoryLimits,
    onLevel: (level: MemoryLevel, status: MemoryStatus) => void,
  ) {
    this.#node = node
    this.#reserves = new PluginReserves(node)
    this.own = this.#local = this.#ofMemory = this.#smallest = own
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

  /** Whether commands of this size in total fit, whatever they are. Called for every command. */
  isFarFromQuota(queuedBytes: number): boolean {
    if (this.#node.machine.appliedIndex !== this.#measuredAtIndex) this.#measure()
    return queuedBytes * UNEXAMINED_FACTOR < this.#freeBytes
  }

  /**
   * Sets aside the memory that an encoded command would add. Returns the function that releases it, to be called when
   * the command has been applied or given up; undefined when it adds nothing.
   *
   * @throws `MEMORY_FULL`
   */
  reserve(encoded: Uint8Array): (() => void) | undefined {
    const command = decodeCommand(encoded)
    const { bytes, heapBytes } = growthBy(this.#node.machine, command)
    const growth = { bytes: Math.max(0, bytes), heapBytes: Math.max(0, heapBytes) }
    if (growth.bytes === 0 && growth.heapBytes === 0) return undefined
    const after = addUse(addUse({ ...this.#use }, this.#pending), growth)
    const exceeds =
      (growth.bytes > 0 && after.bytes > this.#smallest.quotaBytes) ||
      (growth.heapBytes > 0 && after.heapBytes > this.#smallest.heapQuotaBytes)
    const reserve = this.#reserves.of(command)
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

  #followVolume(): void {
    const volume = this.#node.ports.log?.volumeQuota?.()
    if (volume === undefined) return
    // An earlier version would delete kept versions if `quotaBytes` fell, so each receiver takes the minimum. COMPAT(wire, 426ee756)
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
    this.#freeBytes = Math.min(quotaBytes - this.#use.bytes, heapQuotaBytes - this.#use.heapBytes)
  }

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

/** Adds the quota of a volume to limits by memory. Some network file systems report exabytes. */
function onVolume(limits: MemoryLimits, volumeQuotaBytes: number): MemoryLimits {
  if (!Number.isSafeInteger(volumeQuotaBytes)) return limits
  const quotaBytes = Math.min(limits.quotaBytes, volumeQuotaBytes)
  return { ...limits, quotaBytes, memoryQuotaBytes: limits.quotaBytes, volumeQuotaBytes }
}

/** A restore replaces the data, and checks the size of its result itself. */
const isStaged = (command: Command): boolean =>
  command.header.space !== USERS && command.kind === 'put' && command.key.startsWith(STAGED_PREFIX)

type Used = Pick<MemoryStatus, 'usedBytes' | 'heapUsedBytes'>

/** Of the two quotas, the used share of the fuller one: 1 when it is reached. */
const usedShare = (used: Used, limits: MemoryLimits): number =>
  Math.max(used.usedBytes / limits.quotaBytes, used.heapUsedBytes / limits.heapQuotaBytes)

const levelAt = (share: number): MemoryLevel =>
  share >= FULL_SHARE ? 'full' : share >= HIGH_SHARE ? 'high' : 'ok'

const inMiB = (bytes: number): string => `${Math.round((bytes / 1024 / 1024) * 10) / 10} MiB`

const isHeapFuller = (status: MemoryStatus): boolean =>
  status.heapUsedBytes / status.heapQuotaBytes > status.usedBytes / status.quotaBytes

const isOfVolume = (status: MemoryStatus): boolean =>
  status.quotaBytes === status.volumeQuotaBytes && !isHeapFuller(status)

/** `41 MiB of the 48 MiB that n2 has for data`, about the fuller of the two quotas. */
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

/** For the node's log and `status().unsafe`; undefined below 80 % of the quota. */
export function memoryQuotaWarning(status: MemoryStatus): string | undefined {
  const level = levelAt(usedShare(status, status))
  if (level === 'ok') return undefined
  const when = level === 'full' ? 'are refused' : 'will be refused at the quota'
  return `${isOfVolume(status) ? 'volume' : 'memory'}: the store uses ${describeMemory(status)}. Writes that add data ${when}: ${remedyFor(status)}`
}

/** @param after the use if `what` were carried out. */
function memoryFull(what: string, after: MemoryStatus): ConcordError {
  const { limitedBy: member, ...details } = after
  const text = `${isOfVolume(after) ? 'volume' : 'memory'} quota exceeded: with ${what}, the store would use ${describeMemory(after)}; ${remedyFor(after)}`
  return new ConcordError('MEMORY_FULL', text, { details: { member, ...details } })
}

/**
 * What a store under these quotas by memory can grow to, so that it can restore its own backup.
 *
 * @param ofPlugins the parts of the data that have a reserve each.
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
 * The limits for data that a cluster has held before: as at a start, a configured quota does not apply. They are what a store
 * can grow to under the default quotas, which the memory of the members determines.
 */
export function withLimitsOfHost(status: MemoryStatus, ofPlugins: Iterable<MemoryUse>): MemoryStatus {
  const limits = withReserves(
    { ...status, quotaBytes: status.capacityBytes, memoryQuotaBytes: undefined },
    ofPlugins,
  )
  return { ...limits, capacityBytes: limits.quotaBytes }
}

/**
 * Checks a change that is too large for `reserve` to judge by its command.
 *
 * @param after the use when it is complete.
 * @param peak the use while it runs, which may exceed a configured quota as long as the process can hold it.
 * @throws `MEMORY_FULL`
 */
export function checkFits(what: string, status: MemoryStatus, after: MemoryUse, peak: MemoryUse): void {
  const final = { ...status, usedBytes: after.bytes, heapUsedBytes: after.heapBytes }
  if (usedShare(final, status) > 1) throw memoryFull(what, final)
  const { capacityBytes: quotaBytes } = status
  const meanwhile = { ...status, usedBytes: peak.bytes, heapUsedBytes: peak.heapBytes, quotaBytes }
  if (usedShare(meanwhile, meanwhile) > 1) throw memoryFull(`${what} in progress`, meanwhile)
}

/**
 * Checks that a restore leaves the smallest volume room for a snapshot. Until that is taken, the volume holds the old data and the
 * staged backup.
 *
 * @param heldBytes the old data and the staged backup.
 * @param afterBytes the data afterwards, whether the restore succeeds or not.
 * @throws `MEMORY_FULL`
 */
export function checkFitsVolume(status: MemoryStatus, heldBytes: number, afterBytes: number): void {
  const { limitedBy: _, ...details } = status
  const { volumeQuotaBytes: quotaBytes = Infinity } = status
  // The reserve lets a store at its quota restore a small backup.
  const mostBytes = quotaBytes + volumeReserveOf(quotaBytes)
  const usedBytes = Math.max(afterBytes, (heldBytes + afterBytes) / 2, heldBytes - STAGED_LOG_BYTES)
  if (usedBytes <= mostBytes) return
  const text =
    `volume quota exceeded: this restore needs more than the ${inMiB(quotaBytes)} that the smallest volume of a storage.dir has ` +
    'for data. A volume holds the old data, the backup and the new data at once: enlarge it, or first delete the keys'
  throw new ConcordError('MEMORY_FULL', text, { details: { ...details, quotaBytes, usedBytes } })
}
