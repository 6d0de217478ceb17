// Schedules on the simulated clock.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { hostname } from 'node:os'
import { test } from 'node:test'
import { ConcordError, type Permission, sleep, type Store, Timetable } from '../../../engine/plugin.ts'
import type { ScheduledRun } from '../../../plugins/coordination/index.ts'
import { isNoted, joined, type Span } from '../../../plugins/coordination/schedules/record.ts'
import { schedule } from '../../../plugins/coordination/schedules/schedule.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { MemoryPlace } from '../../system/rights/fixture.ts'
import { track } from './lock-fixture.ts'
import { fleet, logging, only, SECONDLY, upTo } from './schedule-fixture.ts'

holdTimeDuringRealWork()

const YEAR_MS = 365 * 86_400_000

test('each planned time runs once in a cluster, and the list and the metrics show it', async (t) => {
  const { cluster, a, zeroMs, starts, errors, note, onError, info } = await fleet(t, 3)
  a.metric('concord_coordination_schedule_waiting', { schedule: 'job' })
  const job = (run: ScheduledRun): void => {
    note(run)
    if (starts.length === 3) throw new Error('no paper')
  }
  for (const { db } of cluster.nodes) await db.schedule('job', SECONDLY, job, { onError })
  await cluster.advance(3000)
  assert.deepEqual([starts, errors], [upTo(3), ['no paper']])
  const { last, lastOkMs, ...rest } = await info()
  const counts = only({ ok: 2, failed: 1 })
  const nextMs = zeroMs + 4000
  assert.deepEqual(rest, {
    name: 'job',
    cron: SECONDLY,
    timeZone: 'UTC',
    nextMs,
    lastMissedMs: null,
    isPaused: false,
    waiting: 0,
    counts,
  })
  const { startedMs, endedMs, ...run } = last!
  const where = { host: hostname(), pid: process.pid }
  assert.deepEqual(run, { plannedMs: zeroMs + 3000, ...where, outcome: 'failed', error: 'no paper' })
  assert.ok(lastOkMs! < run.plannedMs && run.plannedMs <= startedMs && startedMs <= endedMs!)
  const metric = (name: string, labels = {}): unknown =>
    a.metric(`concord_coordination_schedule_${name}`, { schedule: 'job', ...labels })
  assert.deepEqual(
    [
      metric('runs', { outcome: 'ok' }),
      metric('next_run_timestamp_seconds'),
      metric('last_success_timestamp_seconds'),
      metric('last_run_timestamp_seconds', { host: where.host, outcome: 'failed' }),
    ],
    [2, nextMs / 1000, lastOkMs! / 1000, startedMs / 1000],
  )
})

test('an expression with only past times is accepted, with one warning that names it', async (t) => {
  const { lines, log } = logging()
  const { cluster, leader, starts, note } = await fleet(t, 1, { log })
  const past = await leader.db.schedule('past', '0 0 3 * * * 2020', note)
  const date = await leader.db.schedule('once', '2999-01-01T03:00:00', note)
  assert.deepEqual(date.nextAt, new Date('2999-01-01T03:00Z'))
  await leader.db.schedule('future', '0 0 3 * * * 2999', note)
  await cluster.advance(120_000)
  assert.deepEqual([past.nextAt ?? null, starts], [null, []])
  assert.deepEqual(
    lines.filter((line) => 'schedule' in line).map((line) => [line['schedule'], line['cron'], line['msg']]),
    [['past', '0 0 3 * * * 2020', 'all planned times of the schedule are in the past']],
  )
})

test('the run of a killed process is lost and not repeated, and the times behind it run late', async (t) => {
  const { cluster, a, b, starts, note, info } = await fleet(t, 3)
  await a.db.schedule('job', SECONDLY, (run) => (note(run), new Promise(() => {})), { ttl: 2 })
  await cluster.advance(700)
  await b.db.schedule('job', SECONDLY, note)
  cluster.crash(a.name)
  await cluster.advance(1300)
  assert.deepEqual([starts, (await info()).waiting, (await info()).last!.outcome], [[1], 1, 'running'])
  await cluster.advance(2000)
  assert.deepEqual([starts, (await info()).counts], [upTo(4), only({ ok: 3, lost: 1 })])
})

