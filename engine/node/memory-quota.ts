/**
 * Keeps the data small enough for the smallest member (quota-limits.ts). There are two quotas: `quotaBytes` for all
 * data, and `heapQuotaBytes` for the part on the JavaScript heap.
 *
 * Each node checks the commands of its own callers before it proposes them (propose.ts), and normally refuses a
 * command that would exceed a quota. The quotas are not checked when the log is applied, so a member with too much data
 * still starts, reads and deletes. Plugins may exceed a quota by a small allowance, a "reserve" (plugin-reserves.ts).
 */
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import type { ConcordError } from '../../core/errors.ts'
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
import { FreeMemory } from './free-memory.ts'
import { withLimitsOfHost } from './large-changes.ts'
import type { NodeState } from './node-state.ts'
import { PluginReserves, type Reserve, usesOfPluginSpaces } from './plugin-reserves.ts'
import { type MemberLimits, QuotaLimits } from './quota-limits.ts'
import { type MemoryLevel, exceeds, memoryFull, nextLevel, usedOf, usedShare } from './quota-reports.ts'

/** The leader proposes commands just to remove expired request ids if their table exceeds this share of what is free. */
const REQUESTS_SHARE = 1 / 100
/** It first waits this long after an id has expired, because in a busy store the next writes remove the id anyway. */
const REQUESTS_DELAY_MS = 1000

type LevelListener = (level: MemoryLevel, status: MemoryStatus) => void

/**
 * `#free` caches the size of the data, and what that leaves under the limits. It is renewed by one rule:
 *
 * - Whatever changes `#limits` or reports the use measures anew (`#measure`).
 * - A check of a command measures only if an entry has been applied since (`catchUp`), because it runs for every write.
 * - `spareBytes` and `hasExpiredRequests` take the last measurement, which `check` renews at every tick.
 */
export class MemoryQuota {
  readonly #node: NodeState
  readonly #limits: QuotaLimits
  readonly #free = new FreeMemory()
  readonly #reserves: PluginReserves
  /** How much the commands that passed `allocate` will add. A command counts until it is applied or given up. */
  readonly #pending = noUse()
  readonly #onLevel: LevelListener
  /** The level that `#onLevel` was last told. */
  #level: MemoryLevel = 'ok'

