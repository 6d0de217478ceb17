/**
 * `connect()` beside ioredis, both by Unix socket to a server in a process of its own, with every write on disk.
 * Also the CPU time of a call on both sides.
 */
import { connect } from '../../runtime/index.ts'
import { startCluster } from '../cluster/index.ts'
import { processMicros } from '../cpu.ts'
import { type Case, expect, interleave, type Plan, together } from '../measure.ts'
import { type Peer, PeerSubject } from '../peers/peer.ts'
import { redisPeer, startRedis } from '../peers/redis.ts'
import { compare, versus } from '../ratios.ts'
import { QUICK_KEYS, strings } from '../subject.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

interface Server {
  cpuMicros(): Promise<number>
}

interface Contender {
  readonly subject: PeerSubject
  readonly server: Server
}

const VALUE_BYTES = 100

export const clientSuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('filling the stores')
  const records = strings(VALUE_BYTES, quick ? QUICK_KEYS : undefined)
  const node = (await startCluster(stack, 1))[0]!
  const concord = { subject: await PeerSubject.fill(await clientOf(stack, node.dir), records), server: node }
  const forMany: Contender[] = []
  const forOne: Contender[] = []
  const server = await startRedis(stack, 'socket')
  if (server !== undefined) {
    const subject = await PeerSubject.fill(redisPeer(await server.connect({ pipelined: true })), records)
    const unpipelined = redisPeer(await server.connect({ pipelined: false }), 'Redis, not pipelined')
    forMany.push({ subject, server })
    forOne.push({ subject, server }, { subject: subject.through(unpipelined), server })
  }
  const results: SuiteResult[] = []
  for (const callers of [256, 1]) {
    for (const operation of ['put', 'get'] as const) {
      say(`${operation}, ${callers} callers`)
      results.push(await measure(operation, callers, concord, callers === 1 ? forOne : forMany, plan))
    }
  }
  return merge(results)
}

/** Concord's client behind the interface of a peer, so that the same code calls and checks both. */
async function clientOf(stack: AsyncDisposableStack, dir: string): Promise<Peer> {
  const db = stack.use(await connect(dir))
  return {
    name: 'Concord',
    put: (key, value) => db.put(key, value),
    async putMany(items) {
      const { length } = await db.putMany(items)
      expect(length === items.length, 'putMany', length)
    },
    get: (key) => db.get(key),
  }
}

async function measure(
  operation: 'put' | 'get',
  callers: number,
  concord: Contender,
  peers: readonly Contender[],
  plan: Plan,
): Promise<SuiteResult> {
  const id = `by socket: ${operation} ${VALUE_BYTES} B, ${callers} callers, fsync`
  const shape = { id, callers, conditions: { durable: 'fsync', valueBytes: VALUE_BYTES } } as const
  const ours = { ...concord.subject[operation](shape), id }
  const cases = [ours, ...peers.map(({ subject }) => subject[operation](shape))]
  const measured = await interleave(cases, plan)
  const facts: Record<string, number> = {}
  for (const [i, { subject, server }] of [concord, ...peers].entries()) {
    const calls = Math.ceil((measured[i]!.operationsPerSecond.median * 2 * plan.roundMs) / 1000)
    Object.assign(facts, await cpuPerCall(cases[i]!, Math.max(calls, 4 * callers), server))
    await subject.verify()
  }
  const comparisons = peers.map(({ subject }) => versus(ours, subject.name))
  return { measured, ratios: compare(measured, comparisons), facts }
}

/** Counts all threads of both processes. */
async function cpuPerCall(each: Case, calls: number, server: Server): Promise<Record<string, number>> {
  await each.prepare?.(calls)
  let at = 0
  const work = { next: () => (at < calls ? at++ : -1) }
  const serverFrom = await server.cpuMicros()
  const clientFrom = processMicros()
  await together(each, () => work)
  return {
    [`${each.id}: client CPU, µs`]: (processMicros() - clientFrom) / calls,
    [`${each.id}: server CPU, µs`]: ((await server.cpuMicros()) - serverFrom) / calls,
  }
}
