/**
 * Concord beside the floor, lmdb, classic-level, node:sqlite, Redis and etcd, and three members beside three of etcd.
 * All contain the same records, and have every write on disk before they respond.
 */
import { openCluster } from '../cluster/index.ts'
import { type Case, interleave, type Plan } from '../measure.ts'
import { operations, verify } from '../operations.ts'
import { etcdPeer } from '../peers/etcd.ts'
import { levelPeer } from '../peers/level.ts'
import { lmdbGetObjects, lmdbPeer } from '../peers/lmdb.ts'
import { PeerSubject } from '../peers/peer.ts'
import { redisPeer, startRedis } from '../peers/redis.ts'
import { sqlitePeer } from '../peers/sqlite.ts'
import { compare, cpuTime, versus } from '../ratios.ts'
import { floor } from '../references.ts'
import { fill, objects, openSubject, QUICK_KEYS, type Records, strings, type Subject } from '../subject.ts'
import { merge, type Settings, type Suite, type SuiteResult } from '../suite.ts'

type Say = (line: string) => void
type Operation = 'put' | 'putMany' | 'get'

const CALLERS = 256
const CLUSTER_KEYS = 16_384

export const peersSuite: Suite = async (settings, say) =>
  merge([
    await smallValues(settings, say),
    await largeValues(settings, say, 1024),
    await largeValues(settings, say, 10 * 1024),
    await objectReads(settings, say),
    await threeNodes(settings, say),
  ])

async function smallValues({ plan, quick }: Settings, say: Say): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say('filling the stores with values of 100 B')
  const store = await openSubject(stack, 'fsync', strings(100, quick ? QUICK_KEYS : undefined))
  const { forOne, forMany } = await openPeers(stack, store)
  say(`gets, ${CALLERS} callers`)
  const gets = await beside(operations.get(store, CALLERS), 'get', forMany, plan)
  say(`puts, ${CALLERS} callers`)
  const puts = await besideFloor(store, CALLERS, forMany, plan)
  say('puts, 1 caller')
  const single = await besideFloor(store, 1, forOne, plan)
  say('batches')
  const batches = await beside(operations.putMany(store, 1), 'putMany', forOne, plan)
  await verify(store)
  return merge([single, puts, batches, gets])
}

async function largeValues({ plan, quick }: Settings, say: Say, bytes: number): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  const records = strings(bytes, quick ? QUICK_KEYS : undefined)
  say(`puts of ${records.kind}, ${CALLERS} callers`)
  const store = await openSubject(stack, 'fsync', records)
  const { forMany } = await openPeers(stack, records)
  const result = await besideFloor(store, CALLERS, forMany, plan)
  await verify(store)
  return result
}

async function objectReads({ plan, quick }: Settings, say: Say): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say('gets of objects')
  const store = await openSubject(stack, 'fsync', objects(quick ? QUICK_KEYS : undefined))
  const ours = operations.get(store, CALLERS)
  const lmdb = await lmdbGetObjects(stack, store, ours)
  const measured = await interleave(lmdb === undefined ? [ours] : [ours, lmdb], plan)
  return { measured, ratios: compare(measured, [versus(ours, 'lmdb')]) }
}

/** The callers are in the process of Concord's leader, and call etcd's leader. */
async function threeNodes({ plan, quick }: Settings, say: Say): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say('three nodes')
  const records = strings(100, quick ? QUICK_KEYS : CLUSTER_KEYS)
  const cluster = await openCluster(stack, 3)
  const store: Subject = { ...records, db: cluster.db, durable: 'fsync' }
  await fill(store.db, records)
  const etcd = await etcdPeer(stack, 3)
  const peers = etcd === undefined ? [] : [await PeerSubject.fill(etcd, records)]
  const results: SuiteResult[] = []
  for (const [operation, callers] of [
    ['put', 1],
    ['put', CALLERS],
    ['putMany', 1],
  ] as const) {
    const ours = operations[operation](store, callers)
    const atLeader = { ...ours, id: `three nodes: ${ours.id}`, prepare: () => cluster.become('leader') }
    results.push(await beside(atLeader, operation, peers, plan))
  }
  await verify(store)
  return merge(results)
}

/** The peers that are installed, filled. Redis has a connection that suits one caller, and one that suits many. */
async function openPeers(
  stack: AsyncDisposableStack,
  records: Records,
): Promise<{ readonly forOne: PeerSubject[]; readonly forMany: PeerSubject[] }> {
  const peers = [
    await lmdbPeer(stack),
    await levelPeer(stack),
    await sqlitePeer(stack, records.valueBytes),
    await etcdPeer(stack, 1),
  ]
  const filled: PeerSubject[] = []
  for (const peer of peers) if (peer !== undefined) filled.push(await PeerSubject.fill(peer, records))
  const server = await startRedis(stack, 'tcp')
  if (server === undefined) return { forOne: filled, forMany: filled }
  const redis = await PeerSubject.fill(redisPeer(await server.connect({ pipelined: true })), records)
  const unpipelined = redis.through(redisPeer(await server.connect({ pipelined: false })))
  return { forOne: [...filled, unpipelined], forMany: [...filled, redis] }
}

/** Measures Concord's case in turns with the same operation of each peer, and with the references. */
async function beside(
  ours: Case,
  operation: Operation,
  peers: readonly PeerSubject[],
  plan: Plan,
  references: readonly Case[] = [],
): Promise<SuiteResult> {
  const measured = await interleave(
    [ours, ...references, ...peers.map((peer) => peer[operation](ours))],
    plan,
  )
  for (const peer of peers) await peer.verify()
  const comparisons = peers.map(({ name }) => versus(ours, name))
  return { measured, ratios: compare(measured, comparisons) }
}

async function besideFloor(
  store: Subject,
  callers: number,
  peers: readonly PeerSubject[],
  plan: Plan,
): Promise<SuiteResult> {
  await using reference = await floor('growing file', callers, store)
  const ours = operations.put(store, callers)
  const { measured, ratios } = await beside(ours, 'put', peers, plan, [reference])
  const pair = { ...versus(ours, 'the floor'), against: reference.id }
  const cost = cpuTime(pair.id, ours.id, reference.id)
  return { measured, ratios: [...compare(measured, [pair, cost]), ...ratios] }
}
