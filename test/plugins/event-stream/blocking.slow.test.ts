/** Watches, mirrors and subscriptions let the rest of the process run, whether they are idle or have a backlog. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { RecordedReader } from '../../../core/machine/index.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { type ManualClock, settled, stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const plugins = { 'event-stream': true } as const

const times = <T>(length: number, make: (at: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, at) => make(at)))

/** Counts the batches that are decoded from the change log, from now on. */
function countDecoding(t: TestContext): { batches: number } {
  const decoded = { batches: 0 }
  // oxlint-disable-next-line typescript/unbound-method -- it is called with `this`
  const { next } = RecordedReader.prototype
  RecordedReader.prototype.next = function () {
    decoded.batches++
    return next.call(this)
  }
  t.after(() => (RecordedReader.prototype.next = next))
  return decoded
}

test('the heartbeats of watches that lag behind the writes to other keys share one decoding', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins })
  const written = await times(2000, (at) => db.put(`rows/${at}`, at))
  const after = written[1000]!.revision
  const decoded = countDecoding(t)
  const watches = await times(100, async (at) => {
    const watch = db.watch({ prefix: `tenants/${at}/`, after, heartbeatMs: 100, marks: true })
    await watch.next()
    return watch
  })
  const heartbeats: number[] = []
  for (const watch of watches) void watch.next().then(({ value }) => heartbeats.push(value?.revision ?? 0))
  // The watches cannot skip all rows in one pass of the event loop.
  while (heartbeats.length < watches.length) {
    await new Promise(setImmediate)
    clock.tick(100)
  }
  const lagging = heartbeats.filter((revision) => revision < written.at(-1)!.revision)
  assert.ok(lagging.length >= 10, `only ${lagging.length} watches were behind at their heartbeat`)
  assert.ok(decoded.batches < 3 * written.length, `${decoded.batches} batches were decoded`)
})

test('watches that begin in a block on the disk share its decoding, and get the marks of its changes', async (t) => {
  const db = await fileNode(t, await temporary(t), { plugins })
  const written = await times(400, (at) => db.put(`rows/${at}`, 'x'.repeat(1000)))
  const revisions = written.slice(50, 100).map(({ revision }) => revision)
  const firstMark = async (after: number): Promise<unknown> => {
    for await (const { mark } of db.watch({ after, marks: true })) return mark
    return assert.fail('the watch has ended')
  }
  const decoded = countDecoding(t)
  const marks = await Promise.all(revisions.map(firstMark))
  assert.ok(decoded.batches < 2 * written.length, `${decoded.batches} batches were decoded`)

  const expected: unknown[] = []
  for await (const { changes, mark } of db.watch({ after: revisions[0]! - 1, marks: true }))
    if (changes.length > 0 && expected.push(mark) === revisions.length) break
  assert.deepEqual(marks, expected)
})

/** Stands for the application's work on each record, and counts the records in each pass of the event loop. */
class Work {
  records = 0
  mostInOnePass = 0
  #inThisPass = 0
  readonly #clock: ManualClock
  readonly #costMs: number

  constructor(clock: ManualClock, costMs: number) {
    this.#clock = clock
    this.#costMs = costMs
  }

  readonly run = (): void => {
    if (this.#inThisPass === 0) setImmediate(() => (this.#inThisPass = 0))
    this.records++
    this.#inThisPass++
    this.mostInOnePass = Math.max(this.mostInOnePass, this.#inThisPass)
    this.#clock.nowMs += this.#costMs
  }
}

const BACKLOG = 60

async function watchAll(db: Store, work: Work): Promise<void> {
  for await (const { changes } of db.watch({ prefix: 'news/', after: 0 })) {
    changes.forEach(work.run)
    if (work.records === BACKLOG) return
  }
}

/** Each writes a backlog to the node, and has `work` run for each record. */
const readers: Record<string, (node: Store, db: Store, work: Work) => Promise<void>> = {
  async watch(node, db, work) {
    await times(BACKLOG, (at) => node.put(`news/${at}`, at))
    await watchAll(db, work)
  },
  async mirror(node, db, work) {
    const mirror = await db.mirror({ prefix: 'news/' })
    mirror.on('change', work.run)
    await times(BACKLOG, (at) => node.put(`news/${at}`, at))
  },
  async subscription(node, db, work) {
    await times(BACKLOG, (at) => node.publish('news', at))
    await db.subscribe('news', work.run, { after: 0 })
  },
}

for (const place of ['the process', 'a client']) {
  for (const [name, read] of Object.entries(readers)) {
    test(`in ${place}, a ${name} with a backlog lets the event loop run, but not after each record`, async (t) => {
      const work = new Work(stopSystemClock(t), 25)
      const dir = await temporary(t)
      const node = await fileNode(t, dir, { plugins })
      const db = place === 'a client' ? await connect(join(dir, 'data')) : node
      atEnd(t, () => db.close())
      await read(node, db, work)
      await until('the backlog is done', () => work.records === BACKLOG)
      assert.ok(work.mostInOnePass >= 5 && work.mostInOnePass <= 12, `${work.mostInOnePass} in one pass`)
    })
  }
}

test('many watches with a backlog share the time of a pass', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins })
  await times(BACKLOG, (at) => db.put(`news/${at}`, at))
  const work = new Work(clock, 5)
  await times(10, async () => {
    let records = 0
    for await (const { changes } of db.watch({ after: 0 })) {
      changes.forEach(work.run)
      records += changes.length
      if (records === BACKLOG) return
    }
  })
  assert.ok(work.mostInOnePass <= 80, `${work.mostInOnePass} in one pass`)
})

test('a slow subscription does not make a fast one wait for its backlog', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins })
  const [slow, fast] = [new Work(clock, 25), new Work(clock, 0)]
  await times(BACKLOG, (at) => db.publish('news', at))
  await Promise.all([slow, fast].map(({ run }) => db.subscribe('news', run, { after: 0 })))
  await until('the backlogs are done', () => slow.records + fast.records === 2 * BACKLOG)
  assert.equal(fast.mostInOnePass, BACKLOG)
})

test('the time in which a watch was idle does not count, so its next changes come without a pause', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins })
  await times(BACKLOG, (at) => db.put(`news/${at}`, at))
  const watch = db.watch({ after: 0 })
  await watch.next()
  await watch.next()
  await settled()
  clock.nowMs += 1000
  let hasYielded = false
  setImmediate(() => (hasYielded = true))
  for (let records = 1; records < BACKLOG; records++) await watch.next()
  assert.equal(hasYielded, false)
  await watch.return?.()
})
