// One backup at a time in the whole cluster, also when the node that makes it is killed.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { suite, test } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'

import { withBackupLock } from '../../../plugins/backup/lock.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { ManualClock } from '../../support/clock.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

suite('the backup lock', () => {
  test('a second backup is refused during the first one, with the name of its node', async (t) => {
    const place = memoryPlace()
    const cluster = await testCluster({ nodes: 3, config: { plugins: { backup: { place: () => place } } } })
    t.after(() => cluster.close())
    const begun = Promise.withResolvers<void>()
    const end = Promise.withResolvers<void>()
    place.before = () => {
      begun.resolve()
      return end.promise
    }
    const [one, two] = cluster.nodes
    const first = one!.db.backup.create()
    await cluster.settle(begun.promise)
    // Longer than the lock lasts by itself: its holder renews it.
    await cluster.advance(120_000)
    await assert.rejects(two!.db.backup.create(), { code: 'CONFLICT', message: /in progress on n1/ })
    end.resolve()
    const made = await first
    assert.deepEqual([...place.files.keys()], [made.name])
    await two!.db.backup.create()
    assert.equal(place.files.size, 2)
  })

  test('a planned backup is made by another node when the one that began it is killed', async (t) => {
    const place = memoryPlace()
    const schedule = '2 0 1 1 *' // two minutes after the cluster was founded, and then not for a year
    const config = { plugins: { backup: { place: () => place, schedule } } }
    const cluster = await testCluster({ nodes: 3, config })
    t.after(() => cluster.close())
    await cluster.node('n1').db.put('a', 1)
    const holder = Promise.withResolvers<string>()
    const killed = Promise.withResolvers<void>()
    const { write } = place
    place.write = (_name, file) => {
      place.write = write
      holder.resolve(file)
      return killed.promise
    }
    await cluster.advance(120_000)
    const file = await cluster.settle(holder.promise)
    // A killed node of the test cluster still has its promises: let it delete its temporary file.
    t.after(async () => {
      killed.reject(new Error('killed'))
      while (existsSync(dirname(file))) await turn()
    })
    const { db } = cluster.node('n1')
    const error = await db.backup.create().catch((reason: Error) => reason)
    const [, name] = /in progress on (n\d)/.exec((error as Error).message)!
    assert.equal(place.files.size, 0)
    cluster.crash(name!)
    await cluster.until(() => place.files.size === 1, 600_000)
    const [left] = cluster.nodes.filter(({ isUp }) => isUp)
    const [made] = await left!.db.backup.list()
    assert.equal(made!.problem, null)
    assert.equal(made!.keys, 1)
    await cluster.advance(60_000)
    assert.equal(place.files.size, 1, 'once')
  })

  test('a lock released during its renewal is free at once', async () => {
    const clock = new ManualClock()
    const renewed = Promise.withResolvers<void>()
    const operations: string[] = []
    let revision = 0
    const txn = async ({
      compare,
      success,
    }: {
      compare: { revision: number }[]
      success: { op: string }[]
    }) => {
      const { op } = success[0]!
      operations.push(op)
      const succeeded = compare[0]!.revision === revision
      if (succeeded) revision = op === 'delete' ? 0 : revision + 1
      const result = { succeeded, revision }
      if (op === 'touch') await renewed.promise
      return result
    }
    const context = { space: { txn }, node: { id: 'n1' }, clock } as never
    const ended = withBackupLock(context, new AbortController().signal, async () => clock.tick(10_000))
    await turn()
    renewed.resolve()
    await ended
    assert.equal(revision, 0)
    clock.tick(60_000)
    assert.deepEqual(operations, ['put', 'touch', 'delete'])
  })
})
