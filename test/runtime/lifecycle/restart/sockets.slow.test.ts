// With real sockets and files: each kind of node starts on the directory of a member that was removed while it was stopped.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Concord } from '../../../../runtime/index.ts'
import { TIMEOUT_BY_CLOCK } from '../../../support/deadlines.ts'
import { localCluster } from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'

/** The test removes the member itself, so the plugin must not do that first on a slow machine. */
const autopilot = { ephemeral: true, failoverMs: 600_000 }
const pluginsIn = (dir: string) => ({
  autopilot,
  'audit-log': { dir: join(dir, 'audit'), anchorMs: 10, deadlineMs: 60_000 },
})

const idOf = async (db: Concord): Promise<string | undefined> =>
  (await db.status().catch(() => undefined))?.node.id

for (const shared of [false, true]) {
  test(`a node ${shared ? 'that is shared' : 'of open()'} rejoins, deletes only its own old files, and continues its audit log`, async (t) => {
    const cluster = await localCluster(t, ['a', 'b'])
    const start = (name: string, more = {}): Promise<Concord> =>
      cluster.start(name, { plugins: pluginsIn(join(cluster.dir, name)), ...more })
    const [a, first] = await Promise.all([start('a'), start('b')])
    await Promise.all([a, first].map((db) => db.ready(TIMEOUT_BY_CLOCK)))
    await first.put('key', 1)
    const id = (await idOf(first))!
    await a.cluster.demote('b')
    await first.close()
    await a.cluster.removeMember('b')
    await a.put('key', 2)
    const dir = join(cluster.dir, 'b')
    await writeFile(join(dir, 'log', 'notes.txt'), 'not of the node')

    const db = await start('b', { shared })
    await until('it is a new incarnation', async () => ![id, undefined].includes(await idOf(db)))
    assert.equal(await db.get('key', { consistency: 'eventual' }), 2)
    await until('the old data is gone', () => !existsSync(join(dir, 'before-rejoin')))
    assert.equal(await readFile(join(dir, 'log', 'notes.txt'), 'utf8'), 'not of the node')
    assert.doesNotMatch(cluster.logOf('b'), /the node has failed and stops/)
    assert.equal((await db.audit.verify()).result, 'intact')
    const starts = await db.audit.query({ operation: 'audit.start' }).toArray()
    const incarnations = new Set(starts.map(({ metadata }) => `b/${String(metadata?.['incarnation'])}`))
    assert.deepEqual([...incarnations], [await idOf(db), id])
  })
}
