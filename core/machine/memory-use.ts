/**
 * Estimates the memory of the state, and what a command would add to it. The estimates depend only on the data, not on
 * the garbage collector: they are the same on every member, and fall as soon as keys are deleted.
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

/** For each key, outside of the heap: its row, its slots in the table and deadline index, its cell header. */
const RECORD_BYTES = 72
/** The objects on the heap behind a value that has memory of its own. */
const LARGE_VALUE_HEAP_BYTES = 200
/** The encoded size of a counter that `increment` creates. */
const COUNTER_BYTES = 9

export const noUse = (): MemoryUse => ({ bytes: 0, heapBytes: 0 })

/** Adds `other`, or with `sign` -1 subtracts it. */
export function addUse(use: MemoryUse, other: Readonly<MemoryUse>, sign: 1 | -1 = 1): MemoryUse {
  use.bytes += sign * other.bytes
  use.heapBytes += sign * other.heapBytes
  return use
}

/** The cost is proportional to the number of spaces and indexes. */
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

/** The keys with this prefix. Stops counting beyond `maxBytes`, which bounds the cost. */
export function memoryUseOfPrefix(space: Keyspace, prefix: string, maxBytes: number): MemoryUse {
  const use = noUse()
  for (const { key, value } of scan(space, { prefix })) {
    if (addUse(use, memoryUseOfRecord(key, storedBytes(value))).bytes > maxBytes) break
  }
  return use
}

/** One key with a value of this encoded size. */
export function memoryUseOfRecord(key: string, valueBytes: number): MemoryUse {
  const heapBytes = heapBytesOf(key) + (valueBytes > MAX_CELL_BYTES ? LARGE_VALUE_HEAP_BYTES : 0)
  return { bytes: heapBytes + RECORD_BYTES + valueBytes, heapBytes }
}

/**
 * What the command would add to the present state; below 0 where it frees more than it adds. For a transaction, that of
 * the branch that adds more. A slice decides what its command stores, so the size of the command is the estimate.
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
  /** The sizes of the values after the operations so far: a key may occur more than once. */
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
