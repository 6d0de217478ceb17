// The data of a member that has to rejoin is set aside, and deleted after its admission, whenever the power fails.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { seeded } from '../../support/seeds.ts'
import { DIR, command, recoverOn, voteFor } from './fixtures.ts'

const FORMER = `${DIR}/before-rejoin`

async function removedMember(): Promise<{ readonly disk: CrashDisk; readonly incarnation: string }> {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await storage.log.append({ hardState: voteFor(1), mustSync: true, entries: [command(1, 1, 'old')] })
  await storage.identity.update({ clusterId: 'ours', mustRejoin: true })
  await storage.close(false)
  return { disk, incarnation: storage.identity.incarnation }
}

/** The disk after a power failure at that operation of `work`; undefined if the work has fewer. */
async function failAt(disk: CrashDisk, step: number, work: () => Promise<unknown>) {
  disk.crashAt = disk.operations + step
  await Promise.race([work(), disk.crashed])
  return disk.isCrashed ? disk.powerLoss(seeded(step)) : undefined
}

test('the old log survives a power failure at each step of a start as a new incarnation', async () => {
  for (let step = 1; ; step++) {
    const { disk, incarnation } = await removedMember()
    const after = await failAt(disk, step, () => recoverOn(disk, { seed: 2 }))
    if (after === undefined) return assert.ok(step > 20)
    const next = await recoverOn(after, { seed: 3 })
    const { identity } = next.storage
    assert.deepEqual([identity.clusterId, identity.formerClusterId, next.log.entries], ['', 'ours', []])
    assert.notEqual(identity.incarnation, incarnation)
    const old = await recoverOn(after, { dir: FORMER })
    assert.deepEqual([old.storage.identity.incarnation, old.log.entries.length], [incarnation, 1])
  }
})

test('a deletion that a power failure interrupts is completed, and spares other files', async () => {
  for (let step = 1; ; step++) {
    const { disk } = await removedMember()
    const { storage } = await recoverOn(disk, { seed: 2 })
    await storage.identity.update({ clusterId: 'ours' })
    await disk.open(`${FORMER}/log/notes.txt`, 'create')
    await disk.syncDir(`${FORMER}/log`)
    const after = await failAt(disk, step, () => storage.deleteFormerData())
    if (after === undefined) return assert.ok(step > 5)
    await (await recoverOn(after, { seed: 3 })).storage.deleteFormerData()
    const left = [...after.names.keys()].filter((path) => path.startsWith(FORMER))
    assert.deepEqual(left, [`${FORMER}/log/notes.txt`])
  }
})
