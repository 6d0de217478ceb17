// H81: a restore during writes and watches: all nodes are equal, no revision is used twice, and watchers end
// with the state of the store.
import assert from 'node:assert/strict'
import { suite, test } from 'node:test'

import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

suite('a restore on a live cluster', () => {
  for (const seed of [1, 2]) {
    test(`under writes and with watchers: seed ${seed}`, async (t) => {
      const place = memoryPlace()
      const plugins = { backup: { place: () => place }, 'event-stream': true } as const
      const cluster = await testCluster({ nodes: 3, seed, config: { plugins } })
      t.after(() => cluster.close())
      const { db } = cluster.node('n1')
      for (let i = 0; i < 300; i++) await db.put(`k/${i}`, i)
      const { name } = await db.backup.create()
      const revisions: number[] = []
      let isOver = false
      const write = async (node: string): Promise<void> => {
        const { db: own } = cluster.node(node)
        for (let i = 0; !isOver; i++) revisions.push((await own.put(`k/${i % 400}`, `${node} ${i}`)).revision)
      }
      const seen = new Map<string, unknown>()
      let parts = 0
      const watch = async (): Promise<void> => {
        for await (const { changes, snapshot } of cluster.node('n2').db.watch({ snapshot: true })) {
          if (snapshot === 'begin') {
            seen.clear()
            parts++
          }
          for (const { key, value } of changes) {
            if (value === undefined) seen.delete(key)
            else seen.set(key, value)
          }
          if (seen.has('end')) return
        }
      }
      const watching = watch()
      const writers = cluster.nodes.map((node) => write(node.name))
      const done = [await db.backup.restore({ name }), await cluster.node('n3').db.backup.restore({ name })]
      isOver = true
      await Promise.all(writers)
      await db.put('end', 1)
      await cluster.settle(watching)
      const all = [...revisions, ...done.map(({ revision }) => revision!)]
      assert.equal(new Set(all).size, all.length, 'no revision twice')
      assert.ok(parts >= 2, 'the watch began anew')
      const states = []
      for (const node of cluster.nodes) {
        await node.db.get('end', { consistency: 'strong' })
        const found = new Map<string, unknown>()
        for await (const { key, value } of node.db.entries({ consistency: 'eventual' })) found.set(key, value)
        states.push(found)
      }
      assert.deepEqual(states[1], states[0])
      assert.deepEqual(states[2], states[0])
      assert.deepEqual(seen, states[0])
    })
  }
})
