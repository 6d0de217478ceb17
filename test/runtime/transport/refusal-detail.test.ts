// A refusal in the handshake has a detail, which tells the caller exactly why it was refused.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bytes, inTime, startNode } from './nodes.ts'

test('a refusal is judged by its detail, whatever its text', async (t) => {
  const [a, b] = [await startNode(t, 'a'), await startNode(t, 'b')]
  const reasonAt = (address: string) =>
    a.transport.call({ address }, bytes('x'), inTime()).catch((error) => error.details?.reason)
  b.admit = () => ({ refuse: 'WRONG_CLUSTER', detail: 'otherClusterId', message: 'other words' })
  assert.equal(await reasonAt(b.address), 'otherClusterId')
  b.admit = () => ({
    refuse: 'WRONG_CLUSTER',
    message: 'another cluster of the same name: a/x belongs to c1',
  })
  assert.equal(await reasonAt(b.address), undefined)
  assert.equal(await reasonAt(a.address), 'itself')
})
