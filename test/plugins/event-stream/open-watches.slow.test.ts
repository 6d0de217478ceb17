/** The number of open watches, the limit for each caller, and how much of the history remains for them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { OpenWatches } from '../../../plugins/event-stream/open-watches.ts'
import { launch } from '../../support/cli/command.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ManualClock } from '../../support/clock.ts'
import { gc } from '../../support/garbage.ts'
import { rejection } from '../../support/outcome.ts'
import { config } from './store.ts'

test('watches are limited per caller; the error names the limit', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': { watchesPerCaller: 3 } } })
  const watches = [db.watch({ prefix: 'a/' }), db.watch({ prefix: 'a/' }), db.watch()]
  for (const watch of watches) await watch.next()
  const { stats } = db.plugin('event-stream')
  assert.deepEqual(stats(), {
    enabled: true,
    watches: 3,
    byPrefix: { 'a/': 2, '': 1 },
    historyLeft: 1,
    backlog: 0,
    published: 0,
  })
  const error = await rejection(db.watch().next())
  assert.equal(error.code, 'OVERLOADED')
  assert.match(
    error.message,
    /maximum number of open watches on this node .*: 3\. .*raise plugins\.event-stream\.watchesPerCaller/,
  )
  await watches[0]!.return?.()
  await watches[0]!.return?.()
  const another = db.watch()
  await another.next()
  assert.equal((await rejection(db.watch().next())).code, 'OVERLOADED')
  for (const watch of [...watches, another]) await watch.return?.()
  assert.equal(stats().watches, 0)
})

test('stats counts the published changes, and the backlog of a stuck subscriber', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const events = db.plugin('event-stream')
  await db.putMany(['a', 'b', 'c'].map((key) => ({ key, value: 1 })))
  await db.delete('absent')
  await events.publish('event', 1)
  assert.partialDeepStrictEqual(events.stats(), { backlog: 0, published: 5 })

  const stuck = Promise.withResolvers<void>()
  events.subscribe(() => stuck.promise, { prefix: 'jobs/' })
  events.subscribe(() => undefined, { prefix: 'other/' })
  for (let job = 0; job < 50; job++) await db.put(`jobs/${job}`, job)
  await until('all jobs but the first wait', () => events.stats().backlog === 49)
  assert.equal(events.stats().published, 55)
  stuck.resolve()
  await until('no job waits', () => events.stats().backlog === 0)
})

test('each token has its own limit', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': { watchesPerCaller: 1 }, auth: true } })
  const auth = db.plugin('auth')
  const { token } = await auth.bootstrap()
  const other = await auth.createToken({ name: 'r', grants: [{ prefix: '*', permissions: ['read'] }] })
  const watches = [db.watch({ token }), db.watch({ token: other.token })]
  for (const watch of watches) await watch.next()
  assert.match(
    (await rejection(db.watch({ token }).next())).message,
    /^watch: the maximum number of open watches on this node is reached for token:\S+: 1\./,
  )
  for (const watch of watches) await watch.return?.()
})

test('status shows the history left for the slowest watch', async (t) => {
  const db = await open(config(await temporary(t), { retainBytes: 1_400_000, retainMs: 0 }))
  atEnd(t, () => db.close())
  const left = async (): Promise<number> => {
    const { reports } = await db.status()
    return (reports['event-stream'] as { readonly historyLeft: number }).historyLeft
  }
  const slow = db.watch()
  const fast = db.watch()
  for (const watch of [slow, fast]) await watch.next()
  await db.put('a', 1)
  await fast.next()
  assert.equal(Math.round(await left()), 1)
  const found: number[] = []
  for (let i = 0; i < 12; i++) {
    await db.put('a', `${i}`.padEnd(50_000, 'x'))
    found.push(await left())
  }
  // Each value is stored twice: when it is written, and when it is replaced.
  assert.ok(found.every((share, at) => at === 0 || share <= found[at - 1]!))
  assert.ok(found.at(-1)! < 0.2, `found ${found.join(', ')}`)
  for (let i = 0; i < 13; i++) await slow.next()
  for (let i = 0; i < 12; i++) await fast.next()
  assert.equal(Math.round(await left()), 1)
  for (const watch of [slow, fast]) await watch.return?.()
})

test('one warning is logged below 20% of history left', async () => {
  const clock = new ManualClock()
  const lines: object[] = []
  let left = 1
  const changes = { left: () => left } as never
  const log = { warn: (facts: object, text: string) => lines.push({ ...facts, text }) } as never
  const watches = new OpenWatches({ changes, clock, log, maxPerCaller: 10 })
  const watch = { actor: 'token:1', prefix: 'a/', position: 7 }
  watches.add(watch)
  for (const share of [1, 0.21, 0.19, 0.1, 0.5, 0.1]) {
    left = share
    await clock.advance(5000)
  }
  const told = { prefix: 'a/', caller: 'token:1', after: 7 }
  assert.deepEqual(
    lines.map((line) => ({ ...line, text: undefined })),
    [
      { ...told, historyLeft: 0.19, text: undefined },
      { ...told, historyLeft: 0.1, text: undefined },
    ],
  )
  watches.remove(watch)
  left = 0
  await clock.advance(60_000)
  assert.equal(lines.length, 2)
})

test('a garbage-collected watch is closed', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  for (let i = 0; i < 50; i++) {
    await db.watch({ prefix: `${i}` }).next()
    await db.watch({ snapshot: true }).next()
  }
  // The last ones may still be in a register.
  const { stats } = db.plugin('event-stream')
  await until('the dropped watches are collected', () => {
    gc()
    return stats().watches < 10
  })
})

test('concord status shows the number of watches, and their remaining history', async (t) => {
  const dir = await temporary(t)
  const db = await open(config(dir))
  atEnd(t, () => db.close())
  const watch = db.watch()
  await watch.next()
  const { stdout } = await launch(t, ['status', '--data', dir, '-o', 'table'], { cwd: dir }).ended
  assert.match(stdout, /^event-stream +watches 1, historyLeft 1$/m)
  await watch.return?.()
})
