/** A member of a cluster that has `shared`, and is used before it has replayed its log. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { open, type Shared } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'

test('a watch that is called right after a restart gets only the later changes', async (t) => {
  const root = await temporary(t)
  const ports = await freePorts(2)
  const members = { a: `127.0.0.1:${ports[0]}`, b: `127.0.0.1:${ports[1]}` }
  const start = async (id: string): Promise<Shared> => {
    const db = await open({
      node: { id },
      storage: { dir: join(root, id) },
      cluster: { name: 'restarted', members },
      shared: true,
      plugins: { 'event-stream': true },
      timeoutMs: 60_000,
      log: { level: 'silent' },
    })
    atEnd(t, () => db.close())
    return db
  }
  const before = await Promise.all([start('a'), start('b')])
  for (const key of ['old/1', 'old/2', 'old/3']) await before[0].put(key, 1)
  await Promise.all(before.map((db) => db.close()))

  // Without the other member there is no leader, so the replay cannot end.
  const db = await start('a')
  const [readAtOnce, readLater] = [db.watch(), db.watch()]
  const first = readAtOnce.next()
  await Promise.all([db.put('new', 1), start('b')])
  await Promise.all([first, readLater.next()])
  for (const watch of [readAtOnce, readLater]) {
    for await (const { changes } of watch) {
      if (changes.length === 0) continue
      assert.equal(changes[0]!.key, 'new')
      break
    }
  }
})
