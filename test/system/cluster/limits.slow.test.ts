/** Limits that apply on every node of a cluster, whatever its config. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { type PutItem, connect } from '../../../runtime/index.ts'
import { rejection } from '../../support/outcome.ts'
import { localCluster } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']
const MIB = 1024 * 1024

test('H65: limits of the config that differ from the cluster’s are logged, and do not apply', async (t) => {
  const { start } = await localCluster(t, NAMES)
  const lines: string[] = []
  const logger = pino({ level: 'warn' }, { write: (line: string) => void lines.push(line) })
  const first = await start('n1', { limits: { batch: 7 }, log: { logger } })
  const rest = await Promise.all(['n2', 'n3'].map((name) => start(name)))
  await Promise.all([first, ...rest].map((node) => node.ready()))
  assert.match(lines.join(''), /"batch":7.*the cluster uses other limits/)
  const items = Array.from({ length: 8 }, (_, i) => ({ key: `k${i}`, value: i }))
  assert.equal((await first.putMany(items)).length, 8)
  const remote = await connect((await first.status()).storage.dir!)
  assert.equal((await remote.putMany(items)).length, 8, 'a client gets the limits in effect')
  await remote.close()
})

test('H77: a batch too large for a frame is refused on every node, and the next write succeeds', async (t) => {
  const { start } = await localCluster(t, NAMES)
  // Their own limits are smaller than the others': what they take from peers is not.
  const small = { limits: { valueBytes: 1024, entryBytes: 1024 } }
  const nodes = await Promise.all(NAMES.map((name) => start(name, name === 'n1' ? small : {})))
  await Promise.all(nodes.map((node) => node.ready()))
  const value = 'x'.repeat(MIB - 64)
  const batch = (count: number): PutItem[] =>
    Array.from({ length: count }, (_, at) => ({ key: `k${at}`, value }))
  for (const [at, node] of nodes.entries()) {
    const { code, message } = await rejection(node.putMany(batch(17)))
    assert.equal(code, 'BATCH_TOO_LARGE', message)
    assert.equal((await node.putMany(batch(6 + at), { timeoutMs: 30_000 })).length, 6 + at)
  }
  for (const node of nodes) assert.equal(((await node.get('k7')) as string).length, value.length)
})
