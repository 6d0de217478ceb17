/**
 * What a message costs with 64 in flight, beside PUBLISH of Redis without a log, through plain ioredis: the CPU time of all threads of the server and of this
 * process, which has the publisher and the subscriber on a Unix socket each. Needs Linux, for the figures of /proc.
 */
import { connect } from '../../runtime/index.ts'
import { expect } from '../measure.ts'
import { skipped } from '../peers/peer.ts'
import { startRedis } from '../peers/redis.ts'
import { versionOfServer } from '../servers.ts'
import { build, startNode } from '../single/nodes.ts'
import { type Figures, resultOf } from '../single/rounds.ts'
import { usedBy } from '../single/usage.ts'
import { temporaryDirectory } from '../stores.ts'
import { merge, type Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

const IN_FLIGHT = 64
const CHANNEL = 'orders'

/** Measures a round of this many messages. */
type Round = (count: number) => Promise<Figures>

interface Bus {
  readonly pids: readonly number[]
  publish(message: string): Promise<unknown>
  subscribe(handler: (message: unknown) => void): Promise<unknown>
}

export const messagesSuite: Suite = async ({ plan, quick }, say) => {
  if (process.platform !== 'linux' || versionOfServer('redis-server') === undefined) {
    skipped('the suite messages', 'it needs Linux and redis-server')
    return merge([])
  }
  say('building')
  build()
  await using stack = new AsyncDisposableStack()
  const { dir } = stack.use(await temporaryDirectory())
  const { db, pids } = await startNode(stack, { plugins: { 'event-stream': true } }, dir)
  const listener = stack.use(await connect(`${dir}/data`))
  const ours = await roundsOf({
    pids,
    publish: (message) => db.publish(CHANNEL, message),
    subscribe: (handler) => listener.subscribe(CHANNEL, handler),
  })
  const redis = (await startRedis(stack, 'socket', { hasLog: false }))!
  const [publisher, subscriber] = [
    await redis.connect({ pipelined: false }),
    await redis.connect({ pipelined: false }),
  ]
  const theirs = await roundsOf({
    pids: [redis.pid],
    publish: (message) => publisher.publish(CHANNEL, message),
    subscribe: (handler) =>
      subscriber.on('message', (_: string, message: string) => handler(message)).subscribe(CHANNEL),
  })
  say('messages')
  const count = quick ? 1000 : 20_000
  for (const round of [ours, theirs]) await round(2 * count)
  const rounds: [Figures, Figures][] = []
  while (rounds.length < plan.rounds) {
    const first = rounds.length % 2 === 0 ? undefined : await theirs(count)
    rounds.push([await ours(count), first ?? (await theirs(count))])
  }
  return resultOf(`a message, ${IN_FLIGHT} in flight`, rounds)
}

/** A round ends when the subscriber has every message, in order. */
export async function roundsOf(bus: Bus): Promise<Round> {
  const messages = randomStrings(200, 1024)
  let [sent, received] = [0, 0]
  let check: (message: unknown) => void
  await bus.subscribe((message) => check(message))
  return async (count) => {
    const end = sent + count
    const complete = Promise.withResolvers<void>()
    let wrong: unknown
    check = (message) => {
      if (message !== pick(messages, received++)) wrong ??= message
      if (received === end) complete.resolve()
    }
    const publish = async (): Promise<void> => {
      while (sent < end) await bus.publish(pick(messages, sent++))
    }
    const usedMicros = (): number => usedBy([process.pid, ...bus.pids]).cpuMicros
    const before = usedMicros()
    await Promise.all([complete.promise, ...Array.from({ length: IN_FLIGHT }, publish)])
    expect(wrong === undefined, 'the messages of a subscriber', wrong)
    return { 'CPU time, µs': (usedMicros() - before) / count }
  }
}
