/** The staged bytes of a restore: read in place, or taken out of the machine so that each is freed once it is restored. */
import { type Packed, openStored } from '../../codec/index.ts'
import { type Keyspace, find, openAt, rawAt, remove } from '../keyspace/keyspace.ts'
import { type Machine, stateHash } from '../machine.ts'
import { memoryUseOfSpace } from '../memory-use.ts'
import type { RestorePlan } from './restore-plan.ts'

/** Smaller parts are not worth the snapshot that must precede `takeParts`. */
const MIN_TAKEN_BYTES = 4 * 1024 * 1024

/** Returns the value of a part, or undefined if it is missing. Call it once for each part. */
export type PartReader = (part: number) => unknown

export const partsIn =
  (staging: Keyspace, { staged }: RestorePlan): PartReader =>
  (part) => {
    const slot = find(staging, `${staged}${part}`)
    return slot < 0 ? undefined : openAt(staging, slot)
  }

/**
 * Whether large parts fill an empty store, and the result is the same without their keys: no slice reads their space, and
 * the restore does not replace it.
 */
export const shouldTakeParts = (machine: Machine, staging: Keyspace, plan: RestorePlan): boolean =>
  machine.users.count === 0 &&
  memoryUseOfSpace(staging).bytes >= MIN_TAKEN_BYTES &&
  plan.parts <= staging.count &&
  !machine.active.has(staging.id) &&
  Object.keys(plan.spaces).every((name) => machine.spaceIds.get(name) !== staging.id)

/** Removes the parts from the machine, in steps. See `Machine.hashWithParts`. */
export function* takeParts(
  machine: Machine,
  staging: Keyspace,
  { staged, parts }: RestorePlan,
): Generator<void, PartReader> {
  machine.hashWithParts = stateHash(machine)
  const taken = new Map<number, Packed>()
  for (let part = 0; part < parts; part++) {
    const slot = find(staging, `${staged}${part}`)
    if (slot < 0) break
    taken.set(part, rawAt(staging, slot).envelope)
    remove(staging, slot)
    yield
  }
  return (part) => {
    const envelope = taken.get(part)
    taken.delete(part)
    return envelope && openStored(envelope)
  }
}