  constructor(node: NodeState, limitsOfProcess: MemoryLimits, onLevel: LevelListener) {
    this.#node = node
    this.#limits = new QuotaLimits(limitsOfProcess)
    this.#reserves = new PluginReserves(node)
    this.#onLevel = onLevel
    this.#followVolume()
    if (this.#limits.inForce.volumeQuotaBytes !== undefined) this.#measure()
  }

  /** The limits that this node reports to the other members. */
  get reportedLimits(): MemoryLimits {
    return this.#limits.reported
  }

  /** What the smallest member can hold besides the data, as last measured. */
  get spareBytes(): number {
    return this.#limits.inForce.capacityBytes - this.#free.use.bytes
  }

  /** Unlike the checks of commands, the status includes the old records of open transactions. */
  measureStatus(): MemoryStatus {
    this.#measure()
    return this.#statusOf(sumOf(this.#free.use, this.#node.machine.users.oldRecords))
  }

  /**
   * The status by which plugins size their data. It leaves out the old records of transactions. On PostgreSQL, a small
   * process gets the limits of the larger ones in `store`, because it would otherwise evict their caches and past values.
   */
  statusForPlugins(): { store: MemoryStatus; ownLimits?: MemoryLimits } {
    this.#measure()
    const status = this.#statusOf(this.#free.use)
    const limits = this.#node.memoryGuard?.limitsOfLarger
    if (limits === undefined) return { store: status }
    const store = { ...usedOf(this.#free.use), ...limits, limitedBy: status.limitedBy }
    return { store, ownLimits: this.#limits.inForce }
  }

  /** Takes the limits that the other members have reported. */
  setOthers(others: readonly MemberLimits[]): void {
    this.#limits.setOthers(others)
    this.#measure()
  }

  /** Called at every tick: follows the size of the volume, and reports when the level of use changes. */
  check(): void {
    this.#followVolume()
    this.#measure()
    const { use } = this.#free
    const level = nextLevel(this.#level, usedShare(use, this.#limits.inForce))
    if (level === this.#level) return
    this.#level = level
    this.#onLevel(level, this.#statusOf(use))
  }

  /** Whether commands of this total size fit, whatever they contain, so that the costly `allocate` can be skipped. */
  isFarFromQuota(queuedBytes: number, hasRequestId: boolean): boolean {
    this.#free.catchUp(this.#node.machine, this.#limits.inForce)
    return this.#free.certainlyFits(queuedBytes, hasRequestId)
  }

  /**
   * Checks that an encoded command fits, and sets aside the memory that it would add. Returns a function that releases
   * this memory, to be called when the command has been applied or given up. Returns undefined if the command adds
   * nothing.
   *
   * @throws `MEMORY_FULL`
   */
  allocate(encoded: Uint8Array): (() => void) | undefined {
    const command = decodeCommand(encoded)
    const { machine } = this.#node
    this.#free.catchUp(machine, this.#limits.inForce)
    const dataGrowth = growthBy(machine, command)
    const { bytes, heapBytes } = sumOf(dataGrowth, growthOfRequests(machine, command))
    const growth = { bytes: Math.max(0, bytes), heapBytes: Math.max(0, heapBytes) }
    if (!isGrowth(growth)) return undefined

    const reserve = this.#reserveFor(command, dataGrowth)
    const after = sumOf(this.#free.use, this.#pending, growth)
    if (!isStaged(command) && !this.#hasRoom(growth, after, reserve))
      throw memoryFull('this write', this.#statusOf(after))

    this.#countAsPending(growth, reserve, 1)
    return () => this.#countAsPending(growth, reserve, -1)
  }

  /** Returns the reserve from which a command may take room beyond the quota, if there is one. */
  #reserveFor(command: Command, dataGrowth: MemoryUse): Reserve | undefined {
    const pluginReserve = this.#reserves.of(command)
    if (pluginReserve !== undefined) return pluginReserve
    // The request table has a reserve too, so that a full store accepts some ids on writes that add nothing else.
    return isGrowth(dataGrowth) ? undefined : this.#node.machine.requests.id
  }

  /** @param after the use of the whole store, including `growth` and all pending commands. */
  #hasRoom(growth: MemoryUse, after: MemoryUse, reserve: Reserve | undefined): boolean {
    const limits = this.#limits.inForce
    const exceedsQuota = growth.bytes > 0 && after.bytes > limits.quotaBytes
    const exceedsHeapQuota = growth.heapBytes > 0 && after.heapBytes > limits.heapQuotaBytes
    if (!exceedsQuota && !exceedsHeapQuota) return true
    return reserve !== undefined && this.#reserves.hasRoom(reserve, growth, after, limits)
  }

  /** Adds a command's growth to the pending totals, or with `sign` -1 takes it out again. */
  #countAsPending(growth: MemoryUse, reserve: Reserve | undefined, sign: 1 | -1): void {
    addUse(this.#pending, growth, sign)
    if (reserve !== undefined) addUse(this.#reserves.pendingIn(reserve), growth, sign)
  }

  /** Whether request ids that have expired by this cluster time take room that writes may need. */
  hasExpiredRequests(clusterTime: number): boolean {
    const { requests } = this.#node.machine
    if (nextDueIn(requests) + REQUESTS_DELAY_MS > clusterTime) return false
    return memoryUseOfSpace(requests).bytes > this.#free.bytes * REQUESTS_SHARE
  }

  /**
   * Returns `MEMORY_FULL` unless this process can hold its state and `heapBytes` more for an index that exists already.
   * Only the memory of the process counts, so that a full store or a lowered quota does not cost the node its indexes.
   */
  refusalOfIndex(heapBytes: number): ConcordError | undefined {
    const { machine } = this.#node
    const { ofProcess } = this.#limits
    const after = sumOf(memoryUse(machine), { bytes: heapBytes, heapBytes })
    if (!exceeds(after, ofProcess)) return undefined
    const ofHost = withLimitsOfHost(ofProcess, usesOfPluginSpaces(machine).values())
    if (!exceeds(after, ofHost)) return undefined
    return memoryFull('this index', { ...usedOf(after), ...ofHost, limitedBy: this.#nodeName })
  }

  #followVolume(): void {
    const volume = this.#node.ports.log?.volumeQuota?.()
    if (volume !== undefined) this.#limits.setVolume(volume)
  }

  #measure(): void {
    this.#free.measure(this.#node.machine, this.#limits.inForce)
  }

  #statusOf(use: MemoryUse): MemoryStatus {
    return this.#limits.statusOf(use, this.#nodeName)
  }

  get #nodeName(): string {
    return this.#node.id.split('/')[0]!
  }
}

const sumOf = (...uses: MemoryUse[]): MemoryUse => uses.reduce((sum, use) => addUse(sum, use), noUse())

const isGrowth = ({ bytes, heapBytes }: MemoryUse): boolean => bytes > 0 || heapBytes > 0

/**
 * Whether a command stores a part of a backup for a restore. The quota does not apply to it, because the restore will replace the
 * data, and checks the size of its result itself.
 */
const isStaged = (command: Command): boolean =>
  command.header.space !== USERS && command.kind === 'put' && command.key.startsWith(STAGED_PREFIX)