test('a runner that is cut off is aborted, its guard fails, and its times run after the outage', async (t) => {
  const { cluster, a, leader, starts, errors, note, onError, info } = await fleet(t, 3)
  let first: ScheduledRun | undefined
  const job = async (run: ScheduledRun): Promise<void> => {
    note(run)
    if (first === undefined) await once((first = run).signal, 'abort')
  }
  await a.db.schedule('job', SECONDLY, job, { ttl: 1, timeoutMs: 200, onError })
  await cluster.advance(700)
  cluster.partition([a.name])
  await cluster.advance(3300)
  assert.deepEqual(
    [starts, first!.signal.reason.code, (await info()).last!.outcome],
    [[1], 'LOCK_LOST', 'lost'],
  )
  await assert.rejects(leader.db.put('late', 1, { guard: first!.guard }), { code: 'GUARD_FAILED' })
  cluster.heal()
  await cluster.until(() => starts.length >= 8)
  assert.deepEqual([starts.slice(0, 8), errors.length, (await info()).counts.lost], [upTo(8), 2, 1])
})

test('times that pass during a run wait, and beyond the backlog the oldest are skipped', async (t) => {
  const { cluster, leader, starts, errors, taking, info } = await fleet(t)
  for (let n = 0; n < 2; n++) await leader.db.schedule('job', SECONDLY, taking(3200), { backlog: 2, ttl: 1 })
  await cluster.advance(7400)
  assert.deepEqual([starts, errors], [[1, 3, 6], []])
  assert.deepEqual((await info()).counts, only({ ok: 2, skipped: 3 }))
})

test('the guard of a run fails during the next one, which follows at once', async (t) => {
  const { cluster, leader, errors, onError, taking, ctx } = await fleet(t)
  let before: ScheduledRun | undefined
  const job = async (run: ScheduledRun): Promise<void> => {
    await ctx.store.put('own', 1, { guard: run.guard })
    if (before !== undefined) await ctx.store.put('late', 1, { guard: before.guard })
    await taking(1200)((before = run))
  }
  await leader.db.schedule('job', SECONDLY, job, { onError })
  await cluster.advance(2000)
  assert.deepEqual(errors, ['GUARD_FAILED'])
})

for (const catchUp of [false, true]) {
  test(`times without a process are skipped${catchUp ? ', except the latest with catchUp' : ''}`, async (t) => {
    const { cluster, leader, starts, note } = await fleet(t)
    const first = await leader.db.schedule('job', SECONDLY, note, { catchUp })
    await cluster.advance(1000)
    await cluster.settle(first.close())
    await cluster.advance(3000)
    for (let n = 0; n < 2; n++) await leader.db.schedule('job', SECONDLY, note, { catchUp })
    await cluster.advance(1000)
    assert.deepEqual([starts, first.nextAt], [catchUp ? [1, 4, 5] : [1, 5], undefined])
  })
}

test('a claim whose answer is lost starts once, whether it was applied or not', async (t) => {
  for (const [isApplied, silentMs] of [
    [true, 0],
    [false, 0],
    [true, 2500],
  ] as const) {
    const { cluster, leader, ctx, starts, note, info } = await fleet(t)
    let isArmed = false
    const own = ctx.store.with({})
    const txn = async (...given: Parameters<Store['txn']>): Promise<unknown> => {
      if (!isArmed) return own.txn(...given)
      isArmed = false
      if (isApplied) await own.txn(...given)
      await sleep(ctx.clock, silentMs)
      throw new ConcordError('CONNECTION_LOST', 'no answer', { outcome: 'unknown' })
    }
    const store = { txn, getEntry: own.getEntry.bind(own), with: () => store } as unknown as Store
    await cluster.settle(schedule({ ...ctx, store }, 'job', SECONDLY, note, { ttl: 1, onError() {} }))
    await cluster.advance(100)
    isArmed = true
    await cluster.advance(600)
    await leader.db.schedule('job', SECONDLY, note)
    await cluster.advance(3300)
    assert.deepEqual(starts, silentMs === 0 ? upTo(4) : [2, 3, 1, 4])
    assert.deepEqual((await info()).counts, only({ ok: 4 }))
  }
})

test('H99: clocks that differ start no time twice, and one that is far ahead holds nothing up', async (t) => {
  const { cluster, starts, skewed } = await fleet(t)
  const ahead = await skewed({ ms: YEAR_MS })
  await cluster.advance(1000)
  await cluster.settle(ahead.close())
  await skewed({ ms: 0 })
  const slightly = await skewed({ ms: 3000 })
  await cluster.advance(2000)
  await cluster.settle(slightly.close())
  await cluster.advance(5000)
  assert.deepEqual(
    starts.toSorted((x, y) => x - y),
    [...upTo(8, 2), YEAR_MS / 1000 + 1],
  )
})

