/**
 * Lets plugins write a little even when the store has reached its memory quota. Otherwise a full store could not revoke
 * a token, take a backup or grant a lock. memory-quota.ts asks this file before it refuses a command.
 *
 * The allowance is called a reserve. It is normally 1/32 of the quota, and at least 1 MiB. A plugin has two reserves,
 * so that a flood of writes to one leaves room in the other:
 *
 * - One is for its space, the separate keyspace that belongs to the plugin. In a full store, the plugin can add to
 *   its space as long as the whole space fits into the reserve. With a quota of 64 MiB, that is 2 MiB.
 * - One is for its records: keys that the plugin keeps among the users' keys, such as the entries of a lock's queue.
 *
 * A store has a second quota for the part of its data that is on the JavaScript heap. So a reserve also has two sizes:
 * one for all bytes, and one for the bytes on the heap.
 *
 * The data must also fit on each member's volume, the disk that holds its log and snapshots. A small volume therefore
 * lowers the quota for all bytes.
 */
import type { MemoryLimits } from '../../core/api/status.ts'
import { openEncoded } from '../../core/codec/decode-value.ts'
import { type DeclaredRecords, pluginOfRecord } from '../../core/hooks/builtin-records.ts'
import {
  type Command,
  FACTS,
  type Machine,
  type MemoryUse,
  USERS,
  addUse,
  memoryUseOfPrefix,
  memoryUseOfSpace,
  noUse,
  opsOf,
} from '../../core/machine/index.ts'
import type { NodeState } from './node-state.ts'

const RESERVE_SHARE = 1 / 32
const MIN_RESERVE_BYTES = 1024 * 1024
/**
 * One reserve lets a store exceed the quota of its volume by at most this much. The excess takes disk space that is
 * meant for the log, and that space does not grow with the volume.
 */
const MAX_VOLUME_RESERVE_BYTES = 8 * MIN_RESERVE_BYTES

/** The size of one reserve if the store is limited by its volume. `quotaBytes` is the quota of that volume. */
export const volumeReserveOf = (quotaBytes: number): number =>
  Math.max(MIN_RESERVE_BYTES, Math.min(quotaBytes * RESERVE_SHARE, MAX_VOLUME_RESERVE_BYTES))

/**
 * The size of one reserve. It is cut so that the quota plus the reserve is at most `MAX_VOLUME_RESERVE_BYTES` above the
 * quota of the volume.
 */
const reserveOf = ({ quotaBytes, heapQuotaBytes, volumeQuotaBytes = Infinity }: MemoryLimits): MemoryUse => ({
  bytes: Math.max(
    MIN_RESERVE_BYTES,
    Math.min(quotaBytes * RESERVE_SHARE, volumeQuotaBytes - quotaBytes + MAX_VOLUME_RESERVE_BYTES),
  ),
  heapBytes: Math.max(MIN_RESERVE_BYTES, heapQuotaBytes * RESERVE_SHARE),
})

const fits = (use: MemoryUse, room: MemoryUse): boolean =>
  use.bytes <= room.bytes && use.heapBytes <= room.heapBytes

/**
 * Returns how much of the plugins' data can lie beyond the quota: the sum of `uses`, each capped at one reserve.
 *
 * @param uses the size of each part of the data that has a reserve of its own, such as a plugin's space.
 */
export function coveredByReserves(uses: Iterable<MemoryUse>, limits: MemoryLimits): MemoryUse {
  const reserve = reserveOf(limits)
  const covered = noUse()
  for (const { bytes, heapBytes } of uses) {
    covered.bytes += Math.min(bytes, reserve.bytes)
    covered.heapBytes += Math.min(heapBytes, reserve.heapBytes)
  }
  return covered
}

/** The use of each plugin's space, by the id of the space. */
export function usesOfPluginSpaces(machine: Machine): Map<number, MemoryUse> {
  const spaces = [...machine.spaces.values()].filter(({ id }) => id !== USERS && id !== FACTS)
  return new Map(spaces.map((space) => [space.id, memoryUseOfSpace(space)]))
}

/** Identifies a reserve: by the id of the space for a plugin's space, and by the plugin's name for its records. */
export type Reserve = number | string

export class PluginReserves {
  readonly #node: Pick<NodeState, 'machine' | 'limits'>
  /** By reserve, how much its commands that are not applied yet will add. */
  readonly #pending = new Map<Reserve, MemoryUse>()
  /** The use below the prefixes of each plugin's records, at the applied index `#scannedAtIndex`. */
  readonly #scanned = new Map<string, MemoryUse>()
  #scannedAtIndex = -1

  constructor(node: Pick<NodeState, 'machine' | 'limits'>) {
    this.#node = node
  }

  get #kinds(): readonly DeclaredRecords[] {
    return this.#node.limits.records ?? []
  }

  /**
   * Returns the reserve that a command may use. A command on the users' keys has one only if all values that it writes
   * are records of the same plugin.
   */
  of(command: Command): Reserve | undefined {
    if (command.header.space !== USERS) return command.header.space
    const plugins = new Set<string | undefined>()
    for (const op of opsOf(command)) {
      if (op.op === 'increment') return undefined
      if (op.op !== 'put') continue
      const { buffer, from, to } = op.value
      plugins.add(pluginOfRecord(this.#kinds, op.key, () => openEncoded(buffer, from, to)))
    }
    return plugins.size === 1 ? [...plugins][0] : undefined
  }

  /** Returns the running total of what the reserve's unapplied commands will add. The caller updates it in place. */
  pendingIn(reserve: Reserve): MemoryUse {
    return this.#pending.getOrInsertComputed(reserve, noUse)
  }

  /**
   * Whether a command that adds `growth` still fits into its reserve.
   *
   * @param after the use of the whole store, including this command and all pending commands.
   */
  hasRoom(reserve: Reserve, growth: MemoryUse, after: MemoryUse, limits: MemoryLimits): boolean {
    const spaces = usesOfPluginSpaces(this.#node.machine)
    for (const [id, use] of spaces) addUse(use, this.pendingIn(id))
    const room = reserveOf(limits)
    if (typeof reserve === 'number') return fits(addUse(spaces.get(reserve) ?? noUse(), growth), room)
    // No counter tracks the size of a plugin's records, so judge by the size of the whole store. Allow it the quota,
    // one reserve for the records, and as much of the plugins' spaces as their own reserves cover.
    addUse(room, { bytes: limits.quotaBytes, heapBytes: limits.heapQuotaBytes })
    if (fits(after, addUse(room, coveredByReserves(spaces.values(), limits)))) return true
    // The store is even larger than that, perhaps because its quota was lowered. Measure the records by a scan after
    // all, but allow only the smallest reserve, so that the scan stays short.
    const used = addUse(addUse({ ...this.#belowPrefixesOf(reserve) }, this.pendingIn(reserve)), growth)
    return used.bytes <= MIN_RESERVE_BYTES
  }

  /** Measures the keys below the prefixes of a plugin's records. The scan stops once it is past `MIN_RESERVE_BYTES`. */
  #belowPrefixesOf(plugin: string): MemoryUse {
    const { users, appliedIndex } = this.#node.machine
    if (appliedIndex !== this.#scannedAtIndex) this.#scanned.clear()
    this.#scannedAtIndex = appliedIndex
    if (!this.#scanned.has(plugin)) {
      const use = noUse()
      for (const kind of this.#kinds)
        if (kind.plugin === plugin)
          addUse(use, memoryUseOfPrefix(users, kind.prefix, MIN_RESERVE_BYTES - use.bytes))
      this.#scanned.set(plugin, use)
    }
    return this.#scanned.get(plugin)!
  }
}
