// A timer that remains after close keeps all the memory of its node.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Clock } from '../../../engine/ports.ts'
import { type Config, resolveConfig } from '../../../runtime/config/index.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { builtins } from '../../../plugins/index.ts'
import { temporary } from '../../support/node.ts'

/** The system's clock, and where each timer that still runs was started. */
function watchedClock(): { readonly clock: Clock; readonly running: Map<unknown, string> } {
  const running = new Map<unknown, string>()
  const clock: Clock = {
    ...systemPorts.clock,
    after(delayMs, run, options) {
      const timer = systemPorts.clock.after(
        delayMs,
        () => {
          running.delete(timer)
          run()
        },
        options,
      )
      running.set(timer, `${delayMs} ms, ${new Error('started here').stack}`)
      return timer
    },
    cancel(timer) {
      running.delete(timer)
      systemPorts.clock.cancel(timer)
    },
  }
  return { clock, running }
}

const plugins: Config['plugins'] = {
  'audit-log': true,
  'event-stream': true,
  auth: { embedded: 'trusted' },
  backup: true,
  compression: true,
  http: { port: 0 },
  prometheus: { port: 0 },
  query: true,
}

for (const [what, config] of Object.entries({
  'a node': {},
  'a node in memory': { storage: 'memory' },
  'a node with plugins': { plugins },
  'a member': {
    cluster: {
      name: 'a',
      members: { n1: '127.0.0.1:4100' },
      listen: '127.0.0.1:0',
      secret: 'the secret of a test',
    },
  },
} satisfies Record<string, Config>)) {
  test(`${what} leaves no timer after close`, async (t) => {
    const { clock, running } = watchedClock()
    const storage = { dir: await temporary(t), segmentBytes: 1 << 20 }
    const resolved = await resolveConfig(
      { node: { id: 'n1' }, storage, log: { level: 'silent' }, ...config },
      { builtins },
    )
    const db = await openResolved(resolved, { clock })
    await db.ready()
    for (let i = 0; i < 200; i++) await db.put(`k${i % 7}`, i, { ttl: 1000 })
    await db.entries().next()
    if (plugins === config.plugins) await db.query().next()
    await db.close()
    assert.deepEqual([...running.values()], [])
  })
}
