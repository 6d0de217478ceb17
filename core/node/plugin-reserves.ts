/**
 * What plugins may store at the memory quota: revocations, backups and locks need writes. A plugin has one reserve for its space,
 * and one for its records among the users' keys, so that a flood in the one leaves room in the other.
 */
import type { MemoryLimits } from '../api/types.ts'
import { openEncoded } from '../codec/decode-value.ts'
import { type DeclaredRecords, pluginOfRecord } from '../hooks/builtin-records.ts'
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
} from '../machine/index.ts'
import type { NodeState } from './node-state.ts'

const RESERVE_SHARE = 1 / 32
const MIN_RESERVE_BYTES = 1024 * 1024
/** Beyond the quota of a volume, reserves take the space of the log, which does not grow with the volume. */
const MAX_VOLUME_RESERVE_BYTES = 8 * MIN_RESERVE_BYTES

/** How far one reserve may take a store beyond this quota of its volume. */
export const volumeReserveOf = (quotaBytes: number): number =>
  Math.max(MIN_RESERVE_BYTES, Math.min(quotaBytes * RESERVE_SHARE, MAX_VOLUME_RESERVE_BYTES))

/** The size of one reserve. */
const reserveOf = ({ quotaBytes, heapQuotaBytes, volumeQuotaBytes = Infinity }: MemoryLimits): MemoryUse => ({
  bytes: Math.max(
    MIN_RESERVE_BYTES,
    Math.min(quotaBytes * RESERVE_SHARE, volumeQuotaBytes - quotaBytes + MAX_VOLUME_RESERVE_BYTES),
  ),
  heapBytes: Math.max(MIN_RESERVE_BYTES, heapQuotaBytes * RESERVE_SHARE),
})

const fits = (use: MemoryUse, room: MemoryUse): boolean =>
  use.bytes <= room.bytes && use.heapBytes <= room.heapBytes

/** How far these uses, of which each has its own reserve, may have taken a store beyond its quota. */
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

/** A reserve: the id of a plugin's space, or the name of the plugin whose records it is for. */
export type Reserve = number | string

export class PluginReserves {
  readonly #node: Pick<NodeState, 'machine' | 'limits'>
  /** The growth of the commands that are not applied yet. */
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

  /** The reserve that a command may use; undefined if it writes a value of the application. */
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

  /** The growth of the reserve's commands that are not applied yet. The caller keeps it up to date. */
  pendingIn(reserve: Reserve): MemoryUse {
    if (!this.#pending.has(reserve)) this.#pending.set(reserve, noUse())
    return this.#pending.get(reserve)!
  }

  /** @param after the use of the whole store with this growth, and with all that is pending. */
  hasRoom(reserve: Reserve, growth: MemoryUse, after: MemoryUse, limits: MemoryLimits): boolean {
    const spaces = usesOfPluginSpaces(this.#node.machine)
    for (const [id, use] of spaces) addUse(use, this.pendingIn(id))
    const room = reserveOf(limits)
    if (typeof reserve === 'number') return fits(addUse(spaces.get(reserve) ?? noUse(), growth), room)
    // Nothing counts the size of the records, so they may take the store one reserve beyond what all else can.
    addUse(room, { bytes: limits.quotaBytes, heapBytes: limits.heapQuotaBytes })
    if (fits(after, addUse(room, coveredByReserves(spaces.values(), limits)))) return true
    // The store is further beyond its quota, which may have been lowered. The smallest reserve can be measured by a short scan.
    const used = addUse(addUse({ ...this.#belowPrefixesOf(reserve) }, this.pendingIn(reserve)), growth)
    return used.bytes <= MIN_RESERVE_BYTES
  }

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
