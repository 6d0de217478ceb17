/** All faults by name, and the random order in which a run uses them. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { CLUSTER_FAULTS } from './cluster-faults.ts'
import { DISK_FAULTS } from './disk-faults.ts'
import { type Fault, shuffled } from './fault.ts'
import { NETWORK_FAULTS } from './network-faults.ts'
import { PROCESS_FAULTS } from './process-faults.ts'

export const FAULTS: readonly Fault[] = [
  ...PROCESS_FAULTS,
  ...NETWORK_FAULTS,
  ...DISK_FAULTS,
  ...CLUSTER_FAULTS,
]

/** @throws RangeError for an unknown fault. */
export function faultsNamed(names: readonly string[]): readonly Fault[] {
  return names.map((name) => {
    const fault = FAULTS.find((each) => each.name === name)
    if (fault !== undefined) return fault
    const known = FAULTS.map((each) => each.name).join(', ')
    throw new RangeError(`--fault ${name}: there is none of that name; there are ${known}`)
  })
}

/** Every fault once in random order, then again, so that a run that is long enough has all of them. */
export function* deck(faults: readonly Fault[], random: Stream): Generator<Fault, never> {
  for (;;) yield* shuffled(faults, random)
}
