/** Without `timeoutMs`, `ready()` of a client waits until its node is there. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { connect, open } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { outcome } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

for (const lazy of [true, false])
  test(`a client waits for its node, and logs why (lazy: ${lazy})`, async (t) => {
    const clock = stopSystemClock(t)
    const dir = await temporary(t)
    const lines: string[] = []
    const logger = pino({}, { write: (line) => void lines.push(line) })
    const first = lazy ? undefined : await open({ storage: { dir } })
    const db = await connect(dir, { lazy, logger })
    atEnd(t, () => db.close())
    await first?.close()
    await until('the client has no node', () => {
      const probe = db.ready({ timeoutMs: 1 }).then(
        () => false,
        () => true,
      )
      return clock.advance(1).then(() => probe)
    })
    const ready = outcome(db.ready().then(() => true))
    await until('the log says why', async () => (await clock.advance(500), lines.length > 0))
    assert.match(lines[0]!, /db\.ready\(\) is still waiting/)
    assert.deepEqual(ready, {})
    const node = await open({ storage: { dir } })
    atEnd(t, () => node.close())
    await until('the client is connected', async () => (await clock.advance(100), ready.value))
  })