test('a clock that jumps ahead uses up one time, and the schedule goes on when it is set right', async (t) => {
  const { cluster, starts, skewed } = await fleet(t)
  const skew = { ms: 0 }
  await skewed(skew)
  for (const ms of [0, 3_600_000, 0, -2000, 0]) {
    skew.ms = ms
    await cluster.advance(1000)
  }
  assert.deepEqual(
    starts.toSorted((x, y) => x - y),
    [1, 2, 3, 4, 5, 3601, 3602],
  )
})

test('releases that disagree on the expression run the times of both, each once', async (t) => {
  const { cluster, a, b, zeroMs, starts, note, info } = await fleet(t, 3)
  await a.db.schedule('job', '*/2 * * * * *', note)
  await b.db.schedule('job', '*/5 * * * * *', note)
  await cluster.advance(12_000)
  assert.deepEqual(starts, [2, 4, 5, 6, 8, 10, 12])
  const { cron, nextMs } = await info()
  assert.deepEqual([cron, nextMs], ['*/5 * * * * *', zeroMs + 15_000])
})

test('a record that is brought back from the past repeats neither its waiting nor its missed times', async (t) => {
  const { cluster, leader, starts, note, taking } = await fleet(t)
  const key = 'schedules/job/state'
  const first = await leader.db.schedule('job', SECONDLY, (run) => taking(starts.length > 0 ? 0 : 1800)(run))
  await cluster.advance(2000)
  const saved = (await leader.db.get<{ waiting: number[] }>(key))!
  assert.equal(saved.waiting.length, 1)
  await cluster.advance(1000)
  await cluster.settle(first.close())
  await leader.db.delete(key)
  await leader.db.put(key, saved)
  await leader.db.schedule('job', SECONDLY, note, { catchUp: true })
  await cluster.advance(1000)
  assert.deepEqual(starts, upTo(4))
})

test('a run hears at once that its key is deleted or restored, also with a token for its keys only', async (t) => {
  const place = new MemoryPlace()
  const { cluster, leader, starts, errors, note, onError } = await fleet(t, 1, {
    plugins: { auth: { embedded: 'trusted' }, backup: { place: () => place } },
  })
  const { db } = leader
  const grants = [{ prefix: 'schedules/job/', permissions: ['read', 'write', 'delete'] as Permission[] }]
  const { token } = await db.tokens.create({ name: 'job', grants })
  const job = (run: ScheduledRun): Promise<unknown> => (note(run), once(run.signal, 'abort'))
  await db.schedule('job', SECONDLY, job, { ttl: 86_400, token, onError })
  await cluster.advance(2000)
  await db.delete('schedules/job/run')
  await cluster.until(() => errors.length > 0, 100)
  await cluster.advance(1000)
  assert.deepEqual([starts, errors], [[1, 2], ['LOCK_LOST']])
  const { backup } = db
  const { name } = await backup.create()
  await backup.restore({ name })
  await cluster.until(() => errors.length > 1, 500)
  assert.deepEqual(errors, ['LOCK_LOST', 'LOCK_LOST'])
})

test('when the quota and the reserve are full, planned times wait, and run when there is room', async (t) => {
  const { cluster, leader, starts, errors, note, onError } = await fleet(t, 1, {
    limits: { memoryBytes: 2 ** 20 },
  })
  const keys: string[] = []
  const fill = async (bytes: number): Promise<void> => {
    for (;;)
      await leader.db.put(keys[keys.push(`locks/fill/${keys.length}`) - 1]!, {
        permits: 1,
        value: new Uint8Array(bytes),
      })
  }
  for (const bytes of [100_000, 5000, 100]) await assert.rejects(fill(bytes), { code: 'MEMORY_FULL' })
  await leader.db.schedule('job', SECONDLY, note, { onError })
  await cluster.advance(2000)
  assert.deepEqual([starts, errors], [[], ['MEMORY_FULL']])
  await leader.db.deleteMany(keys)
  await cluster.until(() => starts.length >= 4)
  assert.deepEqual(starts.slice(0, 4), upTo(4))
})

test('closing the store aborts a run, records its end, and leaves the waiting times to others', async (t) => {
  const { cluster, a, b, ctx, starts, errors, note, onError, info } = await fleet(t, 3)
  const job = async (run: ScheduledRun): Promise<void> => {
    note(run)
    await once(run.signal, 'abort')
    await sleep(ctx.clock, 3000)
    run.signal.throwIfAborted()
  }
  await a.db.schedule('job', SECONDLY, job, { onError })
  await cluster.advance(2000)
  await cluster.stop(a.name)
  const { last, waiting } = await info()
  assert.deepEqual(
    [last!.outcome, last!.error, errors],
    ['interrupted', 'the schedule "job" has been closed', []],
  )
  assert.ok(waiting >= 1)
  await b.db.schedule('job', SECONDLY, note)
  await cluster.advance(50)
  assert.deepEqual(starts.slice(0, 2), [1, 2])
})

