/** The versions that an earlier node has kept are still the history of their keys. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Concord } from '../../runtime/index.ts'
import { displace, untilKept, wholeHistory } from '../plugins/event-stream/keeping.ts'
import { FIRST, PLUGINS, VERSIONS } from './kept-workload.ts'
import { reopen } from './reopen.ts'

/** Opens the node, and displaces what the start has replayed into the change log, so that only kept versions are left. */
async function reopenKept(t: TestContext): Promise<Concord> {
  const db = await reopen(t, 'kept', PLUGINS, 1000)
  await displace(db)
  return db
}

for (const part of ['snapshot', 'log']) {
  test(`the versions of the ${part} are listed, and a new one follows them and displaces the oldest`, async (t) => {
    const db = await reopenKept(t)
    const key = `flags/${part}`
    assert.deepEqual(await wholeHistory(db, key), VERSIONS)
    assert.deepEqual(await wholeHistory(db, 'flags/compacted'), [{ earliest: 'current' }])
    await db.put(key, 'new')
    await displace(db)
    await untilKept(db, key, ['new', ...VERSIONS.slice(0, -1), { earliest: 'brief' }])
  })

  test(`a key is reverted to a version of the ${part}, until the history is compacted`, async (t) => {
    const db = await reopenKept(t)
    const [key, revision] = [`flags/${part}/revertible`, (await db.get<number>(`revision/${part}`))!]
    const first = (await db.history({ key })).changes.at(-1)
    assert.deepEqual(first, { ...first, revision, value: FIRST, ttl: 3600, requestId: part })
    await db.revert({ key, revision })
    assert.deepEqual(await db.get(key), FIRST)
    await db.compactHistory()
    await assert.rejects(db.revert({ key, revision }), { code: 'COMPACTED' })
  })
}
