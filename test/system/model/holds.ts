/** What stays open over several steps, and through the restarts and takeovers that its store survives. */
import assert from 'node:assert/strict'
import type { Watch, WatchBatch, WatchOptions } from '../../../plugins/event-stream/index.ts'
import { until } from '../../support/until.ts'
import type { Holds } from './draw.ts'
import { assertMatches, rejected, rejectedWith } from './expected.ts'
import { type Change, DAY, PREFIX, batchesOf, entryOf, ttlLeft } from './model.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'

/** The next batches with changes, until `isLast`. Empty batches depend on time. */
export async function readBatches(
  watch: Watch,
  isLast: (batch: WatchBatch, count: number) => boolean,
): Promise<WatchBatch[]> {
  const batches: WatchBatch[] = []
  for (;;) {
    const { value: batch = assert.fail('the watch has ended') } = await watch.next()
    if (batch.changes.length === 0) continue
    // It is in the first batch after an outage that was long enough to be reported.
    const { disconnectedMs: _, ...rest } = batch
    if (isLast(batch, batches.push(rest))) return batches
  }
}

async function endWatch(watch: Watch, expected: readonly object[]): Promise<void> {
  const found = expected.length === 0 ? [] : await readBatches(watch, (_, count) => count === expected.length)
  assertMatches(found, expected, 'the batches')
  await watch.return?.()
}

const valuesOf = (
  entries: Iterable<{ readonly key: string; readonly value?: unknown }>,
): Map<string, unknown> => new Map([...entries].map(({ key, value }) => [key, value]))

