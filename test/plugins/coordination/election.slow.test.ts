// Elections on the simulated clock.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import type { HeldLock } from '../../../plugins/coordination/index.ts'
import { coordinated } from './lock-fixture.ts'

/** Options of a candidate that notes the start and the end of each leadership. */
const noting = (events: string[], value: string) => ({
  value,
  ttl: 1,
  onLeader({ signal }: HeldLock): void {
    events.push(`${value} starts`)
    signal.addEventListener('abort', () => events.push(`${value} ends`))
  },
})

test('a leader that is cut off ends before the next starts, and stands again after a long outage', async (t) => {
  const { cluster, leader, a, b } = await coordinated(t)
  const events: string[] = []
  const seen: unknown[] = []
  const onChange = (state: { leader?: { value: unknown } | undefined }): unknown =>
    seen.push(state.leader?.value)
  await leader.db.observeLeader('cron', { onChange })
  const cutOff = await a.db.observeLeader('cron')
  assert.equal(await a.db.leader('cron'), undefined)
  const errors: unknown[] = []
  const first = await a.db.elect('cron', {
    ...noting(events, 'a'),
    timeoutMs: 200,
    onError: (e) => errors.push(e),
  })
  const second = await b.db.elect('cron', noting(events, 'b'))
  assert.deepEqual([first.isLeader, second.isLeader, (await b.db.leader('cron'))?.value], [true, false, 'a'])

  cluster.partition([a.name])
  await cluster.advance(8000)
  assert.deepEqual([first.isLeader, second.isLeader, errors.length], [false, true, 1])
  assert.deepEqual([cutOff.leader?.value, cutOff.isStale], ['a', true])
  await assert.rejects(a.db.leader('cron', { timeoutMs: 100 }), { code: 'NO_LEADER' })

  cluster.heal()
  await cluster.settle(second.close())
  await cluster.until(() => events.length === 5)
  await cluster.advance(20)
  assert.deepEqual([cutOff.leader, cutOff.isStale], [await b.db.leader('cron'), false])
  await cluster.settle(first.close())
  await cluster.advance(20)
  assert.deepEqual(events, ['a starts', 'a ends', 'b starts', 'b ends', 'a starts', 'a ends'])
  assert.deepEqual(seen, [undefined, 'a', 'b', undefined, 'a', undefined])
})

test('a candidacy can be cancelled in every state', async (t) => {
  const { cluster, leader, a } = await coordinated(t)
  const events: string[] = []
  await assert.rejects(a.db.elect('cron', { signal: AbortSignal.abort() }), { name: 'AbortError' })
  const abort = new AbortController()
  const joining = a.db.elect('cron', { ...noting(events, 'joining'), signal: abort.signal })
  const refused = assert.rejects(joining, { name: 'AbortError' })
  await cluster.advance(0.1)
  abort.abort()
  await refused
  await cluster.advance(20)
  const leading = await leader.db.elect('cron', noting(events, 'leading'))
  const waiting = await a.db.elect('cron', noting(events, 'waiting'))
  await cluster.settle(waiting[Symbol.asyncDispose]())
  await cluster.settle(leading.close())
  assert.deepEqual(await a.db.locks.list(), [])

  const ofStore = new AbortController()
  await a.db
    .with({ signal: ofStore.signal })
    .elect('other', { ttl: 0.3, onError: () => events.push('error') })
  ofStore.abort()
  await cluster.advance(200)
  assert.deepEqual(await a.db.locks.list(), [])

  cluster.partition([a.name])
  const failing = await a.db.elect('cron', { ...noting(events, 'failing'), timeoutMs: 100, onError() {} })
  await cluster.settle(failing.close())
  cluster.heal()
  await cluster.advance(2000)
  assert.deepEqual([events, await leader.db.leader('cron')], [['leading starts', 'leading ends'], undefined])
})

test('a leader that resigns keeps the lock until onLeader has settled, at most for its TTL', async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  for (const [workMs, expectedMs] of [
    [300, 300],
    [60_000, 1000],
  ] as const) {
    const candidacy = await leader.db.elect('cron', {
      ttl: 1,
      async onLeader({ signal }) {
        await once(signal, 'abort')
        await (workMs < 1000 ? cluster.advance(workMs) : new Promise(() => {}))
      },
    })
    await cluster.advance(10)
    const closedMs = cluster.now
    void candidacy.close()
    await leader.db.lock('cron', () => undefined)
    assert.ok(Math.abs(cluster.now - closedMs - expectedMs) < 50, `${cluster.now - closedMs} ms`)
  }
})

test('a leader whose onLeader throws resigns, reports the error, and stands again', async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  const signals: AbortSignal[] = []
  const errors: unknown[] = []
  const candidacy = await leader.db.elect('cron', {
    onLeader({ signal }) {
      if (signals.push(signal) === 1) throw new Error('own')
    },
    onError: (error) => errors.push((error as Error).message),
  })
  await cluster.until(() => signals.length === 2)
  assert.deepEqual([signals.map(({ aborted }) => aborted), errors], [[true, false], ['own']])
  await leader.db.close()
  assert.deepEqual([signals[1]!.aborted, candidacy.isLeader], [true, false])
})

test('onLeader does not run again in a process until it has settled, and other processes lead meanwhile', async (t) => {
  const { cluster, leader, a } = await coordinated(t)
  const runs: PromiseWithResolvers<void>[] = []
  const onLeader = (): Promise<void> => {
    runs.push(Promise.withResolvers())
    return runs.at(-1)!.promise
  }
  const first = await a.db.elect('cron', { ttl: 1, onLeader })
  await cluster.until(() => runs.length === 1)
  await leader.db.locks.release({ name: 'cron', id: (await leader.db.locks.list())[0]!.holders[0]!.id })
  await cluster.advance(4000)
  assert.deepEqual([runs.length, first.isLeader, await leader.db.leader('cron')], [1, false, undefined])
  runs[0]!.resolve()
  await cluster.until(() => runs.length === 2, 100)

  await cluster.settle(first.close())
  const second = await a.db.elect('cron', { ttl: 1, onLeader })
  const other = await leader.db.elect('cron', { ttl: 1 })
  await cluster.until(() => other.isLeader, 100)
  await cluster.settle(other.close())
  await cluster.advance(2000)
  assert.deepEqual([runs.length, second.isLeader], [2, false])
  runs[1]!.resolve()
  await cluster.until(() => runs.length === 3, 100)
  runs[2]!.resolve()
})
