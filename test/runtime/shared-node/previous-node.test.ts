/** A process that has run a shared node frees it when another one takes over. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { untilFreed } from '../../support/garbage.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { longLived, notedNodes } from '../../support/noted-nodes.ts'
import { until } from '../../support/until.ts'

test('a shared node that was handed over is freed, while its db stays in use', async (t) => {
  const dir = await temporary(t)
  const { plugin, nodes } = notedNodes()
  const join = async (more = {}) => {
    const plugins = { 'event-stream': true, coordination: true, noting: true, ...more }
    const common = { shared: true, log: { level: 'silent' } } as const
    const db = await open({ ...common, storage: { dir }, use: [plugin], plugins })
    atEnd(t, () => db.close())
    return db
  }
  const db = await join()
  const { signal } = new AbortController()
  const kept = [await longLived(db, signal), await db.lock('job', { ttl: 600, signal })]

  await join({ query: true })
  await until('the process with more plugins runs the node', () => nodes.length === 2)
  await db.put('after', 1)

  await untilFreed({ previous: nodes[0]!.node })
  assert.equal(kept.length, 2)
})
