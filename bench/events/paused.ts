/**
 * Measures a watch whose reader pauses while this many events are written as fast as possible, and then continues:
 * `node --expose-gc paused.ts EVENTS`, over IPC.
 */
import { strict as assert } from 'node:assert'
import { together } from '../measure.ts'
import { collectGarbage } from '../memory.ts'
import { operations } from '../operations.ts'
import { openSubject, strings } from '../subject.ts'
import { watched, Watchers } from './watchers.ts'

export interface PausedReport {
  readonly events: number
  readonly writtenMs: number
  /** Growth of the process's memory when everything is written and nothing is read: heap, and buffers outside of it. */
  readonly heldBytes: number
  readonly caughtUpMs: number
}

const BATCH = 500
/** Enough to warm up the code, and for buffers to reach their size. */
const FIRST_PART = 0.1

const events = Number(process.argv[2])

async function measure(): Promise<PausedReport> {
  await using stack = new AsyncDisposableStack()
  const config = { plugins: { 'event-stream': { retainBytes: 16 * 2 ** 30 } } } as const
  const subject = await openSubject(stack, 'fsync', strings(100), config)
  const { db } = subject
  const watchers = stack.use(await Watchers.ofAll(db, 1))
  const writes = watched(operations.putMany(subject, 16), watchers)
  const write = async (count: number): Promise<number> => {
    let left = count / BATCH
    const from = performance.now()
    const work = { next: () => (left > 0 ? left-- : -1) }
    await together(writes, () => work)
    return performance.now() - from
  }
  const heldBytes = async (): Promise<number> => {
    // The Raft log is in memory as well until there is a snapshot.
    await db.cluster.snapshot()
    collectGarbage()
    const { heapUsed, external } = process.memoryUsage()
    return heapUsed + external
  }

  const paused = db.watch()
  const { value: begin } = await paused.next()
  let last = begin!.revision
  let seen = 0
  const read = async (count: number): Promise<void> => {
    while (seen < count) {
      const { value } = await paused.next()
      if (value!.changes.length === 0) continue
      assert.equal(value!.revision, last + 1)
      last = value!.revision
      seen += value!.changes.length
    }
  }
  const first = Math.ceil((events * FIRST_PART) / BATCH) * BATCH
  await Promise.all([write(first), read(first)])
  const before = await heldBytes()
  const writtenMs = await write(events)
  const after = await heldBytes()
  const from = performance.now()
  await read(first + events)
  await paused.return?.()
  return { events, writtenMs, heldBytes: after - before, caughtUpMs: performance.now() - from }
}

process.send?.(await measure(), () => process.disconnect?.())
