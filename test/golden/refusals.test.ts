// Members of e996b295 and before send the detail of a refusal only as text, and search the text of ours for it.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Reader, Writer } from '../../core/codec/bytes.ts'
import { readRefusal } from '../../runtime/transport/hello.ts'
import { bytes, inTime, startNode } from '../runtime/transport/nodes.ts'
import { until } from '../support/until.ts'

const [WRONG_CLUSTER, WRONG_NODE] = [0, 1]
const OTHER_ID = 'another cluster of the same name: a/x belongs to c1, but b/x to c2'
const OTHER_INCARNATION = 'expected b/old, found b/x'

test('the refusal of an earlier build gets its detail from its text', () => {
  for (const [reason, text, detail] of [
    [WRONG_CLUSTER, OTHER_ID, 'otherClusterId'],
    [WRONG_CLUSTER, 'another cluster of the same name: expected id c1, found c2', 'otherClusterId'],
    [WRONG_CLUSTER, 'a/x belongs to cluster "shop", but b/x to "blog"', undefined],
    [WRONG_NODE, OTHER_INCARNATION, 'otherIncarnation'],
    [WRONG_NODE, 'expected c/old, found b/x', undefined],
  ] as const) {
    const writer = new Writer()
    writer.u8(reason)
    writer.utf8(text)
    assert.equal(readRefusal(new Reader(writer.take())).detail, detail, text)
  }
})

test('a refusal of this build has the text that earlier builds search for', async (t) => {
  for (const [clusterId, message, detail] of [
    ['c1', OTHER_INCARNATION, 'otherIncarnation'],
    ['c2', OTHER_ID, 'otherClusterId'],
  ] as const) {
    const [a, b] = [await startNode(t, 'a'), await startNode(t, 'b')]
    b.hello = { ...b.hello, clusterId }
    a.transport.setPeers([{ id: 'b/old', address: b.address }])
    await until('a is refused', () => a.notices.length > 0)
    assert.deepEqual([a.notices[0]!.message, a.notices[0]!.detail], [message, detail])
  }
})

test('a refusal of this build is judged by its detail, whatever its text', async (t) => {
  const [a, b] = [await startNode(t, 'a'), await startNode(t, 'b')]
  const reasonAt = (address: string) =>
    a.transport.call({ address }, bytes('x'), inTime()).catch((error) => error.details?.reason)
  b.admit = () => ({ refuse: 'WRONG_CLUSTER', detail: 'otherClusterId', message: 'other words' })
  assert.equal(await reasonAt(b.address), 'otherClusterId')
  b.admit = () => ({ refuse: 'WRONG_CLUSTER', message: OTHER_ID })
  assert.equal(await reasonAt(b.address), undefined)
  assert.equal(await reasonAt(a.address), 'itself')
})
