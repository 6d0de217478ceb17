// A wrong date deletes nothing, and retention works again once the date is right.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { suite, test, type TestContext } from 'node:test'
import type { Concord, Config } from '../../runtime/index.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { stopSystemClock } from '../support/clock.ts'
import { fileNode, temporary } from '../support/node.ts'
import { all, filesOf } from './audit-log/log.ts'

const DAY_MS = 86_400_000
const NOON = Date.UTC(2030, 0, 1, 12)

/** A machine whose date a test sets, in days after `NOON`. Its monotonic clock does not follow. */
async function machine(t: TestContext, plugins: NonNullable<Config['plugins']>) {
  const dir = await temporary(t)
  let offsetMs = NOON - Date.now()
  t.mock.method(systemPorts.clock, 'wallMs', () => Date.now() + offsetMs)
  let lastDay = 0
  const setDay = (day: number): void => {
    offsetMs += (day - lastDay) * DAY_MS
    lastDay = day
  }
  /** Starts the node on that day, and stops it after `work`. */
  async function on<R>(day: number, work: (db: Concord) => Promise<R>): Promise<R> {
    setDay(day)
    await using db = await fileNode(t, dir, { plugins })
    return await work(db)
  }
  return { on, setDay, log: join(dir, 'data', 'audit') }
}

suite('the audit log', () => {
  const plugins = { 'audit-log': { retentionDays: 2, plainKeys: true, deadlineMs: 60_000 } }
  /** Adds an entry, applies the retention, and returns the keys of all such entries. */
  const note = (key: string) => async (db: Concord) => {
    await db.audit.log({ operation: 'note', key })
    await db.audit.cleanup()
    assert.equal((await db.audit.verify()).result, 'intact')
    return (await db.audit.query({ operation: 'note' }).toArray()).map((entry) => entry.key).reverse()
  }

  test('survives starts with wrong dates, and expires on time afterwards', async (t) => {
    const { on } = await machine(t, plugins)
    const days = [0, 365, 0, 365, 730, -9000, 1, 2]
    for (const [at, day] of days.entries()) assert.equal((await on(day, note(`${day}`))).length, at + 1)
    assert.deepEqual(await on(3, note('3')), ['1', '2', '3'])
    assert.deepEqual(await on(4, note('4')), ['2', '3', '4'])
  })

  test('survives a start with a date that is only a few days ahead', async (t) => {
    const { on } = await machine(t, plugins)
    await on(0, note('today'))
    assert.deepEqual(await on(5, note('ahead')), ['today', 'ahead'])
  })

  test('survives a jump of the date, and finds each entry by its time', async (t) => {
    const { on, setDay, log } = await machine(t, plugins)
    await on(0, async (db) => {
      const days = [0, 365, 0, -365, 1]
      for (const [at, day] of days.entries()) {
        setDay(day)
        assert.equal((await note(`${day}`)(db)).length, at + 1)
      }
      for (const day of days) {
        const [from, to] = [day - 0.4, day + 0.4].map((edge) => new Date(NOON + edge * DAY_MS))
        const period = { operation: 'note', from: from!, to: to! }
        const count = days.filter((other) => other === day).length
        assert.equal((await db.audit.query(period).toArray()).length, count)
        assert.equal((await all(db.audit.export(period))).length, count)
      }
    })
    assert.equal((await filesOf(log)).size, 5)
  })

  test('expires on a node that runs without any call', async (t) => {
    const { on, setDay } = await machine(t, { 'audit-log': { ...plugins['audit-log'], retentionDays: 20 } })
    await on(0, async (db) => {
      await db.audit.log({ operation: 'note' })
      // Unlike `db.audit.cleanup`, the hourly cleanup is no call, and gets no entry.
      for (let day = 1; day <= 21; day++) {
        assert.equal((await db.audit.query({ operation: 'note' }).toArray()).length, 1)
        setDay(day)
        await db.plugin('audit-log').cleanup()
      }
      assert.deepEqual(await db.audit.query({ operation: 'note' }).toArray(), [])
    })
  })
})

suite('backups', () => {
  const plugins = { backup: { keepCount: 1, keepDays: 2.5 } }
  /** Makes a backup, applies the retention, and returns the names of all backups, the oldest first. */
  async function backUp(db: Concord): Promise<string[]> {
    const { name } = await db.backup.create()
    await db.backup.cleanup()
    const names = (await db.backup.list()).map((backup) => backup.name)
    assert.equal(names[0], name, 'the list begins with the newest backup')
    return names.reverse()
  }

  test('survive starts with wrong dates, and expire on time afterwards', async (t) => {
    const { on } = await machine(t, plugins)
    const days = [0, 0, 365, 0, 365, 730, -9000, 0, 1, 2]
    let names: string[] = []
    for (const [at, day] of days.entries()) assert.equal((names = await on(day, backUp)).length, at + 1)
    assert.deepEqual((await on(3, backUp)).slice(0, -1), names.slice(-2))
  })

  test('survive a start with a date that is only a few days ahead', async (t) => {
    const { on } = await machine(t, plugins)
    for (const [at, day] of [0, 0, 5].entries()) assert.equal((await on(day, backUp)).length, at + 1)
  })

  test('age while the node runs without making any, but not by a jump of the date', async (t) => {
    const clock = stopSystemClock(t)
    const db = await fileNode(t, await temporary(t), { plugins: { backup: { keepCount: 1, keepDays: 30 } } })
    const { wallMs, monotonicMs } = { ...systemPorts.clock }
    const pass = (days: number, dateDays = days): void => {
      systemPorts.clock.monotonicMs = () => monotonicMs() + days * DAY_MS
      systemPorts.clock.wallMs = () => wallMs() + dateDays * DAY_MS
    }
    const create = async (): Promise<string> => {
      await clock.advance(10)
      return (await db.backup.create()).name
    }
    const old = [await create(), await create()]
    pass(40)
    await create()
    await create()
    assert.deepEqual((await db.backup.cleanup()).removed, old.toReversed())
    pass(40, 405)
    assert.deepEqual((await db.backup.cleanup()).removed, [])
  })

  test('survive jumps of the date while the node runs, however short', async (t) => {
    const { on, setDay } = await machine(t, plugins)
    await on(0, async (db) => {
      for (const [at, day] of [0, 0, 3, 365, 0].entries()) {
        setDay(day)
        assert.equal((await backUp(db)).length, at + 1)
      }
    })
  })
})
