// What a node logs while it waits for the others of its cluster.
import assert from 'node:assert/strict'
import { Resolver } from 'node:dns/promises'
import { test } from 'node:test'
import { pino } from 'pino'
import { BootstrapLog } from '../../../runtime/lifecycle/bootstrap-log.ts'
import type { Clock } from '../../../engine/ports.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { HeldClock } from '../../support/clock.ts'

function logged() {
  const lines: Record<string, unknown>[] = []
  const log = pino(
    { base: null, timestamp: false },
    { write: (line: string) => void lines.push(JSON.parse(line)) },
  )
  return { lines, log, warnings: () => lines.filter(({ level }) => level === 40) }
}

test('a node that waits for long warns, at growing intervals, until it has its cluster', async () => {
  const clock = new HeldClock()
  const { lines, log, warnings } = logged()
  let isOver = false
  const seen = () => ({ answered: ['n2 at b:4100'], silent: ['c:4100'] })
  const waiting = new BootstrapLog({ clock, log, isOver: () => isOver, seen })
  waiting.for('n2, n3 to answer')
  await clock.advance(9000)
  waiting.for('n3 to answer')
  assert.deepEqual(
    lines.map(({ msg }) => msg),
    ['waits for n2, n3 to answer', 'waits for n3 to answer'],
  )
  assert.equal(warnings().length, 0)
  await clock.advance(1000)
  assert.deepEqual(warnings(), [{ level: 40, ...seen(), msg: 'no cluster for 10 s: waits for n3 to answer' }])
  await clock.advance(3_600_000)
  assert.equal(warnings().length, 7)
  isOver = true
  await clock.advance(3_600_000)
  assert.deepEqual([warnings().length, clock.pending], [7, 0])
})

test('the warning says which nodes respond, which do not, and what discovery finds', async (t) => {
  const nothing = Object.assign(new Error('queryA ENOTFOUND'), { code: 'ENOTFOUND' })
  for (const kind of ['resolve4', 'resolve6'] as const)
    t.mock.method(Resolver.prototype, kind, () => Promise.reject(nothing))
  const { log, warnings } = logged()
  const { clock } = systemPorts
  // Ten seconds pass in the twentieth part of one.
  const after: Clock['after'] = (ms, run, options) => clock.after(ms === 10_000 ? 500 : ms, run, options)
  const config = await resolveConfig({
    node: { id: 'n1' },
    storage: 'memory',
    log: { logger: log },
    cluster: {
      name: 'test',
      expect: 3,
      discovery: { dns: ['app.default.svc:4100'] },
      listen: '127.0.0.1:0',
      advertise: '127.0.0.1:1',
      secret: 'a secret for this test alone',
    },
  })
  const db = await openResolved(config, { clock: { ...clock, after } })
  atEnd(t, () => db.close())
  // On a slow machine a node may also warn that its event loop was blocked.
  const warning = () => warnings().find(({ msg }) => String(msg).startsWith('no cluster'))
  await until('it warns', () => warning() !== undefined)
  assert.deepEqual(warning(), {
    level: 40,
    node: 'n1',
    answered: [],
    silent: [],
    discovery: [
      'DNS lists no address for app.default.svc; Kubernetes lists only pods that are ready, unless their service has publishNotReadyAddresses: true',
    ],
    msg: 'no cluster for 10 s: waits for 2 more of 3 nodes (cluster.expect) to answer',
  })
})
