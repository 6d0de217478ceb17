/** Without `timeoutMs`, `db.ready()` waits as long as it takes, and the log says for what. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Logger, pino } from 'pino'
import { open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { outcome } from '../../support/outcome.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

function waitingLog(): { readonly logger: Logger; readonly lines: string[] } {
  const lines: string[] = []
  const write = (line: string): void => void (line.includes('db.ready()') && lines.push(line))
  return { logger: pino({ level: 'warn' }, { write }), lines }
}

for (const plugins of [{}, { autopilot: { ephemeral: true } }])
  test(`the first member waits for the others (${JSON.stringify(plugins)})`, async (t) => {
    const { logger, lines } = waitingLog()
    const cluster = await testCluster({ nodes: 0, discovery: true, config: { log: { logger }, plugins } })
    t.after(() => cluster.close())
    const { db } = await cluster.start('n1')
    const ready = db.ready()
    await assert.rejects(db.ready({ timeoutMs: 8000 }), { code: 'NOT_READY' })
    await cluster.advance(32_000)
    // After 5, 15 and 35 seconds.
    assert.equal(lines.length, 3)
    assert.match(lines[0]!, /still waiting: .*waits for/)
    await Promise.all([cluster.start('n2'), cluster.start('n3')])
    await ready
    assert.equal((await db.status()).ready, true)
  })

test('the wait of a node ends with its signal, or when the node closes', async (t) => {
  const cluster = await testCluster({ nodes: 0, discovery: true })
  t.after(() => cluster.close())
  const { db } = await cluster.start('n1')
  const abort = new AbortController()
  const aborted = assert.rejects(db.ready({ signal: abort.signal }), { name: 'AbortError' })
  const stopped = assert.rejects(db.ready(), { code: 'STOPPED' })
  await cluster.advance(8000)
  abort.abort()
  await aborted
  await cluster.stop('n1')
  await stopped
})

test('a node closes at once while the application waits for it', async (t) => {
  const [n1, n2] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const db = await open({
    node: { id: 'n1' },
    storage: { dir: await temporary(t) },
    cluster: { name: 'app', members: { n1, n2 } },
    log: { level: 'silent' },
    shutdownMs: 600_000,
  })
  const stopped = assert.rejects(db.ready({ timeoutMs: 600_000 }), { code: 'STOPPED' })
  await db.close()
  await stopped
})

test('a shared store waits until its own handle closes', async (t) => {
  const { logger, lines } = waitingLog()
  const [n1, n2] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const storage = { dir: await temporary(t) }
  const cluster = { name: 'app', members: { n1, n2 } }
  const config = {
    shared: true,
    node: { id: 'n1' },
    storage,
    cluster,
    log: { logger },
    shutdownMs: 0,
  } as const
  const clock = stopSystemClock(t)
  const [db, other] = [await open(config), await open(config)]
  atEnd(t, () => other.close())
  const ready = outcome(db.ready())
  await until('the log says why', async () => (await clock.advance(500), lines.length > 0))
  assert.deepEqual(ready, {})
  await db.close()
  await until('the wait has ended', () => ready.error)
  assert.equal(ready.error!.code, 'STOPPED')
})
