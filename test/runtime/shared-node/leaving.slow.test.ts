// A shared node in a cluster whose members the autopilot manages: only the last of its processes leaves the cluster.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import { open } from '../../../runtime/index.ts'
import { SECRET, addresses, localCluster, rolesOf, makeLeader } from '../../support/local-cluster.ts'
import { atEnd } from '../../support/node.ts'
import { openParty } from './parties.ts'

const plugins = { autopilot: { ephemeral: true } }

/** The members `a`, which `party` opens, and `b`. */
async function pair(t: TestContext) {
  const cluster = await localCluster(t, ['a', 'b'], { plugins })
  const { members, dir } = cluster
  const party = async () => {
    const db = await openParty({
      node: { id: 'a' },
      storage: { dir: join(dir, 'a') },
      cluster: { name: 'test', members, secret: SECRET, listen: members['a'] },
      log: { level: 'silent' },
      plugins,
    })
    atEnd(t, () => db.close())
    return db
  }
  const [owner, b] = [await party(), await cluster.start('b')]
  await Promise.all([owner.ready(), b.ready()])
  return { party, owner, b, logOfB: () => cluster.logOf('b') }
}

test('an owner with a successor keeps the vote, and processes that close together hand it over', async (t) => {
  const { party, owner, b, logOfB } = await pair(t)
  await makeLeader(b, 'b')
  const second = await party()
  await owner.close()
  await second.put('a', 1)
  assert.doesNotMatch(logOfB(), /a is leaving/)
  const third = await party()
  await Promise.all([second.close(), third.close()])
  assert.deepEqual((await rolesOf(b))['voters'], ['b'])
})

test('the handle of the owner says that the last voter has kept its vote', async (t) => {
  const { owner, b } = await pair(t)
  await b.close()
  await owner.close()
  assert.deepEqual(await owner.closed, { reason: 'closed', keptVote: 'noSuccessor' })
})

test('the handle of a node on a thread says that the last voter has kept its vote', async (t) => {
  const members = await addresses(['a'])
  const cluster = { name: 'test', members, secret: SECRET, listen: members['a'] }
  const db = await open({
    node: { id: 'a' },
    storage: 'memory',
    cluster,
    log: { level: 'silent' },
    plugins,
    thread: true,
  })
  atEnd(t, () => db.close())
  await db.ready()
  await db.close()
  assert.deepEqual(await db.closed, { reason: 'closed', keptVote: 'noSuccessor' })
})
