/**
 * Frees the data of a machine (the replicated state in memory), to make room for the snapshot that will replace it.
 *
 * The data is in spaces, which are separate sets of keys. Small spaces stay, so that the settings and the plugins' own
 * keys, such as access tokens, can normally still be read. A large space is emptied in place, which frees its memory
 * even if other code still refers to it.
 *
 * A freed space must not pass for an empty one. So looking up or listing its keys throws `NOT_READY`, and its open
 * views are dropped. It still reports its former count, hash and size, so that the node's status stays consistent, and
 * the memory quota does not count the room as free.
 */
import { emptyIndexes } from './indexes/indexes.ts'
import { createColumns } from './keyspace/columns.ts'
import { dropReader } from './keyspace/cow-view.ts'
import { type Keyspace, createKeyspace } from './keyspace/keyspace.ts'
import type { Machine } from './machine.ts'
import { type MemoryUse, addUse, memoryUseOfIndexes, memoryUseOfSpace, noUse } from './memory-use.ts'

/** Returns the spaces that must be freed so that the others take at most `mostKept`. The smallest spaces stay. */
export function spacesBeyond(machine: Machine, mostKept: MemoryUse): Keyspace[] {
  const useOf = (space: Keyspace): MemoryUse =>
    addUse(memoryUseOfSpace(space), space === machine.users ? memoryUseOfIndexes(machine) : noUse())
  const smallestFirst = [...machine.spaces.values()].sort((a, b) => useOf(a).bytes - useOf(b).bytes)
  const total = noUse()
  return smallestFirst.filter((space) => {
    if (space === machine.facts || space.count === 0) return false
    addUse(total, useOf(space))
    return total.bytes > mostKept.bytes || total.heapBytes > mostKept.heapBytes
  })
}

/** Frees all data but the smallest spaces, which may take `mostKept`. No entry may be applied to the machine afterwards. */
export function freeData(machine: Machine, mostKept: MemoryUse): void {
  machine.isFreed = true
  for (const space of spacesBeyond(machine, mostKept)) {
    freeSpace(space)
    if (space === machine.users) emptyIndexes(machine)
  }
}

function freeSpace(space: Keyspace): void {
  for (const { reader } of space.views) dropReader(reader, 'freed')
  space.oldRecords.dropBefore(Infinity)
  space.freedUse = memoryUseOfSpace(space)
  const { table, order, deadlines } = createKeyspace(space.id)
  // The loader of a snapshot goes on comparing keys, and `wide` says how they are compared.
  order.wide = space.order.wide
  Object.assign(space, { table, order, deadlines, columns: createColumns(space.columns.bits) })
}
