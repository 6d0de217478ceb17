/**
 * Estimates how much memory the replicated state takes, and how much a command would add. The main user is the memory
 * quota, which refuses writes before the process runs out of memory.
 *
 * The estimates are computed from the data, not measured from the process. So they do not depend on the garbage
 * collector, and fall as soon as keys are deleted. Members with the same keys get the same estimate for them. Only the
 * part for indexes can differ, because each node updates its indexes at its own pace.
 *
 * The machine is the whole replicated state. It consists of spaces, which are separate sets of keys, such as the users'
 * keys or a plugin's keys.
 */
import { storedBytes } from '../codec/stored.ts'
import { MAX_CELL_BYTES } from './keyspace/arena.ts'
import type { Command, DecodedOp } from './commands/command.ts'
import { type Keyspace, bytesAt, find, scan } from './keyspace/keyspace.ts'
import { type Machine, spaceOf } from './machine.ts'
import { heapBytesOf } from './keyspace/order.ts'

export interface MemoryUse {
  /** Keys, values, indexes, and the tables that hold them. */
  bytes: number
  /** The part of `bytes` that is on V8's heap: keys and entries of indexes, but no values. */
  heapBytes: number
}

/**
 * The fixed cost of a key outside V8's heap: its row of fields, its entries in the hash table and among the deadlines,
 * and the header in front of its value.
 */
const RECORD_BYTES = 72
/**
 * A value above `MAX_CELL_BYTES` gets a buffer of its own. This is what the objects for that buffer take on the heap.
 */
const LARGE_VALUE_HEAP_BYTES = 200
/** The encoded size of a counter that `increment` creates. */
const COUNTER_BYTES = 9

export const noUse = (): MemoryUse => ({ bytes: 0, heapBytes: 0 })

/** Adds `other` to `use`, or with `sign` -1 subtracts it. Changes `use`, and returns it. */
export function addUse(use: MemoryUse, other: Readonly<MemoryUse>, sign: 1 | -1 = 1): MemoryUse {
  use.bytes += sign * other.bytes
  use.heapBytes += sign * other.heapBytes
  return use
}

/** Estimates the whole state. This reads only counters, so its cost grows with the number of spaces and indexes. */
export function memoryUse(machine: Machine): MemoryUse {
  const use = noUse()
  for (const space of machine.spaces.values()) addUse(use, memoryUseOfSpace(space))
  for (const { list } of machine.indexes.values()) {
    use.bytes += list.heapBytes
    use.heapBytes += list.heapBytes
  }
  return use
}

export function memoryUseOfSpace({ count, order, columns }: Keyspace): MemoryUse {
  const heapBytes = order.heapBytes + columns.largeCount * LARGE_VALUE_HEAP_BYTES
  return { bytes: heapBytes + count * RECORD_BYTES + columns.arena.liveBytes + columns.largeBytes, heapBytes }
}

/** Estimates the keys with this prefix by scanning them. Stops once the sum exceeds `maxBytes`, to bound the cost. */
export function memoryUseOfPrefix(space: Keyspace, prefix: string, maxBytes: number): MemoryUse {
  const use = noUse()
  for (const { key, value } of scan(space, { prefix })) {
    if (addUse(use, memoryUseOfRecord(key, storedBytes(value))).bytes > maxBytes) break
  }
  return use
}

/** Estimates one key whose encoded value has `valueBytes` bytes. */
export function memoryUseOfRecord(key: string, valueBytes: number): MemoryUse {
  const heapBytes = heapBytesOf(key) + (valueBytes > MAX_CELL_BYTES ? LARGE_VALUE_HEAP_BYTES : 0)
  return { bytes: heapBytes + RECORD_BYTES + valueBytes, heapBytes }
}

/**
 * Estimates what a command would add to the present state. The result is negative if its operations free more than they
 * add. A transaction counts as the branch that adds more. Some kinds of command, such as a single delete or a restore,
 * count as 0. What indexes and observing plugins would add for the changes is left out.
 *
 * A command of the kind `slice` is run by a plugin's code, so what it will store is unknown. It counts as one key with
 * a value of the command's size.
 */
export function growthBy(machine: Machine, command: Command): MemoryUse {
  const space = spaceOf(machine, command.header.space)
  if (space === undefined) return noUse()
  switch (command.kind) {
    case 'put':
      return growthByOps(space, [{ op: 'put', key: command.key, value: command.value }])
    case 'increment':
      return growthByOps(space, [{ op: 'increment', key: command.key, by: command.by }])
    case 'batch':
      return growthByOps(space, command.ops)
    case 'txn': {
      const [success, failure] = [growthByOps(space, command.success), growthByOps(space, command.failure)]
      return {
        bytes: Math.max(success.bytes, failure.bytes),
        heapBytes: Math.max(success.heapBytes, failure.heapBytes),
      }
    }
    case 'slice':
      return memoryUseOfRecord('', command.bytes)
    default:
      return noUse()
  }
}

const ABSENT = -1

function growthByOps(space: Keyspace, ops: readonly DecodedOp[]): MemoryUse {
  const growth = noUse()
  /** The size of each key's value after the operations so far. Needed because a key may occur more than once. */
  const written = new Map<string, number>()
  for (const op of ops) {
    if (op.op === 'get' || op.op === 'touch') continue
    const before = written.get(op.key) ?? valueBytesOf(space, op.key)
    if (op.op === 'increment' && before !== ABSENT) continue
    const after = op.op === 'put' ? op.value.bytes : op.op === 'delete' ? ABSENT : COUNTER_BYTES
    written.set(op.key, after)
    if (before !== ABSENT) addUse(growth, memoryUseOfRecord(op.key, before), -1)
    if (after !== ABSENT) addUse(growth, memoryUseOfRecord(op.key, after))
  }
  return growth
}

function valueBytesOf(space: Keyspace, key: string): number {
  const slot = find(space, key)
  return slot < 0 ? ABSENT : bytesAt(space, slot)
}
