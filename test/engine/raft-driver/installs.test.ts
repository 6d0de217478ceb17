/** A snapshot from a leader that meets a full disk, or is malformed. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { Installs } from '../../../engine/raft-driver/installs.ts'
import { createMachine, snapshotSource } from '../../../core/machine/index.ts'
import type { Input, SnapshotMeta } from '../../../core/raft/index.ts'
import { HeldSnapshots } from '../../support/held/node.ts'
import { HeldClock } from '../../support/clock.ts'

const membership = { voters: [], outgoing: [], learners: [], members: {}, removed: [] }
const meta: SnapshotMeta = { index: 7, term: 1, clusterTime: 0, wallTime: 0, membership }

function receiver() {
  const clock = new HeldClock()
  const snapshots = new HeldSnapshots()
  const inputs: Input[] = []
  const failures: Error[] = []
  const owner = {
    input: (input: Input) => inputs.push(input),
    fail: (error: Error) => failures.push(error),
    machine: createMachine(),
    limits: {},
  }
  const installs = new Installs({ clock, snapshots }, [], owner as never)
  const come = (data: Uint8Array): void =>
    installs.write([{ kind: 'chunk', meta, offset: 0, data, done: true }])
  const seen = (): string[] => inputs.map(({ type }) => type)
  return { clock, snapshots, installs, failures, come, seen }
}

function whole(): Uint8Array {
  const source = snapshotSource(createMachine())
  const chunks: Uint8Array[] = []
  for (let chunk = source.next(1024); chunk !== undefined; chunk = source.next(1024)) chunks.push(chunk)
  source.close()
  return Buffer.concat(chunks)
}

test('H37: a snapshot that finds no space is refused after a delay, the node continues, and installs it when there is space', async () => {
  const { clock, snapshots, installs, failures, come, seen } = receiver()
  snapshots.failure = new ConcordError('STORAGE_FULL', 'no space left')
  come(whole())
  await clock.settle()
  assert.deepEqual(
    [failures, seen()],
    [[], []],
    'not refused at once, or the leader would send it again at once',
  )
  await clock.advance(1000)
  assert.deepEqual(seen(), ['snapshotRejected'])
  snapshots.failure = undefined
  come(whole())
  await clock.settle()
  assert.deepEqual(seen(), ['snapshotRejected', 'snapshotReceived'])
  installs.dropSkipped()
  assert.equal(installs.take(meta), undefined, 'a snapshot that the core did not install is released')
  await installs.stop()
})

test('malformed snapshot data is requested again after a delay', async () => {
  const { clock, installs, failures, come, seen } = receiver()
  come(new Uint8Array(100))
  await clock.settle()
  assert.deepEqual([failures, seen()], [[], []])
  await clock.advance(1000)
  assert.deepEqual(seen(), ['snapshotRejected'])
  await installs.stop()
})
