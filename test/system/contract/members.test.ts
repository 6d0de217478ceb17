// What users find on each kind of store. Internal members are private, or have the symbols of engine/calls/store/internal.ts as keys.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ownNames } from '../../../engine/calls/store/store-methods.ts'
import { type OwnedNode, type Shared, connect, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'

const STORE = `cluster delete deleteIf deleteMany entries get getEntry getMany increment
  put putIf putMany status touch touchMany ttl txn with`.split(/\s+/)
const NODE = ['close', 'closed', 'local', 'on', 'plugin', 'ready']

/**
 * Own and inherited names, without the methods of plugins: those of all nodes in this process are on the prototype that
 * all stores share, and are the names there that the store has not reserved.
 */
function membersOf(store: object): string[] {
  const names = new Set<string>()
  for (let one = store; one !== Object.prototype; one = Object.getPrototypeOf(one) as object) {
    const hasPluginMethods = Object.hasOwn(one, 'txn')
    for (const name of Object.getOwnPropertyNames(one))
      if (name !== 'constructor' && (!hasPluginMethods || ownNames.has(name))) names.add(name)
  }
  return [...names].toSorted()
}

function assertMembers(store: object, besideStore: readonly string[]): void {
  assert.deepEqual(membersOf(store), [...STORE, ...besideStore].toSorted())
  assert.deepEqual(Object.getOwnPropertySymbols(store), [], 'console.log would show these')
}

async function configIn(t: TestContext) {
  const dir = await temporary(t)
  return { storage: { dir }, log: { level: 'silent' } } as const
}

const ownedBy = (db: Shared): Promise<OwnedNode> => new Promise((resolve) => db.on('owner', resolve))

test('a node and its client show no internal members', async (t) => {
  const config = await configIn(t)
  const db = await open(config)
  atEnd(t, () => db.close())
  const remote = await connect(config.storage.dir)
  atEnd(t, () => remote.close())
  assertMembers(db, NODE)
  assertMembers(db.with({ timeoutMs: 1000 }), ['local'])
  assertMembers(remote, ['close', 'ready'])
  assertMembers(remote.with({ timeoutMs: 1000 }), ['close', 'ready'])
})

test('a shared store shows no internal members', async (t) => {
  const db = await open({ ...(await configIn(t)), shared: true })
  atEnd(t, () => db.close())
  assertMembers(db, [...NODE, 'isOwner'])
  assertMembers(db.with({ timeoutMs: 1000 }), [])
  assertMembers(await ownedBy(db), NODE)
})

test('a store on a thread shows no internal members', async (t) => {
  const db = await open({ ...(await configIn(t)), thread: true })
  atEnd(t, () => db.close())
  assertMembers(db, [...NODE, 'isOwner'])
  assertMembers(db.with({ timeoutMs: 1000 }), [])
  assert.deepEqual(membersOf(await ownedBy(db)), ['closed', 'local', 'on', 'plugin'])
})
