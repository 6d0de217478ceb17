// When scheduled backups are made: once for each planned time, whatever wall clocks do and however long a run
// takes.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import { type Context, Timetable, type TxnRequest } from '../../../engine/plugin.ts'
import type { BackupConfig } from '../../../plugins/backup/options.ts'
import { Schedule } from '../../../plugins/backup/schedule.ts'
import type { Backups } from '../../../plugins/backup/backups.ts'
import { ManualClock } from '../../support/clock.ts'

const MINUTE = 60_000
const HOUR = 60 * MINUTE

function clockAt(date: string): ManualClock {
  const clock = new ManualClock()
  clock.wallOffsetMs = Date.parse(date)
  return clock
}

interface Planned {
  readonly schedule: string
  readonly timeZone?: string
  /** How long a run takes. */
  readonly runMs?: number
  /** How many runs fail before one succeeds. */
  readonly failures?: number
  readonly nodes?: number
  /** What an earlier run of the cluster has stored. */
  readonly space?: ReturnType<typeof sharedSpace>
}

/** A replicated space in which nothing expires. */
function sharedSpace() {
  const kept = new Map<string, { readonly value: unknown; readonly revision: number }>()
  let revision = 0
  const put = async (key: string, value: unknown) => void kept.set(key, { value, revision: ++revision })
  const txn = async ({ compare = [], success }: Pick<TxnRequest, 'compare' | 'success'>) => {
    const succeeded = compare.every(
      (one) => 'revision' in one && (kept.get(one.key)?.revision ?? 0) === one.revision,
    )
    if (!succeeded) return { succeeded, revision }
    revision++
    for (const write of success) {
      if (write.op === 'delete') kept.delete(write.key)
      else
        kept.set(write.key, { value: 'value' in write ? write.value : kept.get(write.key)?.value, revision })
    }
    return { succeeded, revision }
  }
  return { get: async (key: string) => kept.get(key)?.value, put, txn }
}

/** Nodes of one cluster, with real turns. */
async function nodesAt(
  start: string,
  { schedule, timeZone = 'UTC', runMs = 0, failures = 0, nodes = 1, space = sharedSpace() }: Planned,
) {
  const clock = clockAt(start)
  const made: string[] = []
  const failed: string[] = []
  const signal = new AbortController().signal
  const log = { warn() {}, error() {} }
  const ctx = { clock, space, log, signal, node: { id: 'n' } } as unknown as Context
  const backups = {
    async createLocked() {
      const now = new Date(clock.wallMs()).toISOString().slice(0, 16)
      if (failed.length < failures) {
        failed.push(now)
        throw new Error('the place cannot be reached')
      }
      made.push(now)
      if (runMs > 0) await new Promise<void>((resolve) => void clock.after(runMs, resolve))
    },
    async applyRetention() {},
  } as unknown as Backups
  const config = { schedule, timeZone } as BackupConfig
  const all = await Promise.all(Array.from({ length: nodes }, () => Schedule.of(ctx, backups, config)))
  for (const one of all) void one.begin()
  return {
    all,
    space,
    made,
    failed,
    clock,
    /** Advances step by step, so that promise callbacks can run. */
    async pass(ms: number, stepMs = MINUTE) {
      await new Promise((resolve) => void setImmediate(resolve))
      for (let left = ms; left > 0; left -= stepMs) {
        clock.tick(stepMs)
        await new Promise((resolve) => void setImmediate(resolve))
      }
    },
  }
}

/** A waiting node asks its timetable the same question again and again, which is costly over weeks. For tests with one schedule. */
function cacheTimes(t: TestContext): void {
  const times = new Map<number, number | undefined>()
  const of = Timetable.of.bind(Timetable)
  t.mock.method(Timetable, 'of', async (...given: Parameters<typeof of>) => {
    const timetable = await of(...given)
    const next = timetable.next.bind(timetable)
    timetable.next = (afterMs) => {
      if (!times.has(afterMs)) times.set(afterMs, next(afterMs))
      return times.get(afterMs)
    }
    return timetable
  })
}

