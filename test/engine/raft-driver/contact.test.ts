/** The age that a node reports for its state while it applies a long restore. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  USERS,
  encodePut,
  encodeRestore,
  encodeSettings,
  encodeSpace,
  snapshotSource,
} from '../../../core/machine/index.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import { heldNode } from '../../support/held/node.ts'
import { HeldClock } from '../../support/clock.ts'

const KEYS = 2000

/** A clock that advances with each reading. */
class SlowClock extends HeldClock {
  stepMs = 0
  /** Called whenever the node yields to the event loop. */
  look = (): void => {}

  override monotonicMs(): number {
    return (this.nowMs += this.stepMs)
  }

  override soon(run: () => void): void {
    super.soon(() => {
      this.look()
      run()
    })
  }
}

test('a node that is still replacing its keys does not count as up to date, whatever messages it receives', async () => {
  const clock = new SlowClock()
  const { raftNode, failures } = await heldNode({}, 1, clock)
  const propose = async <R>(encode: Parameters<RaftNode['propose']>[0]): Promise<R> => {
    const done = raftNode.propose<R>(encode, { deadlineMs: Infinity })
    await clock.settle()
    return done
  }
  for (let i = 0; i < KEYS; i++)
    void raftNode.propose((w) => encodePut(w, { space: USERS }, `k${i}`, i, undefined, 100), {
      deadlineMs: Infinity,
    })
  await propose((w) => encodeSettings(w, { space: USERS }, { applyVersion: 2 }))
  const { space } = await propose<{ space: number }>((w) => encodeSpace(w, { space: USERS }, 'backup'))
  const source = snapshotSource(raftNode.machine)
  const state: Uint8Array[] = []
  for (let chunk = source.next(1 << 20); chunk !== undefined; chunk = source.next(1 << 20))
    state.push(Buffer.from(chunk))
  source.close()
  const bytes = new Uint8Array(Buffer.concat(state))
  await propose((w) => encodePut(w, { space }, 'r/0', bytes, undefined, 1 << 20))
  const { appliedIndex } = raftNode.machine

  const ages: number[] = []
  clock.look = () => {
    clock.nowMs += 100
    if (raftNode.machine.appliedIndex === appliedIndex) ages.push(raftNode.contactMs())
  }
  clock.stepMs = 20
  const plan = { staged: 'r/', parts: 1, prefix: '', spaces: {}, clusterTime: 0, elapsedMs: 0 }
  const { restored } = await propose<{ restored: number }>((w) => encodeRestore(w, { space }, plan))
  clock.stepMs = 0
  clock.look = () => {}
  assert.equal(restored, KEYS)
  assert.ok(Math.max(...ages) > 1000, `${Math.max(...ages)} ms at most`)
  assert.deepEqual(
    ages.slice(-10),
    ages.slice(-10).toSorted((a, b) => a - b),
    'it grows until the restore is complete',
  )
  assert.ok(raftNode.contactMs() < 100, `${raftNode.contactMs()} ms afterwards`)
  assert.deepEqual(failures, [])
  await raftNode.stop()
})