export const HOLDS: Holds = {
  async watch(draw, db) {
    const { model: start } = draw.situation
    const [prefix, key, previous] = [draw.prefix(), draw.key(), draw.oneIn(2)]
    const [selection, accepts] = draw.pick<[WatchOptions, (change: Change) => boolean]>([
      [{ prefix }, (change) => change.key.startsWith(prefix)],
      [{ key }, (change) => change.key === key],
      [{ glob: `${PREFIX}*/1` }, (change) => change.key.endsWith('/1')],
      [{ prefix: PREFIX, types: ['delete', 'touch'] }, ({ type }) => type !== 'put'],
    ])
    const from = draw.maybe({ after: Math.max(start.compacted, draw.pastRevision()) })
    const after = from.after ?? start.revision
    const watch = db.watch({ ...selection, ...from, previous })
    await watch.next()
    return {
      after,
      async end(model) {
        const changes = model.changes.filter((change) => change.revision > after && accepts(change))
        await endWatch(watch, batchesOf(changes, previous))
      },
    }
  },

  async 'watch with a snapshot'({ situation: { model: start } }, db) {
    const watch = db.watch({ prefix: PREFIX, snapshot: true })
    const found: unknown[] = []
    for (let part: WatchBatch | undefined; part?.snapshot !== 'end';) {
      part = (await watch.next()).value!
      found.push(...part.changes)
    }
    const keys = start.list(PREFIX).map((stored) => ({ ...stored, type: 'put', ttl: ttlLeft(stored.ttl) }))
    assertMatches(found, keys, 'the snapshot')
    return {
      after: start.revision,
      end: ({ changes }) => endWatch(watch, batchesOf(changes.slice(start.changes.length), false)),
    }
  },

  async mirror(draw, db) {
    const prefix = draw.prefix()
    const mirror = await db.mirror({ prefix })
    const byEvents = new Map(mirror)
    assertMatches(byEvents, valuesOf(draw.situation.model.list(prefix)), 'the new mirror')
    mirror.on('change', ({ changes }) => {
      for (const { key, value } of changes) {
        if (value === undefined) byEvents.delete(key)
        else byEvents.set(key, value)
      }
    })
    return {
      async end(model) {
        const last = model.changes.findLast(({ key }) => key.startsWith(prefix))
        await mirror.reached(last?.revision ?? 0, TIMEOUT_BY_CLOCK)
        const expected = valuesOf(model.list(prefix))
        assertMatches([new Map(mirror), byEvents], [expected, expected], 'the mirror, and its events')
        await mirror.close()
      },
    }
  },

  async 'a slow iterator'({ situation: { model: start } }, db) {
    const entries = db.entries({ prefix: PREFIX })
    const first = (await entries.next()).value
    return {
      async end(_, wasRestarted) {
        const found = await entries.toArray().then((rest) => [first, ...rest], rejectedWith)
        const isLost =
          'rejected' in found && ['CONNECTION_LOST', 'STOPPED'].includes(found.rejected.code as string)
        if (!(isLost && wasRestarted)) assertMatches(found, start.list(PREFIX).map(entryOf), 'the entries')
      },
    }
  },

  async 'a key that expires'({ name, situation }, db) {
    const key = `expiring/${name}`
    const watch = db.watch({ key })
    await watch.next()
    await db.put(key, 1, { ttl: 0.001 })
    return {
      after: situation.model.revision,
      async end() {
        const batches = await readBatches(watch, (_, count) => count === 2)
        const types = batches.flatMap(({ changes }) => changes.map(({ type }) => type))
        assertMatches(
          [types, await db.get(key)],
          [['put', 'expire'], undefined],
          'the changes, and the value',
        )
        await watch.return?.()
      },
    }
  },

  async index({ name }, db) {
    const prefix = `unique/${name}/`
    const created = [
      await db.indexes.create({ name, prefix: PREFIX, path: 'n' }),
      await db.indexes.create({ name: `${name}-unique`, prefix, path: 'n', unique: true }),
    ]
    assertMatches(created, [{ created: true }, { created: true }], 'indexes.create')
    await db.put(`${prefix}1`, { n: 1 })
    return {
      async end() {
        const found = [
          await db.put(`${prefix}2`, { n: 1 }).catch(rejectedWith),
          (await db.indexes.list()).find((index) => index.name === name),
          await db.indexes.rebuild({ name }),
          await db.indexes.drop({ name }),
          await db.indexes.drop({ name: `${name}-unique` }),
        ]
        const index = { name, prefix: PREFIX, paths: [['n']], unique: false, multi: false, isReady: true }
        const dropped = { dropped: true }
        assertMatches(
          found,
          [rejected('NOT_UNIQUE'), index, { rebuilt: true }, dropped, dropped],
          'the indexes',
        )
      },
    }
  },

  async lock({ name }, db) {
    const [ttl, key] = [3600, `locked/${name}`]
    const holder = await db.lock(name, { ttl })
    const waiter = db
      .lock(name, { ttl, value: new Date(5) }, async ({ token, guard }) => {
        await db.put(key, 'waiter', { guard })
        return token > holder.token
      })
      .catch(rejectedWith)
    await until('the second caller waits', async () => (await db.locks.list({ name }))[0]?.waiting === 1)
    return {
      async end() {
        const [lock] = await db.locks.list({ name })
        const queue = [lock?.holders.map(({ token }) => token), lock?.waiters.map(({ value }) => value)]
        assertMatches([queue, holder.signal.aborted], [[[holder.token], [new Date(5)]], false], 'the lock')
        const third = await db.lock(name, { ttl, waitMs: 0 }).catch(rejectedWith)
        assertMatches(
          third,
          { rejected: { ...rejected('LOCK_HELD').rejected, retryable: true } },
          'a third caller',
        )
        await db.put(key, 'holder', { guard: holder.guard })
        await holder.release()
        const found = [await waiter, await db.put(key, 'late', { guard: holder.guard }).catch(rejectedWith)]
        assertMatches(
          [...found, await db.get(key)],
          [true, rejected('GUARD_FAILED'), 'waiter'],
          'after the release',
        )
      },
    }
  },

  async election({ name }, db) {
    const observer = await db.observeLeader(name)
    const first = await db.elect(name, { ttl: 3600, value: 'first' })
    const second = await db.elect(name, { ttl: 3600, value: 'second' })
    const leads = async (value: string | undefined): Promise<void> => {
      const expected = [value, value === 'first', value === 'second']
      const found = (): unknown[] => [observer.leader?.value, first.isLeader, second.isLeader]
      await until(`the leader is ${value}`, () => found().every((one, at) => one === expected[at]))
      assertMatches(await db.leader(name), observer.leader, 'leader')
    }
    return {
      async end() {
        await leads('first')
        await first.close()
        await leads('second')
        await second.close()
        await leads(undefined)
        await observer.close()
      },
    }
  },

  async schedule({ name }, db) {
    const plan = { cron: '0 0 0 1 1 * 2999', timeZone: 'Asia/Tokyo' }
    const nextMs = Date.parse('2999-01-01T00:00+09:00')
    const schedule = await db.schedule(name, plan.cron, () => {}, { timeZone: plan.timeZone })
    const listed = async () => (await db.schedules.list({ prefix: name })).filter((one) => one.name === name)
    // The second write of a new schedule stores the revision of the first.
    const record = () => db.get<{ origin: number }>(`schedules/${name}/state`)
    await until('the schedule is recorded', async () => Boolean((await record())?.origin))
    return {
      async end() {
        const counts = { ok: 0, failed: 0, interrupted: 0, lost: 0, skipped: 0, missed: 0 }
        const info = {
          name,
          ...plan,
          nextMs,
          last: null,
          lastOkMs: null,
          lastMissedMs: null,
          isPaused: true,
          waiting: 0,
          counts,
        }
        assertMatches(await db.schedules.pause({ name }), { changed: true }, 'the pause')
        assertMatches([await listed(), schedule.nextAt], [[info], new Date(nextMs)], 'the schedule')
        await schedule.close()
        assertMatches(await db.schedules.resume({ name }), { changed: true }, 'the end of the pause')
        await db.schedules.run({ name })
        const found = [await db.schedules.remove({ name }), await listed()]
        assertMatches(found, [{ removed: true }, []], 'after its removal')
      },
    }
  },

  async service({ name }, db) {
    const instances = await db.services(name)
    const registration = await db.register(name, { address: 'a:1', meta: new Date(5), ttl: DAY })
    return {
      async end() {
        const { id, revision } = registration
        await instances.reached(revision, TIMEOUT_BY_CLOCK)
        assertMatches([...instances.values()], [{ id, address: 'a:1', meta: new Date(5) }], 'the instances')
        await registration.close()
        await until('the instance is gone', () => instances.size === 0)
        await instances.close()
      },
    }
  },
}
