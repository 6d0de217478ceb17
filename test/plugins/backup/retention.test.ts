// Which backups the rules for retention delete.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, suite, test } from 'node:test'

import { type DatedBackup, expendable } from '../../../plugins/backup/retention.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type MemoryPlace, memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

ownTemporary()

const DAY = 86_400_000
const NOW = Date.UTC(2026, 5, 30)

/** Backups of the last days, named by their age in days; the first one is the newest. */
const daily = (days: number): DatedBackup[] =>
  Array.from({ length: days }, (_, age) => ({
    ...{ name: String(age), createdMs: NOW - age * DAY },
    revision: 1000 - age,
  }))

suite('retention', () => {
  test('keeps what either rule keeps, and always the newest backup', () => {
    assert.deepEqual(expendable(daily(5), { keepCount: 3, keepDays: 0 }, NOW), ['3', '4'])
    assert.deepEqual(expendable(daily(5), { keepCount: 1, keepDays: 2 }, NOW), ['2', '3', '4'])
    assert.deepEqual(expendable(daily(5), { keepCount: 3, keepDays: 4 }, NOW), ['4'])
    assert.deepEqual(expendable(daily(5), { keepCount: 1, keepDays: 0 }, NOW), ['1', '2', '3', '4'])
    assert.deepEqual(expendable(daily(5), { keepCount: 1, keepDays: 2 }, NOW + 365 * DAY, 365 * DAY), [
      '1',
      '2',
      '3',
      '4',
    ])
  })

  test('ages monthly backups, although each gap looks like a jump of the clock', () => {
    const monthly = daily(12).map((one, age) => ({ ...one, createdMs: NOW - age * 30 * DAY }))
    assert.deepEqual(expendable(monthly, { keepCount: 1, keepDays: 30 }, NOW), ['7', '8', '9', '10', '11'])
  })

  test('keeps the newest backup despite one dated in the future', () => {
    const [today, ...earlier] = daily(5)
    const future = { name: 'future', createdMs: NOW + 365 * DAY, revision: 999.5 }
    assert.deepEqual(expendable([today!, future, ...earlier], { keepCount: 1, keepDays: 0 }, NOW), [
      '1',
      '2',
      '3',
      '4',
    ])
    const past = { name: 'past', createdMs: 0, revision: 2000 }
    assert.deepEqual(expendable([...daily(5), past], { keepCount: 3, keepDays: 0 }, NOW), ['3', '4'])
  })

  test('keeps new backups of a cluster whose revisions began again', () => {
    const old = daily(5).map((one) => ({
      ...one,
      name: `old ${one.name}`,
      createdMs: one.createdMs - 9 * DAY,
    }))
    const fresh = daily(2).map((one) => ({ ...one, revision: one.revision - 990 }))
    const removed = expendable([...old, ...fresh], { keepCount: 2, keepDays: 0 }, NOW)
    assert.deepEqual(removed, ['old 2', 'old 3', 'old 4'])
  })
})

async function opened(t: TestContext, place: MemoryPlace): Promise<Concord> {
  const plugins = { backup: { place: () => place } }
  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins })
  atEnd(t, () => db.close())
  return db
}

/** Returns their names, the oldest first. */
async function create(db: Concord, count: number): Promise<string[]> {
  const names: string[] = []
  while (names.length < count) {
    await db.put('key', randomBytes(2000))
    const { name, createdAt } = await db.backup.create()
    names.push(name)
    await until('the next backup gets another name', () => Date.now() > Date.parse(createdAt))
  }
  return names
}

/** Changes one bit in the middle, and neither the size nor the time of the file. */
function damage({ files }: MemoryPlace, name: string): void {
  const bytes = files.get(name)!
  bytes[bytes.length >> 1]! ^= 1
}

suite('a cleanup', () => {
  test('counts only backups that it has verified, and the list names the damaged ones', async (t) => {
    const place = memoryPlace()
    const db = await opened(t, place)
    const names = await create(db, 5)
    for (const name of names.slice(3)) damage(place, name)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 2, keepDays: 0 }), { removed: [names[0]] })
    const listed = await db.backup.list()
    assert.deepEqual(
      listed.map(({ problem }) => problem === null),
      [false, false, true, true],
    )
  })

  test('keeps an intact backup when verified ones have decayed since', async (t) => {
    const place = memoryPlace()
    const db = await opened(t, place)
    const names = await create(db, 4)
    for (const name of names) await db.backup.verify({ name })
    for (const name of names.slice(2)) damage(place, name)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [names[0]] })
  })

  test('downloads only what it has not verified, and nothing if it deletes nothing', async (t) => {
    const place = memoryPlace()
    const { read } = place
    const downloads: string[] = []
    place.read = (name, range) => {
      if (range === undefined) downloads.push(name)
      return read(name, range)
    }
    const db = await opened(t, place)
    const names = await create(db, 5)
    await db.backup.cleanup({ keepCount: 5, keepDays: 0 })
    assert.deepEqual(downloads, [])
    await db.backup.cleanup({ keepCount: 3, keepDays: 0 })
    assert.deepEqual(downloads.splice(0), names.slice(2).toReversed())
    const next = await create(db, 1)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 3, keepDays: 0 }), { removed: [names[2]] })
    assert.deepEqual(downloads, next)
  })

  test('deletes nothing when a download fails', async (t) => {
    const place = memoryPlace()
    const db = await opened(t, place)
    await create(db, 2)
    await db.backup.list()
    place.read = () => {
      throw new Error('connection reset')
    }
    await assert.rejects(db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { code: 'STORAGE_FAILED' })
    assert.equal(place.files.size, 2)
  })

  test('deletes the other backups when some are refused, and then fails', async (t) => {
    const place = memoryPlace()
    const db = await opened(t, place)
    const names = await create(db, 6)
    const locked = [names[0], names[2], names[4]]
    const { remove } = place
    place.remove = (name) => (locked.includes(name) ? Promise.reject(new Error('Object Lock')) : remove(name))
    const refusal = { code: 'STORAGE_FAILED', message: 'memory: Object Lock' }
    await assert.rejects(db.backup.cleanup({ keepCount: 1, keepDays: 0 }), refusal)
    assert.deepEqual([...place.files.keys()], [...locked, names[5]])
  })

  test('leaves copies, and the backups of another cluster unless it is named', async (t) => {
    const place = memoryPlace()
    const [ours, theirs] = [await opened(t, place), await opened(t, place)]
    const [own, others] = [await create(ours, 2), await create(theirs, 2)]
    place.files.set('before-migration.backup', place.files.get(own[0]!)!)
    assert.deepEqual(await ours.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [own[0]] })
    const { clusterId: cluster } = await theirs.status()
    await assert.rejects(ours.backup.cleanup({ cluster: 'typo' }), {
      code: 'INVALID_ARGUMENT',
      message: new RegExp(`cluster: found "typo", expected .*${cluster}`),
    })
    assert.deepEqual(await ours.backup.cleanup({ keepCount: 1, keepDays: 0, cluster }), {
      removed: [others[0]],
    })
    assert.deepEqual([...place.files.keys()], [own[1], others[1], 'before-migration.backup'])
  })
})

test('a rule that a cleanup names leaves the other rule of the config in force', async (t) => {
  const db = await opened(t, memoryPlace())
  const names = await create(db, 3)
  assert.deepEqual(await db.backup.cleanup({ keepDays: 0 }), { removed: [] })
  assert.deepEqual(await db.backup.cleanup({ keepCount: 1 }), { removed: [] })
  assert.deepEqual(await db.backup.cleanup({ keepCount: 2, keepDays: 0 }), { removed: [names[0]] })
})
