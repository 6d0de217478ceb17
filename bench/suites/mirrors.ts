/**
 * Growth by mirrors: a write counts when every mirror has it. The node has a process of its own; each mirror has a
 * connection of its own, and all of them are in this process. So are the subscribers of Redis, with a Unix socket each.
 */
import { connect } from '../../runtime/index.ts'
import { startCluster } from '../cluster/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import { type RedisServer, startRedis } from '../peers/redis.ts'
import { compare, cpuTime } from '../ratios.ts'
import type { Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

const COUNTS = [1, 10, 50, 200]
const QUICK_COUNTS = [1, 10]
const BURSTS = [1, 50]
const WARM_WRITES = 100
const CONDITIONS = { durable: 'fsync', valueBytes: 100 } as const

const idOf = (count: number, burst: number): string =>
  `${count} mirrors: ${burst === 1 ? 'single writes' : `bursts of ${burst} writes`}, fsync`

export const mirrorsSuite: Suite = async ({ plan, quick }, say) => {
  const counts = quick ? QUICK_COUNTS : COUNTS
  say(`${counts.join(', ')} mirrors`)
  await using stack = new AsyncDisposableStack()
  const [node] = await startCluster(stack, 1, { plugins: { 'event-stream': true } })
  const writer = stack.use(await connect(node!.dir))
  const clients = []
  while (clients.length < counts.at(-1)!) clients.push(stack.use(await connect(node!.dir)))
  const values = randomStrings(100)
  const used = new Map<string, { micros: number; writes: number }>()
  const cases: Case[] = []
  for (const count of counts) {
    const prefix = `flags-${count}/`
    const mirrors = await Promise.all(clients.slice(0, count).map((client) => client.mirror({ prefix })))
    for (const burst of BURSTS) {
      const id = idOf(count, burst)
      const keys = Array.from({ length: burst }, (_, at) => prefix + at)
      const sum = { micros: 0, writes: 0 }
      used.set(id, sum)
      cases.push({
        id,
        callers: 1,
        perCall: burst,
        conditions: CONDITIONS,
        warmCalls: burst === 1 && !quick ? WARM_WRITES : undefined,
        cpuMicros: () => node!.mainThreadMicros(),
        async caller(work) {
          const before = await node!.cpuMicros()
          for (let n = work.next(); n >= 0; n = work.next()) {
            const value = pick(values, (sum.writes += burst))
            const done = await Promise.all(keys.map((key) => writer.put(key, value)))
            const last = Math.max(...done.map(({ revision }) => revision))
            await Promise.all(mirrors.map((mirror) => mirror.reached(last)))
            for (const mirror of mirrors) expect(mirror.get(pick(keys, 0)) === value, id, mirror.revision)
          }
          sum.micros += (await node!.cpuMicros()) - before
        },
      })
    }
  }
  const most = counts.at(-1)!
  const [ours, theirs] = [idOf(most, 1), `Redis: PUBLISH to ${most} subscribers`]
  const redis = await startRedis(stack, 'socket')
  if (redis !== undefined) cases.push(await publishing(theirs, redis, most, values))
  const measured = await interleave(cases, plan)
  const facts = [...used].map(
    ([id, { micros, writes }]) => [`${id}: node's CPU per write, µs`, micros / writes] as const,
  )
  const ratios = compare(measured, [cpuTime(`a write to ${most} mirrors / PUBLISH`, ours, theirs)])
  return { measured, ratios, facts: Object.fromEntries(facts) }
}

/** A message counts when every subscriber has it. */
async function publishing(
  id: string,
  server: RedisServer,
  subscribers: number,
  values: readonly string[],
): Promise<Case> {
  const channel = 'flags'
  const publisher = await server.connect({ pipelined: false })
  let received: string[] = []
  let complete = Promise.withResolvers<void>()
  for (let count = 0; count < subscribers; count++) {
    const subscriber = await server.connect({ pipelined: false })
    subscriber.on('message', (_channel: string, message: string) => {
      if (received.push(message) === subscribers) complete.resolve()
    })
    await subscriber.subscribe(channel)
  }
  return {
    id,
    callers: 1,
    conditions: { ...CONDITIONS, durable: 'memory' },
    cpuMicros: () => server.cpuMicros(),
    async caller(work) {
      for (let n = work.next(); n >= 0; n = work.next()) {
        const value = pick(values, n)
        received = []
        complete = Promise.withResolvers()
        const reached = await publisher.publish(channel, value)
        expect(reached === subscribers, id, reached)
        await complete.promise
        for (const message of received) expect(message === value, id, message)
      }
    },
  }
}
