/** A snapshot from a leader, while the log delivers the same entries, among them a slow restore. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { snapshotSource } from '../../../core/machine/index.ts'
import type { Message } from '../../../core/raft/index.ts'
import { Log, c } from '../../support/machine.ts'
import { until } from '../../support/until.ts'
import { heldNode } from '../../support/held/node.ts'
import { outcome } from '../../support/outcome.ts'
import { HeldClock } from '../../support/clock.ts'

/** Time advances with each reading, so that a long operation is cut into slices. */
class BusyClock extends HeldClock {
  override monotonicMs(): number {
    return (this.nowMs += 1)
  }
}

const LEADER = 'n2/x'

function bytesOf({ machine }: Log): Uint8Array {
  const source = snapshotSource(machine)
  const chunks: Uint8Array[] = []
  for (let chunk = source.next(65_536); chunk !== undefined; chunk = source.next(65_536))
    chunks.push(Uint8Array.from(chunk))
  source.close()
  return Buffer.concat(chunks)
}

test('a node whose log overtakes a snapshot takes none of its own before it has applied as much', async () => {
  const log = new Log()
  log.commit(c.settings({ applyVersion: 2 }))
  for (let n = 0; n < 40; n++) log.commit(c.put(`k${n}`, 'x'.repeat(100_000)))
  // The restore is refused, because there is no backup, but only after the state was copied.
  log.commit(c.restore(99, {} as never))
  const { index, term, clusterTime, wallTime } = log.entries.at(-1)!

  const node = await heldNode({}, 3, new BusyClock())
  const { clock, raftNode, snapshots, failures } = node
  const { voters } = raftNode.changes.membership
  const members = Object.fromEntries(
    voters.map((id) => [id, { name: id.slice(0, 2), incarnation: 'x', address: '' }]),
  )
  const membership = { voters, outgoing: [], learners: [], members, removed: [] }
  const receive = (message: Message): void => raftNode.receive(LEADER, message)

  snapshots.held = 'write'
  const meta = { index, term, clusterTime, wallTime, membership }
  receive({ type: 'installSnapshot', term, meta, offset: 0, data: bytesOf(log), done: true, clusterTime })
  await clock.settle()
  receive({
    ...{ type: 'appendEntries', term, prevIndex: 0, prevTerm: 0 },
    ...{ entries: log.entries, commitIndex: index, round: 1, clusterTime },
  })
  const settled = clock.settle()
  await until('the entries are applied', () => raftNode.machine.appliedIndex === index - 1)
  snapshots.letGo()
  await until('the snapshot is installed', () => raftNode.status().snapshotIndex === index)
  assert.equal(raftNode.machine.appliedIndex, index - 1, 'the restore is in progress')
  const early = outcome(raftNode.snapshot())
  await settled
  await clock.settle()
  assert.deepEqual(failures, [])
  assert.deepEqual([early.error?.code, early.error?.outcome], ['NOT_READY', 'not-applied'])
  assert.equal(raftNode.machine.appliedIndex, index)
  const later = outcome(raftNode.snapshot())
  await clock.settle()
  assert.equal(later.value?.index, index)
  await raftNode.stop()
})
