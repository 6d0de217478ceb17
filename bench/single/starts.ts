/**
 * The start of a server with a million keys after a kill, until it has answered a read; and its memory then.
 *
 * Concord either replays its log, which is measured only once, or loads a snapshot. Redis always loads its RDB file.
 */
import { expect } from '../measure.ts'
import type { Item } from '../peers/peer.ts'
import { redisPeer, startRedis } from '../peers/redis.ts'
import { temporaryDirectory } from '../stores.ts'
import { merge, type Suite } from '../suite.ts'
import { pick, randomKeys, randomStrings } from '../values.ts'
import { startNode } from './nodes.ts'
import { type Figures, resultOf } from './rounds.ts'
import { residentBytes } from './usage.ts'

const BATCH = 500
const WRITERS = 4
const SAMPLE_STEP = 9973
const SNAPSHOT_MS = 120_000

interface Server {
  readonly pid: number
  get(key: string): unknown
  putMany(items: readonly Item[]): unknown
  /** Writes all data into one file. */
  snapshot(): Promise<unknown>
}

type Start = (stack: AsyncDisposableStack, dir: string) => Promise<Server>

const concord: Start = async (stack, dir) => {
  const { db, pids } = await startNode(stack, {}, dir)
  const snapshot = async (): Promise<void> => {
    const { revision } = await db.status()
    // A call may join a snapshot that began earlier.
    for (let covered = -1; covered < revision;)
      covered = (await db.cluster.snapshot({ timeoutMs: SNAPSHOT_MS })).revision
  }
  return { pid: pids[0]!, get: (key) => db.get(key), putMany: (items) => db.putMany(items), snapshot }
}

const redis: Start = async (stack, dir) => {
  const server = (await startRedis(stack, 'socket', { hasLog: false, dir }))!
  const client = await server.connect({ pipelined: false })
  return { ...redisPeer(client), pid: server.pid, snapshot: () => client.save() }
}

export const starts: Suite = async ({ quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('loading the keys')
  const keys = randomKeys(quick ? 10_000 : 1_000_000)
  const values = randomStrings(100, 1024)

  /** Returns the function that starts the filled server again, measures it, and kills it. */
  const filled = async (
    start: Start,
    isSaved: boolean,
  ): Promise<(andSnapshot?: boolean) => Promise<Figures>> => {
    const { dir } = stack.use(await temporaryDirectory())
    await using first = new AsyncDisposableStack()
    const empty = await start(first, dir)
    const emptyBytes = residentBytes(empty.pid)
    let next = 0
    const write = async (): Promise<void> => {
      while (next < keys.length) {
        const from = (next += BATCH) - BATCH
        await empty.putMany(
          keys.slice(from, from + BATCH).map((key, at) => ({ key, value: pick(values, from + at) })),
        )
      }
    }
    await Promise.all(Array.from({ length: WRITERS }, write))
    if (isSaved) await empty.snapshot()
    return async (andSnapshot = false) => {
      await using run = new AsyncDisposableStack()
      const fromMs = performance.now()
      const server = await start(run, dir)
      const check = async (at: number): Promise<void> =>
        expect((await server.get(keys[at]!)) === pick(values, at), 'get after a start', at)
      await check(keys.length - 1)
      const seconds = (performance.now() - fromMs) / 1000
      for (let at = 0; at < keys.length; at += SAMPLE_STEP) await check(at)
      const perKey = (residentBytes(server.pid) - emptyBytes) / keys.length
      if (andSnapshot) await server.snapshot()
      return { 'time, s': seconds, 'memory per key, B': perKey }
    }
  }

  // Redis always starts from its RDB file.
  const [ours, theirs] = [await filled(concord, false), await filled(redis, true)]
  say('starting')
  const fromLog = [await ours(true), await theirs()] as const
  const fromSnapshot: [Figures, Figures][] = []
  while (fromSnapshot.length < (quick ? 1 : 3)) fromSnapshot.push([await ours(), await theirs()])
  return merge([resultOf('start from the log', [fromLog]), resultOf('start from a snapshot', fromSnapshot)])
}
