// Records of schedules that an application has overwritten.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { coordinated } from './lock-fixture.ts'

test('the list omits a record with a malformed field, and keeps the others', async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  const { db } = leader
  const schedule = await db.schedule('report', '* * * * * *', () => {})
  await cluster.advance(1500)
  await cluster.settle(schedule.close())
  const record = (await db.get<{ last: object }>('schedules/report/state'))!
  const namesWith = async (change: object): Promise<string[]> => {
    await db.put('schedules/other/state', { ...record, ...change })
    return (await db.schedules.list()).map(({ name }) => name)
  }
  assert.deepEqual(await namesWith({}), ['other', 'report'])
  for (const change of [
    { nextMs: 1e20 },
    { cron: undefined },
    { counts: { ok: null } },
    { last: undefined },
    { attempts: [null] },
    { missed: ['soon'] },
    { last: { ...record.last, plannedMs: 'soon' } },
    { last: { ...record.last, host: undefined } },
  ])
    assert.deepEqual(await namesWith(change), ['report'], JSON.stringify(change))
})
