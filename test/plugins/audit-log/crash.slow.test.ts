// A process that ends while it writes. If it is killed, the chain is valid, and acknowledged writes have their entries as
// `sync` promises.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { oldestFirst } from '../../../plugins/audit-log/reader/read-log.ts'
import { verify } from '../../../plugins/audit-log/chain/verify.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { all, reopened } from './log.ts'

const writer = fileURLToPath(new URL('writer.ts', import.meta.url))
const ACKNOWLEDGED = 2000

for (const sync of ['answers', 'interval'] as const) {
  test(`SIGKILL with sync: '${sync}'`, async (t) => {
    const dir = await temporary(t)
    const child = spawn(process.execPath, [writer, join(dir, 'data'), sync], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const ended = new Promise((resolve) => child.once('close', resolve))
    atEnd(t, async () => {
      child.kill('SIGKILL')
      await ended
    })
    let said = ''
    for await (const chunk of child.stdout as AsyncIterable<Buffer>) {
      said += chunk.toString()
      if (said.split('\n').length > ACKNOWLEDGED) child.kill('SIGKILL')
    }
    await ended
    const acknowledged = said.split('\n').slice(0, -1).map(Number)
    const log = join(dir, 'data', 'audit')
    assert.notEqual((await verify(log, [])).result, 'altered')
    const found = (await all(oldestFirst(log, { operation: 'put' }))).flat()
    const revisions = new Set(found.map(({ entry }) => entry.revision))
    assert.ok(revisions.size > 0)
    const missing = acknowledged.filter((revision) => !revisions.has(revision))
    if (sync === 'answers') assert.deepEqual(missing, [])
    // Only the newest entries may be missing: those after the last one that was written.
    else
      assert.ok(
        missing.every((revision) => revision > revisions.size),
        missing.join(' '),
      )

    const { db } = await reopened(t, dir, { plainKeys: true })
    await db.put('key', 'value')
    assert.equal((await db.audit.verify()).result, 'intact')
  })
}

test('an in-memory node may exit while writing its log', async (t) => {
  const program = fileURLToPath(new URL('exits-while-writing.ts', import.meta.url))
  const env = { ...process.env, TMPDIR: await temporary(t) }
  const { status, stderr } = spawnSync(process.execPath, [program], { env, encoding: 'utf8' })
  assert.deepEqual({ status, stderr }, { status: 3, stderr: '' })
})
