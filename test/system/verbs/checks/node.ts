/** The verbs that run or examine one node. */
import assert from 'node:assert/strict'
import { readFileSync, readdirSync } from 'node:fs'
import { connect } from '../../../../runtime/index.ts'
import { family } from '../check.ts'
import { COUNT, USERS, assertStore, fill } from '../data.ts'
import type { Printed } from '../project.ts'

const { checks, withNode, withoutNode } = family({ backup: true })
export { checks }

withoutNode('start', 'serves the stored keys, and keeps a write', async (project) => {
  const { child, ready, ended } = await project.start()
  await ready
  const db = await connect(project.path('data'))
  try {
    await assertStore(db)
    await db.delete('user/00000')
  } finally {
    await db.close()
  }
  child.kill('SIGTERM')
  assert.equal((await ended).code, 0)
  project.expected = USERS.slice(1)
})

withNode('status', 'prints the count and the hash of the keys', async (project) => {
  const { keys, stateHash } = await project.json()
  assert.equal(keys, COUNT)
  assert.deepEqual(stateHash, (await (await project.node()).status()).stateHash)
})

withNode('health', 'names the leader that serves', async (project) => {
  const { serving, leader } = await project.json()
  assert.deepEqual([serving, leader], [true, (await (await project.node()).status()).node.id])
})

withoutNode('health', 'fails', async (project) => {
  assert.match((await project.exitsWith(5)).stderr, /CANNOT_CONNECT/)
})

withNode('snapshot', 'writes a snapshot from which the node starts', async (project) => {
  const db = await project.node()
  await fill(db)
  const before = await db.status()
  const { index } = await project.json()
  assert.ok(index >= before.appliedIndex && index > before.snapshotIndex)
  assert.equal((await db.status()).snapshotIndex, index)
  await project.stopNode()
})

withNode('bench', 'writes, and deletes its keys', async (project) => {
  const db = await project.node()
  const before = await db.status()
  const { operations, errors, latencyMs } = await project.json('put', '--duration', '200ms', '--clients', '1')
  assert.deepEqual(errors, {})
  assert.ok(operations > 0 && (await db.status()).revision >= before.revision + operations)
  assert.ok(latencyMs.p999 <= latencyMs.max, JSON.stringify(latencyMs))
})

const resultsOf = (findings: Printed[], ...names: string[]): unknown[] =>
  names.map((name) => findings.find(({ check }) => check === name)?.result)

withNode('doctor', 'examines the node and its plugins', async (project) => {
  assert.deepEqual(resultsOf(await project.json(), 'node', 'quorum', 'backup destination'), [
    'ok',
    'ok',
    'ok',
  ])
})

withoutNode('doctor', 'examines the config and its plugins', async (project) => {
  assert.deepEqual(resultsOf(await project.json(), 'node', 'config', 'backup destination'), [
    'warning',
    'ok',
    'ok',
  ])
})

withoutNode('fsck', 'finds the state of the node in its snapshot and log', async (project) => {
  const db = await project.node()
  await fill(db)
  const { stateHash } = await db.status()
  const { ok, state } = await project.json()
  assert.deepEqual([ok, state.keys, state.hash], [true, COUNT, stateHash.hash])
})

withoutNode('fsck', 'finds a truncated snapshot', async (project) => {
  const name = readdirSync(project.path('data/snapshots')).findLast((file) => file.endsWith('.snap'))!
  const file = `data/snapshots/${name}`
  const whole = readFileSync(project.path(file))
  project.write(file, whole.subarray(0, -100))
  const { problems } = JSON.parse((await project.exitsWith(3)).stdout)
  assert.ok(JSON.stringify(problems).includes(name))
  project.write(file, whole)
})
