// A process that polls PostgreSQL seldom is not behind for that reason.
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())

test('the heartbeats of a watch report no lag between two polls', async (t) => {
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url: server.url, pollMs: 10_000, timeoutMs: 60_000 } },
    plugins: { 'event-stream': true },
  })
  atEnd(t, () => db.close())
  let heartbeats = 0
  for await (const { behindMs } of db.watch({ prefix: 'flags/', heartbeatMs: 250 })) {
    assert.equal(behindMs, undefined)
    if (++heartbeats === 8) break
  }
})