test('a schedule ends with the guard of its store, and frees its run', async (t) => {
  const { cluster, leader, starts, errors, onError, taking, info } = await fleet(t)
  const lock = await leader.db.lock('outer')
  const guarded = await leader.db
    .with({ guard: lock.guard })
    .schedule('job', SECONDLY, taking(800), { onError })
  await cluster.advance(1000)
  await cluster.settle(lock.release())
  await cluster.advance(2000)
  assert.deepEqual([starts, errors, guarded.nextAt], [[1], ['GUARD_FAILED'], undefined])
  assert.equal((await info()).last!.outcome, 'ok')
})

test('a token for the keys of one schedule is enough, and one that may not delete is refused at once', async (t) => {
  const { cluster, leader, starts, note } = await fleet(t, 1, { plugins: { auth: { embedded: 'trusted' } } })
  const { db } = leader
  const tokenFor = async (...permissions: Permission[]): Promise<string> => {
    const grants = [{ prefix: 'schedules/job/', permissions }]
    return (await db.tokens.create({ name: permissions.join('-'), grants })).token
  }
  const [token, tooNarrow] = [await tokenFor('read', 'write', 'delete'), await tokenFor('read', 'write')]
  await assert.rejects(db.schedule('job', SECONDLY, note, { token: tooNarrow }), { code: 'FORBIDDEN' })
  await assert.rejects(db.schedule('other', SECONDLY, note, { token }), { code: 'FORBIDDEN' })
  await db.schedule('other', '@yearly', note)
  await db.schedule('job', SECONDLY, note, { token })
  await cluster.advance(2000)
  const listed = (await db.schedules.list({ token })).map(({ name, counts }) => [name, counts.ok])
  assert.deepEqual([starts, listed], [[1, 2], [['job', 2]]])
})

test('a record can be removed, except during a run, and keys of the application are left alone', async (t) => {
  const { cluster, leader, taking } = await fleet(t)
  const { db } = leader
  const running = await db.schedule('job', SECONDLY, taking(800))
  await cluster.advance(1000)
  await assert.rejects(db.schedules.remove({ name: 'job' }), { code: 'CONFLICT' })
  const closing = track(running.close())
  await cluster.until(() => closing.isDone)
  await db.put('schedules/own/state', { cron: 'mine' })
  await assert.rejects(
    db.schedule('own', SECONDLY, () => {}),
    { code: 'INVALID_ARGUMENT' },
  )
  await assert.rejects(db.schedules.remove({ name: 'own' }), { code: 'INVALID_ARGUMENT' })
  const removed = [await db.schedules.remove({ name: 'job' }), await db.schedules.remove({ name: 'job' })]
  assert.deepEqual([removed, await db.schedules.list()], [[{ removed: true }, { removed: false }], []])
  assert.deepEqual(await db.get('schedules/own/state'), { cron: 'mine' })
})

