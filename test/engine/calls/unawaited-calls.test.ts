// Transaction functions that do not await their calls, in a cluster. The contract runs them on the other kinds of store.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { seeds } from '../../support/seeds.ts'
import { checkContendedFunctions } from '../../system/contract/transactions.ts'

test('contended transactions of three nodes apply every write, whenever their functions await', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1 })
  t.after(() => cluster.close())
  await cluster.leader()
  const stores = cluster.nodes.map(({ db }) => db)
  for (const seed of seeds(50, 3)) await cluster.settle(checkContendedFunctions(stores, seed))
})

test('a transaction rejects if its increment finds no leader, even if the function ignores that', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1 })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  cluster.partition([follower.name])
  const results = await cluster.settle(
    Promise.allSettled([
      follower.db.txn((tx) => void tx.increment('votes')),
      follower.db.txn((tx) => tx.increment('votes').catch(() => 0)),
    ]),
  )
  assert.deepEqual(
    results.map(({ status }) => status),
    ['rejected', 'rejected'],
  )
})
