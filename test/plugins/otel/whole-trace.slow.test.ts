// A write over HTTP at a follower is one trace, from the request to the disks of the cluster, exported to a
// real receiver.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'
import { type ReceivedSpan, type Receiver, receiver } from './receiver.ts'

const TRACE_ID = '0af7651916cd43dd8448eb211c80319c'
const CALLER = 'b7ad6b7169203331'

const isLeader = async (db: Concord): Promise<boolean> => (await db.status()).role === 'leader'
const put = (db: Concord, key: string, headers: Record<string, string> = {}) =>
  fetch(`${db.plugin('http').url}/api/v1/kv/${key}`, {
    method: 'PUT',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ value: 'CANARY-value' }),
  })

for (const exporter of ['otlp', 'otlp-grpc'] as const) {
  test(`a write at a follower is one trace, exported by ${exporter}`, async (t) => {
    const to: Receiver = await receiver(t)
    const endpoint = exporter === 'otlp' ? to.http : to.grpc
    const otel = { exporter, endpoint, headers: { 'x-team': 'a-key' }, serviceName: 'shop' }
    const { startAll } = await localCluster(t, ['n1', 'n2', 'n3'], {
      plugins: { http: { port: 0 }, otel, 'event-stream': true },
    })
    const nodes = await startAll()
    await until('a node leads', async () => (await Promise.all(nodes.map(isLeader))).includes(true))
    const roles = await Promise.all(nodes.map(isLeader))
    const follower = nodes[roles.indexOf(false)]!
    const names = await Promise.all(nodes.map(async (node) => (await node.status()).node.name))
    const leaderName = names[roles.indexOf(true)]
    const followerName = names[roles.indexOf(false)]
    const watch = nodes[roles.lastIndexOf(false)]!.watch({ prefix: 'CANARY' })
    await watch.next()

    const answer = await put(follower, 'CANARY-key', {
      traceparent: `00-${TRACE_ID}-${CALLER}-01`,
      tracestate: 'vendor=1',
    })
    assert.equal(answer.status, 200)

    const inTrace = ({ traceId }: ReceivedSpan) => traceId === TRACE_ID
    const of = (node: string | undefined) => (span: ReceivedSpan) =>
      inTrace(span) && span.attributes['concord.node'] === node
    const request = await to.span('PUT /api/v1/kv/:key', inTrace)
    const call = await to.span('concord.api.put', inTrace)
    const forward = await to.span('concord.raft.forward', inTrace)
    const batch = await to.span('concord.raft.batch', inTrace)
    const fsync = await to.span('concord.raft.fsync', of(leaderName))
    const apply = await to.span('concord.raft.apply', of(leaderName))
    await to.span('concord.raft.apply', of(followerName))

    assert.deepEqual(
      [request.kind, request.parentId, request.attributes['http.response.status_code']],
      [2, CALLER, 200],
    )
    assert.equal(answer.headers.get('traceparent'), `00-${TRACE_ID}-${request.spanId}-01`)
    assert.equal(answer.headers.get('tracestate'), 'vendor=1')
    assert.equal(call.parentId, request.spanId)
    assert.deepEqual(
      [
        call.attributes['db.system.name'],
        call.attributes['db.operation.name'],
        call.attributes['concord.node'],
      ],
      ['concord', 'put', followerName],
    )
    const proposal = { traceId: TRACE_ID, spanId: call.spanId }
    for (const step of [forward, batch, fsync, apply]) {
      assert.equal(step.parentId, call.spanId, step.name)
      assert.deepEqual(step.links, [proposal], step.name)
      assert.ok(step.startMs <= step.endMs, step.name)
    }
    const ids = (await follower.cluster.members()).filter(({ leader }) => !leader).map(({ id }) => id)
    for (const id of ids) {
      const replicate = await to.span(
        'concord.raft.replicate',
        (span) => inTrace(span) && span.attributes['concord.follower'] === id,
      )
      assert.equal(replicate.parentId, batch.spanId)
      assert.ok(replicate.startMs <= replicate.endMs)
    }
    assert.equal(forward.attributes['concord.node'], followerName)
    assert.equal(batch.attributes['concord.node'], leaderName)

    let changes = await watch.next()
    while (!changes.done && changes.value.changes.length === 0) changes = await watch.next()
    assert.equal(changes.value?.changes[0]?.trace, `00-${TRACE_ID}-${call.spanId}-01`)

    await follower.get('a')
    assert.equal(to.headers['x-team'], 'a-key')
    assert.doesNotMatch(to.raw.join(''), /CANARY|a secret of some length/)
  })
}
