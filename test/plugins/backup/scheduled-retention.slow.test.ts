// Retention beside the schedule of a real node, on a stopped clock: what a run reads, and which times count as skipped.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Config } from '../../../runtime/config/index.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { type ManualClock, stopSystemClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type MemoryPlace, memoryPlace } from './memory-place.ts'

const MINUTE = 60_000
const DAY = 86_400_000

interface Report {
  readonly made: number
  readonly failed: number
  readonly skipped: number
  readonly next: string
}

/** One member whose process is replaced, with a backup every minute. */
class Member {
  readonly place: MemoryPlace = memoryPlace()
  readonly downloads: string[] = []
  /** Downloads wait for it. */
  held: Promise<void> | undefined
  listings = 0
  clock!: ManualClock
  db!: Concord
  #dir!: string
  #startMs = 0

  static async of(t: TestContext): Promise<Member> {
    const member = new Member()
    const { place } = member
    const { read, list } = place
    place.read = async function* (name, range) {
      if (range === undefined) {
        member.downloads.push(name)
        await member.held
      }
      yield* read(name, range)
    }
    place.list = () => {
      member.listings++
      return list()
    }
    member.#dir = await temporary(t)
    member.clock = stopSystemClock(t)
    member.#startMs = Date.now()
    const yielding = setInterval(() => member.clock.tick(0), 1)
    atEnd(t, () => member.db.close().finally(() => clearInterval(yielding)))
    return member
  }