suite('scheduled backups', () => {
  test('are made once a day when clocks skip the planned time', async () => {
    const { made, pass } = await nodesAt('2026-03-28T12:00Z', {
      schedule: '30 2 * * *',
      timeZone: 'Europe/Berlin',
    })
    await pass(48 * HOUR)
    // 02:30 does not exist on the 29th: it is made when that time is skipped.
    assert.deepEqual(made, ['2026-03-29T01:00', '2026-03-30T00:30'])
  })

  test('are made once a day when the planned time occurs twice', async () => {
    const { made, pass } = await nodesAt('2026-10-24T12:00Z', {
      schedule: '30 2 * * *',
      timeZone: 'Europe/Berlin',
    })
    await pass(48 * HOUR)
    assert.deepEqual(made, ['2026-10-25T00:30', '2026-10-26T01:30'])
  })

  test('are made up for at a start, although a wrong clock has dated the last one in the future', async () => {
    const space = sharedSpace()
    await space.put('done', Date.parse('2027-03-28T03:00Z'))
    const { made, pass } = await nodesAt('2026-03-28T12:00Z', { schedule: '0 3 * * *', space })
    await pass(16 * HOUR)
    assert.deepEqual(made, ['2026-03-28T12:01', '2026-03-29T03:00'])
  })

  test('are planned in UTC unless the config says otherwise', async () => {
    const { made, pass } = await nodesAt('2026-03-28T12:00Z', { schedule: '0 3 * * *' })
    await pass(48 * HOUR)
    assert.deepEqual(made, ['2026-03-29T03:00', '2026-03-30T03:00'])
  })

  test('continue after the wall clock was wrong for a while', async (t) => {
    cacheTimes(t)
    const year = 365 * 24 * HOUR
    for (const byMs of [year, -year, 5 * HOUR, -5 * HOUR, HOUR / 2]) {
      const { made, clock, pass } = await nodesAt('2026-06-01T12:30Z', { schedule: '0 3 * * *', nodes: 2 })
      clock.wallOffsetMs += byMs
      await pass(26 * HOUR)
      assert.ok(made.length > 0, `${byMs}: ${made.join()}`)
      clock.wallOffsetMs += -byMs
      made.length = 0
      await pass(48 * HOUR)
      const right = made.filter((time) => time.endsWith('03:00')).length
      assert.ok(right === 2 && made.length <= 3, `${byMs}: ${made.join()}`)
    }
  })

  test('are made up for when no node was running at that time', async () => {
    const schedule = '0 3 * * *'
    const { all, space, pass } = await nodesAt('2026-06-01T02:30Z', { schedule })
    await pass(HOUR)
    for (const one of all) one.close()
    const soon = await nodesAt('2026-06-02T02:00Z', { schedule, space, nodes: 2 })
    await soon.pass(10 * MINUTE)
    assert.deepEqual(soon.made, [])
    for (const one of soon.all) one.close()
    const later = await nodesAt('2026-06-04T12:00Z', { schedule, space, nodes: 2 })
    await later.pass(24 * HOUR)
    assert.deepEqual(later.made, ['2026-06-04T12:01', '2026-06-05T03:00'])
    const { get } = space
    space.get = async () => {
      throw new Error('there is no leader yet')
    }
    const slow = await nodesAt('2026-06-09T12:00Z', { schedule, space })
    await slow.pass(5 * MINUTE)
    space.get = get
    await slow.pass(5 * MINUTE)
    assert.equal(slow.made.length, 1)
    const fresh = await nodesAt('2026-06-04T12:00Z', { schedule })
    await fresh.pass(HOUR)
    assert.deepEqual(fresh.made, [], 'a new cluster has missed nothing')
  })

  test('use one timer, and none after the node has closed', async () => {
    const { all, clock, pass } = await nodesAt('2026-10-24T12:00Z', {
      schedule: '0 * * * *',
      timeZone: 'Europe/Berlin',
    })
    for (let hour = 0; hour < 20; hour++) {
      await pass(HOUR)
      assert.equal(clock.pending, 1)
    }
    for (const one of all) one.close()
    assert.equal(clock.pending, 0)
  })

  test('are made by one node of several', async () => {
    const { made, pass } = await nodesAt('2026-01-01T00:30Z', {
      schedule: '0 * * * *',
      nodes: 3,
      runMs: 5 * MINUTE,
    })
    await pass(3 * HOUR)
    assert.deepEqual(made, ['2026-01-01T01:00', '2026-01-01T02:00', '2026-01-01T03:00'])
  })

  test('skip planned times during a run that takes longer than the interval, and count them', async () => {
    const { made, all, pass } = await nodesAt('2026-01-01T00:30Z', {
      ...{ schedule: '0 * * * *', nodes: 2, runMs: 150 * MINUTE },
    })
    await pass(5 * HOUR)
    assert.deepEqual(made, ['2026-01-01T01:00', '2026-01-01T04:00'])
    assert.equal(all[0]!.skipped + all[1]!.skipped, 2)
  })

  test('that get no backup are counted by one node, and none that a node has served', async () => {
    const start = '2026-01-01T00:05Z'
    for (const [failures, runMs] of [
      [1, 0],
      [30, 0],
      [30, 25 * MINUTE],
    ] as const) {
      const { made, all, pass } = await nodesAt(start, {
        schedule: '*/10 * * * *',
        nodes: 3,
        failures,
        runMs,
      })
      await pass(2 * HOUR)
      for (const one of all) one.close()
      await pass(HOUR)
      // A run that began at the last of the 12 times, or before it, may have passed more of them.
      const lastMs = Date.parse(`${made.at(-1)}Z`) + runMs
      const times = Math.floor((lastMs - Date.parse('2026-01-01T00:00Z')) / (10 * MINUTE))
      const skipped = all.reduce((sum, one) => sum + one.skipped, 0)
      assert.equal(skipped, times - made.length, `${failures} failures: ${made.join()}`)
    }
  })

  test('are counted while another backup has the lock, but not before their schedule was configured', async () => {
    const daily = await nodesAt('2026-01-01T02:30Z', { schedule: '0 3 * * *' })
    await daily.pass(HOUR)
    daily.all[0]!.close()
    const { space } = daily
    const { made, all, pass } = await nodesAt('2026-01-01T12:30Z', { schedule: '0 * * * *', space, nodes: 2 })
    await pass(HOUR)
    assert.equal(all[0]!.skipped + all[1]!.skipped, 0)
    await space.put('turn', { node: 'other', sinceMs: 0 })
    await pass(3 * HOUR)
    await space.txn({ compare: [], success: [{ op: 'delete', key: 'turn' }] })
    await pass(HOUR)
    assert.deepEqual(made.slice(-2), ['2026-01-01T16:31', '2026-01-01T17:00'])
    assert.equal(all[0]!.skipped + all[1]!.skipped, 2)
  })

  test('are retried after a failure with growing pauses, and at most until the next planned time', async () => {
    const once = await nodesAt('2026-01-01T02:30Z', { schedule: '0 3 * * *', failures: 3 })
    await once.pass(24 * HOUR)
    assert.deepEqual(once.failed, ['2026-01-01T03:00', '2026-01-01T03:01', '2026-01-01T03:03'])
    assert.deepEqual(once.made, ['2026-01-01T03:07'])
    await once.pass(HOUR)
    assert.deepEqual(once.made, ['2026-01-01T03:07', '2026-01-02T03:00'], 'and the next one is made in time')

    const never = await nodesAt('2026-01-01T02:30Z', { schedule: '0 3 * * *', failures: Infinity })
    await never.pass(24 * HOUR)
    assert.deepEqual(
      never.failed.map((time) => time.slice(11)),
      ['03:00', '03:01', '03:03', '03:07', '03:15', '03:31'],
    )
    await never.pass(HOUR)
    assert.equal(never.failed.length, 7 + 4, 'each planned time has its own attempts')
    assert.equal(never.clock.pending, 1)

    const often = await nodesAt('2026-01-01T00:05Z', { schedule: '*/10 * * * *', failures: 5 })
    await often.pass(20 * MINUTE)
    assert.deepEqual(
      [...often.failed, ...often.made].map((time) => time.slice(11)),
      ['00:10', '00:11', '00:13', '00:17', '00:20', '00:21'],
    )
  })

  test('are taken over at once by another node when one fails', async () => {
    const { made, failed, pass } = await nodesAt('2026-01-01T02:30Z', {
      ...{ schedule: '0 3 * * *', nodes: 2, failures: 1 },
    })
    await pass(2 * HOUR)
    assert.deepEqual([failed.length, made.length], [1, 1])
    assert.ok(made[0]! <= '2026-01-01T03:01', made[0])
  })

  test('with an invalid schedule or time zone are refused, and the error names it', async () => {
    const wrong = { code: 'CONFIG_INVALID', message: /plugins\.backup\.schedule: found "daily at 3"/ }
    await assert.rejects(nodesAt('2026-01-01', { schedule: 'daily at 3' }), wrong)
    const never = { code: 'CONFIG_INVALID', message: /found "0 3 31 2 \*".*no such time/ }
    await assert.rejects(nodesAt('2026-01-01', { schedule: '0 3 31 2 *' }), never)
    const zone = { code: 'CONFIG_INVALID', message: /plugins\.backup\.timeZone: found "Mars\/Olympus"/ }
    await assert.rejects(nodesAt('2026-01-01', { schedule: '0 3 * * *', timeZone: 'Mars/Olympus' }), zone)
  })
})
