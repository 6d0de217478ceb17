/**
 * The memory that watches cost a node whose readers pause, and whether the readers get everything afterwards.
 */
import { readFileSync } from 'node:fs'
import type { WatchBatch } from '../../../../plugins/event-stream/index.ts'
import { pause, soon } from '../node-cluster.ts'
import { WATCH_TRANSPORTS } from '../watchers/watch-transports.ts'
import { withCluster } from './measured-cluster.ts'
import type { Measured, Measurement } from './measure.ts'

const WRITES = 1000
const VALUE = 'v'.repeat(100_000)
const KEYS = 50
const AT_ONCE = 8
/** Enough for all changes. */
const RETAIN_BYTES = 512 * 1024 * 1024
/** A node that buffered the unread changes for each reader would need gigabytes. */
const MAX_MB = 256
const END_MS = 120_000

/** A reader that takes the first batch, and the rest on request. */
class Reader {
  readonly revisions: number[] = []
  readonly #batches: AsyncIterator<WatchBatch>

  constructor(batches: AsyncIterable<WatchBatch>) {
    this.#batches = batches[Symbol.asyncIterator]()
  }

  begin(): Promise<unknown> {
    return this.#batches.next()
  }

  async readTo(revision: number): Promise<void> {
    while ((this.revisions.at(-1) ?? 0) < revision) {
      const { done, value } = await this.#batches.next()
      if (done === true) return
      if (value.changes.length > 0) this.revisions.push(value.revision)
    }
  }
}

/**
 * 100 MB of changes while every reader at one follower pauses; `tries` is the number of readers for each kind
 * of watch.
 */
export const readers: Measurement = (tries = 3) =>
  withCluster(
    async ({ cluster, ready, connect }): Promise<Measured> => {
      const { leader, others } = await ready()
      const { plan, pid } = cluster.node(others[0]!)
      const target = { name: plan.name, dir: plan.data, url: plan.url! }
      const over = new AbortController()
      const all = Object.values(WATCH_TRANSPORTS).flatMap((way) =>
        Array.from({ length: tries }, () => new Reader(way(target, {}, over.signal, [target]))),
      )
      const remote = await connect(leader)
      const written: number[] = []
      const write = async (count: number): Promise<void> => {
        for (let n = 0; n < count; n++) {
          const { revision } = await remote.put(`k${n % KEYS}`, VALUE)
          written.push(revision)
        }
      }
      // The memory of the node for the writes alone.
      await write(2 * KEYS)
      written.length = 0
      await Promise.all(all.map((reader) => reader.begin()))
      const beforeMb = residentMb(pid!)
      let mostMb = beforeMb
      const look = setInterval(() => (mostMb = Math.max(mostMb, residentMb(pid!))), 100)
      await Promise.all(Array.from({ length: AT_ONCE }, () => write(Math.ceil(WRITES / AT_ONCE))))
      await pause(1000)
      const restingMb = mostMb - beforeMb
      const last = Math.max(...written)
      const beganMs = performance.now()
      let left = all.length
      const ended = (): void => void left--
      for (const reader of all) reader.readTo(last).then(ended, ended)
      await soon(() => left === 0, END_MS)
      const caughtUpMs = Math.round(performance.now() - beganMs)
      clearInterval(look)
      over.abort()
      const expected = written.toSorted((a, b) => a - b).join()
      const whole = all.filter(({ revisions }) => revisions.join() === expected).length
      const failed = [
        ...(whole === all.length ? [] : [`${all.length - whole} of ${all.length} readers missed changes`]),
        ...(restingMb <= MAX_MB
          ? []
          : [`${restingMb} MB more while readers rested, at most ${MAX_MB} wanted`]),
      ]
      const writtenMb = Math.round((written.length * VALUE.length) / 1e6)
      return {
        result: {
          readers: all.length,
          writtenMb,
          beforeMb,
          restingMb,
          readingMb: mostMb - beforeMb,
          caughtUpMs,
        },
        failed,
      }
    },
    { isDirect: true, watches: { retainBytes: RETAIN_BYTES } },
  )

function residentMb(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Math.round(Number(/^VmRSS:\s+(\d+) kB/m.exec(status)?.[1]) / 1024)
}
