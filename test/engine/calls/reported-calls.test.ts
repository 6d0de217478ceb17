// The fast paths of a call emit the same events as the slow ones, before the caller continues.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'

const NAMES = [
  'call.started',
  'call.finished',
  'api.put',
  'api.get',
  'api.get_with_ttl',
  'api.delete',
] as const

type Heard = [name: string, event: Record<string, unknown>]

/** A node with a plugin that listens to calls and does `more`. */
async function nodeWith(
  t: TestContext,
  more: (ctx: Context) => void,
): Promise<{ db: Concord; heard: Heard[] }> {
  const heard: Heard[] = []
  const ear = definePlugin({
    name: 'ear',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      const hear = (name: (typeof NAMES)[number]) =>
        ctx.telemetry.on(name, ({ ...event }) => void heard.push([name, event]))
      NAMES.forEach(hear)
      more(ctx)
    },
  })
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    use: [ear],
    plugins: { ear: true } as {},
  })
  t.after(() => db.close())
  return { db, heard }
}

const CALLS: readonly ((db: Concord) => Promise<unknown>)[] = [
  (db) => db.put('a', 1),
  (db) => db.put('a', 2, { ttl: 60 }),
  (db) => db.put('', 1),
  (db) => db.put(7 as never, 1),
  (db) => db.put('a', () => {}),
  (db) => db.put('a', 1, { ttl: -1 }),
  (db) => db.put('a', 1, { tll: 1 } as never),
  (db) => db.put('a', 'x'.repeat(2_000_000)),
  (db) => db.put('a', 1, { signal: AbortSignal.abort() }),
  (db) => db.get('a'),
  (db) => db.get('absent'),
  (db) => db.get('a', { consistency: 'eventual' }),
  (db) => db.get('a', { consistency: 'strong' }),
  (db) => db.get('x'.repeat(2000)),
  (db) => db.get('a', { minRevision: 1e6, timeoutMs: 20 }),
  (db) => db.getEntry('a'),
  (db) => db.getEntry('absent', { consistency: 'eventual' }),
  (db) => db.with({ consistency: 'eventual' }).get('a'),
  (db) => db.delete('a'),
]

test('calls emit the same events whether or not a plugin taps them', async (t) => {
  const results = []
  for (const more of [
    () => {},
    (ctx: Context) => ctx.hooks.authorize.tap(() => {}),
    (ctx: Context) => ctx.hooks.write.tap(() => {}),
    (ctx: Context) => ctx.hooks.read.tap(() => undefined),
  ]) {
    const { db, heard } = await nodeWith(t, more)
    const outcomes: unknown[] = []
    for (const call of CALLS) {
      outcomes.push(
        await call(db).then(
          (done) => (typeof done === 'object' ? { ...done, ttl: undefined } : done),
          ({ code }: { code: string }) => code,
        ),
      )
    }
    for (const [, event] of heard) {
      delete event['durationMs']
      delete event['endedMs']
    }
    results.push({ outcomes, heard })
  }
  assert.equal(results[0]!.heard.filter(([name]) => name === 'call.finished').length, CALLS.length)
  for (const other of results.slice(1)) assert.deepEqual(other, results[0])
})

test('an event is emitted once, before the caller continues', async (t) => {
  const { db, heard } = await nodeWith(t, () => {})
  const finished = () => heard.filter(([name]) => name === 'call.finished').length
  const seen: number[] = []
  await Promise.all([1, 2, 3].map((n) => db.put(`k${n}`, n).then(() => seen.push(finished()))))
  // All three are in one entry: their events are emitted together, before the first caller continues.
  assert.deepEqual(seen, [3, 3, 3])
  await db.get('k1')
  assert.equal(finished(), 4)
})

test('a slow listener is reported by name, also for a call that completes together with others', async (t) => {
  const clock = stopSystemClock(t)
  const slow: string[] = []
  const { db } = await nodeWith(t, ({ telemetry }) => {
    telemetry.on('plugin.slow', ({ hook }) => void slow.push(hook))
    telemetry.on('call.finished', ({ keys }) => {
      if (keys === 'slow') clock.nowMs += 60
    })
  })
  await Promise.all([db.put('quick', 1), db.put('slow', 1), db.put('after', 1)])
  assert.deepEqual(slow, ['telemetry call.finished'])
})