  async start(options: BackupOptions, limits: Config['limits'] = {}): Promise<void> {
    const backup = { place: () => this.place, schedule: '* * * * *', keepDays: 0, ...options }
    const storage = { dir: this.#dir, fsync: 'never' } as const
    this.listings = 0
    this.db = await open({ storage, limits, log: { level: 'silent' }, plugins: { backup } })
    await until('the plugin has begun', () => this.listings > 0)
    await this.db.put('key', 'value')
  }

  /** A former process, without a schedule, has made these backups. Returns their names, the oldest first. */
  async fill(count: number, keepCount: number, { isVerified = false } = {}): Promise<string[]> {
    await this.start({ schedule: undefined, keepCount })
    for (let made = 0; made < count; made++) {
      await this.db.backup.create()
      this.clock.tick(1)
    }
    if (isVerified) await this.db.backup.cleanup()
    await this.db.close()
    this.downloads.length = 0
    return [...this.place.files.keys()]
  }

  async report(): Promise<Report> {
    return (await this.db.status()).reports['backup'] as unknown as Report
  }

  async nextTime(): Promise<void> {
    const waitMs = Date.parse((await this.report()).next) - this.#startMs - this.clock.nowMs
    await this.clock.advance(waitMs + 1000)
  }

  /** The next scheduled backup and its retention. Returns what that has downloaded. */
  async run(): Promise<string[]> {
    const { listings } = this
    await this.nextTime()
    await until('retention has begun', () => this.listings > listings)
    await this.afterRetention()
    return this.downloads.splice(0)
  }

  /** A cleanup waits for the one before it. */
  async afterRetention(): Promise<void> {
    await this.db.backup.cleanup({ keepCount: 100_000 })
  }

  damage(name: string): void {
    const bytes = this.place.files.get(name)!
    bytes[bytes.lastIndexOf('{') - 2]! ^= 1
  }
}

suite('scheduled retention', () => {
  test('delays no backup, and its runs do not pile up', async (t) => {
    const member = await Member.of(t)
    await member.fill(2, 1)
    await member.start({ keepCount: 1 })
    const held = Promise.withResolvers<void>()
    member.held = held.promise
    member.listings = 0
    for (let made = 1; made <= 4; made++) {
      await member.nextTime()
      await until('the backup is made', async () => (await member.report()).made === made)
      // The writes that end the attempt.
      for (let turn = 0; turn < 5; turn++) await member.db.put('key', turn)
    }
    assert.equal((await member.report()).skipped, 0)
    held.resolve()
    await member.afterRetention()
    assert.ok(member.listings <= 3, `${member.listings} listings`)
  })

  test('reads a few backups in each run, and deletes none until enough are intact', async (t) => {
    const member = await Member.of(t)
    const names = await member.fill(12, 10)
    const damaged = names.slice(8)
    for (const name of damaged) member.damage(name)
    await member.start({ keepCount: 10 })
    for (let runs = 1; runs <= 4; runs++) {
      assert.equal((await member.run()).length, runs < 4 ? 4 : 2)
      assert.equal(member.place.files.size, runs < 4 ? 12 + runs : 10 + damaged.length)
    }
    assert.deepEqual([...member.place.files.keys()].slice(0, 10), names.slice(2))
  })

  test('uses the verdicts of a former process until they expire, and then catches up', async (t) => {
    const member = await Member.of(t)
    await member.fill(11, 10, { isVerified: true })
    await member.start({ keepCount: 10 })
    assert.equal((await member.run()).length, 1)
    assert.equal(member.place.files.size, 10)
    await member.db.close()
    await member.clock.advance(8 * DAY)
    await member.start({ keepCount: 10 })
    for (const size of [11, 12, 10]) {
      assert.ok((await member.run()).length <= 4)
      assert.equal(member.place.files.size, size)
    }
  })

  test('does not count a backup that a former process has found damaged', async (t) => {
    const member = await Member.of(t)
    const names = await member.fill(4, 3, { isVerified: true })
    await member.start({ schedule: undefined })
    member.damage(names[2]!)
    assert.equal((await member.db.backup.verify({ name: names[2]! })).isValid, false)
    await member.db.close()
    member.downloads.length = 0
    await member.start({ keepCount: 3 })
    assert.deepEqual(await member.run(), [])
    assert.deepEqual([...member.place.files.keys()].slice(0, 3), names)
  })

  test('deletes in each run of a schedule that is slower than verdicts expire', async (t) => {
    const member = await Member.of(t)
    await member.fill(10, 10)
    await member.start({ keepCount: 10, schedule: '0 3 1 * *' })
    for (let runs = 0; runs < 2; runs++) {
      await member.run()
      assert.equal(member.place.files.size, 10)
    }
  })

  test('works at the memory quota, with verdicts that cannot be stored', async (t) => {
    const member = await Member.of(t)
    await member.fill(40, 40)
    await member.start({ keepCount: 40 }, { valueBytes: 1024, memoryBytes: 1024 * 1024 })
    await assert.rejects(
      async () => {
        for (let key = 0; ; key++) await member.db.put(`fill/${key}`, 'x'.repeat(1000))
      },
      { code: 'MEMORY_FULL' },
    )
    for (let runs = 0; runs < 14; runs++) assert.ok((await member.run()).length <= 5)
    assert.equal(member.place.files.size, 40)
  })

  test('stops at a deletion that gets no answer, and tries the other files first the next time', async (t) => {
    const member = await Member.of(t)
    const names = await member.fill(4, 1)
    await member.start({ keepCount: 1, schedule: undefined })
    const { remove } = member.place
    const asked: string[] = []
    const cleanup = async (): Promise<void> => {
      asked.length = 0
      const call = member.db.backup.cleanup({ timeoutMs: DAY })
      const failed = assert.rejects(call, { code: 'STORAGE_FAILED', message: /did not finish/ })
      await until('the deletion hangs', () => asked.includes(names[0]!))
      await member.clock.advance(15 * MINUTE)
      await failed
    }
    member.place.remove = (name) => {
      asked.push(name)
      return name === names[0] ? new Promise(() => undefined) : remove(name)
    }
    await cleanup()
    assert.deepEqual(asked, [names[0]])
    await cleanup()
    assert.deepEqual([...member.place.files.keys()], [names[0], names[3]])
  })
})

test('the status counts the times of failed attempts, and those at which no member ran', async (t) => {
  const member = await Member.of(t)
  await member.start({})
  member.place.before = () => {
    throw new Error('the place is full')
  }
  for (let failed = 1; failed <= 3; failed++) {
    await member.nextTime()
    await until('the attempt has failed', async () => (await member.report()).failed === failed)
    for (let turn = 0; turn < 5; turn++) await member.db.put('key', turn)
    assert.equal((await member.report()).skipped, failed - 1)
  }
  member.place.before = () => undefined
  await member.run()
  assert.equal((await member.report()).skipped, 3)
  await member.db.close()
  await member.clock.advance(10 * MINUTE)
  await member.start({})
  await member.run()
  assert.equal((await member.report()).skipped, 10)
})
