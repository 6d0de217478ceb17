// Malformed states, as in snapshots and backups; endless run: `npm run fuzz -- --only state`.
//
// The state after commands of every kind is damaged and loaded. It must be refused as malformed or unsupported, or give a
// machine whose snapshot loads again.

import assert from 'node:assert/strict'
import { damagedBytes, refuses } from '../../support/damage.ts'
import { load, Log, snapshotBytes } from '../../support/machine.ts'
import type { Random } from '../../support/seeds.ts'
import { isTyped, samples } from './fuzz.ts'
import { notes } from './workload.ts'

const states = samples.map((_, at) => {
  const log = new Log([notes])
  for (const sample of samples.slice(0, at + 1)) log.commit(sample)
  return snapshotBytes(log.machine)
})

/** Damages one state and loads it. Resolves with true if it was refused. */
export function fuzzOnce(random: Random): Promise<boolean> {
  const below = (n: number): number => Math.floor(random() * n)
  const state = states[below(states.length)]!
  // Damage that keeps the length gets past the frames.
  const bytes =
    below(2) === 0
      ? damagedBytes(state, below, states)
      : Buffer.from(state).fill(below(256), ...oneByte(below(state.length)))
  const read = (): void => {
    const again = snapshotBytes(load(bytes, [notes], 1 + below(500)))
    assert.deepEqual(snapshotBytes(load(again, [notes])), again)
  }
  return refuses(bytes, read, isTyped)
}

const oneByte = (at: number): [number, number] => [at, at + 1]
