// A process on PostgreSQL starts inside a small container, however long the log after the snapshot is.
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import type { Config } from '../../../../runtime/index.ts'
import { runInContainer } from '../../../support/container.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

test('a process starts with a log that is larger than its container', async (t) => {
  const config: Config = {
    storage: { postgres: { url: server.url } },
    snapshot: { logBytes: 2 ** 30 },
    plugins: { coordination: true },
  }
  const before = await runInContainer(4096, config, 'await overwrite(300, 20, 1_000_000)')
  const { peakMiB, keys, revision } = await runInContainer(256, config)
  t.diagnostic(`started within ${peakMiB} MiB`)
  assert.ok(peakMiB <= 256, `started within ${peakMiB} MiB`)
  assert.deepEqual([keys, revision], [20, before.revision])
})
