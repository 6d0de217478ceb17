/**
 * `connect()` beside ioredis, both by Unix socket to a server in a process of its own, with every write on disk.
 * ioredis pipelines the calls of many callers, and not those of one, which it would slow down. Also the CPU time of a call on both sides.
 */
import { connect } from '../../runtime/index.ts'
import { startCluster } from '../cluster/index.ts'
import { cpuPerCall, type Server } from '../cpu.ts'
import { type Case, interleave, interleaveSettled, type Plan, settledId } from '../measure.ts'
import { PeerSubject, storeAsPeer } from '../peers/peer.ts'
import { redisPeer, startRedis } from '../peers/redis.ts'
import { compare, versus } from '../ratios.ts'
import { QUICK_KEYS, strings } from '../subject.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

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
  const client = storeAsPeer(stack.use(await connect(node.dir)))
  const concord = { subject: await PeerSubject.fill(client, records), server: node }
  const forMany: Contender[] = []
  const forOne: Contender[] = []
  const server = await startRedis(stack, 'socket')
  if (server !== undefined) {
    const subject = await PeerSubject.fill(redisPeer(await server.connect({ pipelined: true })), records)
    const unpipelined = redisPeer(await server.connect({ pipelined: false }))
    forMany.push({ subject, server })
    forOne.push({ subject: subject.through(unpipelined), server })
  }
  const results: SuiteResult[] = []
  for (const callers of [256, 1]) {
    for (const operation of ['put', 'get'] as const) {
      say(`${operation}, ${callers} callers`)
      results.push(await measure(operation, callers, concord, callers === 1 ? forOne : forMany, plan))
    }
  }
  say('put, 256 callers, settled')
  const cases = casesOf('put', 256, concord, forMany)
  const measured = await interleaveSettled(cases, plan)
  for (const { subject } of [concord, ...forMany]) await subject.verify()
  const ratios = compare(measured, [versus({ id: settledId(cases[0]!.id) }, 'Redis')])
  return merge([...results, { measured, ratios }])
}

/** That of Concord comes first. */
function casesOf(
  operation: 'put' | 'get',
  callers: number,
  concord: Contender,
  peers: readonly Contender[],
): Case[] {
  const id = `by socket: ${operation} ${VALUE_BYTES} B, ${callers} callers, fsync`
  const shape = { id, callers, conditions: { durable: 'fsync', valueBytes: VALUE_BYTES } } as const
  return [
    { ...concord.subject[operation](shape), id },
    ...peers.map(({ subject }) => subject[operation](shape)),
  ]
}

async function measure(
  operation: 'put' | 'get',
  callers: number,
  concord: Contender,
  peers: readonly Contender[],
  plan: Plan,
): Promise<SuiteResult> {
  const cases = casesOf(operation, callers, concord, peers)
  const measured = await interleave(cases, plan)
  const facts: Record<string, number> = {}
  for (const [i, { subject, server }] of [concord, ...peers].entries()) {
    const calls = Math.ceil((measured[i]!.operationsPerSecond.median * 2 * plan.roundMs) / 1000)
    Object.assign(facts, await cpuPerCall(cases[i]!, Math.max(calls, 4 * callers), server))
    await subject.verify()
  }
  const comparisons = peers.map(({ subject }) => versus(cases[0]!, subject.name))
  return { measured, ratios: compare(measured, comparisons), facts }
}
