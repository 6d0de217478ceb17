// A blocked event loop delays calls with a token, and does not fail them.
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { TOKEN } from './fleet.ts'

const server = await startPostgres()
after(() => server.close())

const block = (ms: number): unknown => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)

test('limits and eventual reads succeed although the process has stalled for longer than staleMs', async (t) => {
  const node = await open({
    storage: { postgres: { url: server.url } },
    timeoutMs: 60_000,
    log: { level: 'silent' },
    plugins: { coordination: true, auth: { bootstrapToken: TOKEN } },
  })
  atEnd(t, () => node.close())
  await node.ready()
  const db = node.with({ token: TOKEN })
  const limit = async (): Promise<boolean> => (await db.limit('ip', { limit: 100, window: 60 })).ok
  await Promise.all([limit(), db.put('a', 1)])

  const inFlight = limit()
  setImmediate(block, 1500)
  assert.equal(await inFlight, true)

  block(1500)
  assert.deepEqual(await Promise.all([limit(), db.get('a', { consistency: 'eventual' })]), [true, 1])
})
