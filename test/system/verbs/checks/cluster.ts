/** The verbs that need several members. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type Concord, connect } from '../../../../runtime/index.ts'
import {
  type LocalCluster,
  type NodeConfig,
  addresses,
  localCluster,
  makeLeader,
  rolesOf,
} from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'
import { family } from '../check.ts'
import { assertStore, fill } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const { checks, withOwnNodes } = family()
export { checks }

/** Two voters with all keys. The command reaches `a`, which leads. */
async function twoMembers(
  project: Project,
  config: NodeConfig = {},
): Promise<{ cluster: LocalCluster; a: Concord; b: Concord }> {
  const cluster = await localCluster(project.t, ['a', 'b'], config)
  const [a, b] = (await cluster.startAll()) as [Concord, Concord]
  await makeLeader(a, 'a')
  await fill(a)
  project.env['CONCORD_DATA_DIR'] = join(cluster.dir, 'a')
  return { cluster, a, b }
}

withOwnNodes('members', 'lists all members', async (project) => {
  await twoMembers(project)
  const members: Printed[] = await project.json()
  assert.deepEqual(members.map(({ name, role }) => `${name} ${role}`).sort(), ['a voter', 'b voter'])
})

withOwnNodes('member add', 'gives an empty node all keys', async (project) => {
  const { cluster, a } = await twoMembers(project)
  // The node cannot join by itself: it knows only a founder that never starts.
  const members = await addresses(['c', 'absent'])
  const c = await cluster.start('c', { cluster: { members, listen: members['c']! } })
  await project.run(members['c']!)
  assert.equal((await a.cluster.members()).length, 3)
  await c.ready()
  await assertStore(c)
})

withOwnNodes('member remove', 'leaves the keys to the other member', async (project) => {
  const { a } = await twoMembers(project)
  await project.run('b', '--yes')
  assert.deepEqual(await rolesOf(a), { voters: ['a'], learners: [] })
  await assertStore(a)
})

withOwnNodes('member demote', 'makes a learner that keeps its keys', async (project) => {
  const { a, b } = await twoMembers(project)
  await project.run('b')
  assert.deepEqual(await rolesOf(a), { voters: ['a'], learners: ['b'] })
  await assertStore(b)
})

withOwnNodes('member promote', 'makes a voter', async (project) => {
  const { a } = await twoMembers(project)
  await a.cluster.demote('b')
  await project.run('b')
  assert.deepEqual(await rolesOf(a), { voters: ['a', 'b'], learners: [] })
})

withOwnNodes('member leave', 'lets the other member serve alone', async (project) => {
  const { a, b } = await twoMembers(project, { plugins: { autopilot: { ephemeral: true } } })
  await project.run()
  assert.deepEqual(await rolesOf(b), { voters: ['b'], learners: ['a'] })
  await a.close()
  await assertStore(b)
})

withOwnNodes('leader show', 'names the leader and its term', async (project) => {
  const { a } = await twoMembers(project)
  const { node, term } = await a.status()
  assert.deepEqual(await project.json(), { leader: node.id, term })
})

withOwnNodes('leader transfer', 'makes the named member lead', async (project) => {
  const { b } = await twoMembers(project)
  await project.run('b')
  await assertStore(b)
  assert.equal((await b.status()).role, 'leader')
})

withOwnNodes('recover', 'makes a stopped member serve all keys alone', async (project) => {
  const { cluster, a, b } = await twoMembers(project)
  await Promise.all([a.close(), b.close()])
  await project.run('--yes', '--unasked')
  const alone = await cluster.start('a', { cluster: null })
  assert.deepEqual(await rolesOf(alone), { voters: ['a'], learners: [] })
  await assertStore(alone)
})

withOwnNodes('dev', 'runs nodes that replicate all keys', async (project) => {
  const dev = await project.start('--nodes', '2')
  const onNode = async (name: string, use: typeof fill): Promise<void> => {
    const db = await connect(project.path('.concord-dev', name))
    try {
      await use(db)
    } finally {
      await db.close()
    }
  }
  await until('the nodes are ready', () => dev.stdout().includes('put hello world'))
  await onNode('n1', fill)
  await onNode('n2', assertStore)
  dev.child.kill('SIGTERM')
  assert.equal((await dev.ended).code, 0)
})