test('bad input of a schedule is refused by name', async (t) => {
  const { db } = (await fleet(t)).leader
  const job = (): void => {}
  const cases: [unknown[], string, RegExp][] = [
    [['', SECONDLY, job], 'INVALID_ARGUMENT', /name: found ""/],
    [['job', 'nightly', job], 'INVALID_ARGUMENT', /cron: found "nightly", expected a cron expression/],
    [['job', '0 0 30 2 *', job], 'INVALID_ARGUMENT', /no such time exists in the calendar/],
    [['job', '0 9:00 * * 1-5', job], 'INVALID_ARGUMENT', /cron: found "0 9:00 .*two fields/],
    [['job', SECONDLY, job, { retries: -1 }], 'INVALID_OPTION', /retries: found -1/],
    [['job', SECONDLY, {}, job], 'INVALID_ARGUMENT', /job: found .*a function/],
    [['job', SECONDLY, job, { timeZone: 'Berlin' }], 'INVALID_OPTION', /timeZone: found "Berlin"/],
    [['job', SECONDLY, job, { timeZone: 'BST' }], 'INVALID_OPTION', /timeZone: found "BST".*abbreviation/],
    [['job', SECONDLY, job, { timezone: 'UTC' }], 'INVALID_OPTION', /timeZone/],
    [['job', SECONDLY, job, { backlog: 0 }], 'INVALID_OPTION', /backlog: found 0/],
    [['job', SECONDLY, job, { ttl: 0 }], 'INVALID_TTL', /ttl: found 0/],
  ]
  for (const [given, code, message] of cases)
    await assert.rejects(db.schedule(...(given as Parameters<Store['schedule']>)), { code, message })
  await assert.rejects(db.schedule('job', SECONDLY, job, { signal: AbortSignal.abort() }), {
    name: 'AbortError',
  })
  assert.deepEqual(await db.schedules.list(), [])
})

test('an expression with a misplaced "?" is refused, and the error shows one that works', async (t) => {
  const { db } = (await fleet(t)).leader
  for (const [given, meant] of [
    ['0 12 * * ? *', '0 12 * * *'],
    ['cron(0 12 * * ? *)', '0 12 * * *'],
    ['0/15 8-17 1 JAN ? 2099', '0 0/15 8-17 1 JAN * 2099'],
    ['0 12 ? * 2-6 *', '0 12 * * 1-5'],
    ['0 12 ? * MON-FRI *', '0 12 * * MON-FRI'],
    ['0 12 ? * 1,7 *', '0 12 * * 0,6'],
    ['0 12 ? * 3#2 *', '0 12 * * 2#2'],
    ['0 12 ? * 6L *', '0 12 * * 5L'],
    ['0 12 * ? 1', '0 12 * * 1'],
    ['0 0 12 * ? 1', '0 0 12 * * 1'],
  ] as const) {
    await assert.rejects(
      db.schedule('job', given, () => {}),
      (error: ConcordError) =>
        error.code === 'INVALID_ARGUMENT' && error.message.endsWith(`You probably mean "${meant}"`),
      given,
    )
    await Timetable.of(meant, 'UTC', (_, problem) => new Error(problem))
  }
  for (const valid of ['0 12 ? * 1', '0 12 * * ?', '0 0 12 ? * 1', '0 0 12 * * ?', '0 0 12 * * ? *'])
    await Timetable.of(valid, 'UTC', (_, problem) => new Error(problem))
})

test('a stored schedule with an expression that is now refused is listed, and can be corrected', async (t) => {
  const { cluster, leader, note } = await fleet(t)
  const { db } = leader
  const closing = track((await db.schedule('job', '@yearly', note)).close())
  await cluster.until(() => closing.isDone)
  const record = await db.get<object>('schedules/job/state')
  await db.put('schedules/job/state', { ...record, cron: '0 12 * * ? *' })
  const stored = async (): Promise<string | undefined> => (await db.schedules.list())[0]?.cron
  assert.equal(await stored(), '0 12 * * ? *')
  await db.schedule('job', '0 12 * * *', note)
  await cluster.advance(1000)
  assert.equal(await stored(), '0 12 * * *')
})

test('a timetable follows the changes of daylight saving time as the guide says', async () => {
  const times = async (cron: string, day: string): Promise<string> => {
    const timetable = await Timetable.of(cron, 'Europe/Berlin', () => assert.fail())
    const [fromMs, toMs] = [Date.parse(`${day}T00:00Z`) - 1, Date.parse(`${day}T02:00Z`)]
    const found = timetable.between(fromMs, toMs, 10)
    assert.equal(timetable.last(0, toMs), found.at(-1))
    return found.map((ms) => new Date(ms).toISOString().slice(11, 16)).join(' ')
  }
  const [spring, autumn] = ['2027-03-28', '2027-10-31']
  assert.equal(await times('30 2 * * *', spring), '01:00')
  assert.equal(await times('30 2 * * *', autumn), '00:30')
  assert.equal(await times('15 2,3 * * *', spring), '01:00 01:15')
  assert.equal(await times('15 2,3 * * *', autumn), '00:15')
  assert.equal(await times('30 1-2 * * *', spring), '00:30 01:00')
  assert.equal(await times('30 2,14 * * *', autumn), '00:30')
  for (const day of [spring, autumn]) {
    assert.equal(await times('*/30 * * * *', day), '00:00 00:30 01:00 01:30 02:00')
    assert.equal(await times('0/30 * * * *', day), '00:00 00:30 01:00 01:30 02:00')
    assert.equal(await times('0 * * * *', day), '00:00 01:00 02:00')
  }
})

test('the spans of a record are bounded, and never bridge the gap to a wrong clock', () => {
  let spans: Span[] = []
  for (let at = 0; at < 100; at++) {
    for (const nowMs of [at * 60_000, YEAR_MS + at * 60_000])
      spans = joined([...spans, [nowMs, nowMs]], nowMs)
  }
  assert.deepEqual([spans.length, isNoted(spans, 100 * 60_000)], [32, false])
  assert.ok(upTo(99, 0).every((at) => isNoted(spans, at * 60_000)))
})
