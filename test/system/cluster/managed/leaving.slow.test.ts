// Readiness and the handover on real nodes of a cluster whose members the autopilot manages.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { AutopilotMembers } from '../../../../engine/raft-driver/managed/autopilot-members.ts'
import type { Presence } from '../../../../engine/raft-driver/managed/presence-messages.ts'
import { CONTROL } from '../../../../engine/calls/store/internal.ts'
import type { Concord } from '../../../../runtime/index.ts'
import type { OpenNode } from '../../../../runtime/lifecycle/embedded-node.ts'
import { memoryPlace } from '../../../plugins/backup/memory-place.ts'
import { commands, startNode } from '../../../support/cli/command.ts'
import { SECRET, localCluster, rolesOf, makeLeader } from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'

const plugins = { autopilot: { ephemeral: true }, http: { port: 0 } }
const readyz = async (db: Concord): Promise<number> => (await fetch(`${db.plugin('http').url}/readyz`)).status

test('/readyz fails while a new cluster awaits its backup', async (t) => {
  const listed = Promise.withResolvers<[]>()
  const backup = { place: () => ({ ...memoryPlace(), list: () => listed.promise }) }
  const db = await (await localCluster(t, ['a'], { plugins: { ...plugins, backup } })).start('a')
  await until('it leads', async () => (await db.status()).role === 'leader')
  const before = await readyz(db)
  listed.resolve([])
  await db.ready()
  assert.deepEqual([before, await readyz(db)], [503, 200])
})

test('/readyz fails on a node that has the data, until its leader confirms that it can take a vote', async (t) => {
  const { judge } = AutopilotMembers.prototype
  const doubting = t.mock.method(
    AutopilotMembers.prototype,
    'judge',
    function (this: AutopilotMembers, presence: Presence) {
      return { ...judge.call(this, presence), canVote: false }
    },
  )
  const cluster = await localCluster(t, ['a', 'b'], { plugins })
  const [a, b] = await Promise.all([cluster.start('a'), cluster.start('b')])
  await a.put('key', 1)
  assert.equal(await b.get('key'), 1)
  await until('only the confirmation is missing', () =>
    b.ready({ timeoutMs: 200 }).then(
      () => assert.fail('it is ready'),
      ({ message }: Error) => message.includes('cannot take a vote yet'),
    ),
  )
  assert.equal(await readyz(b), 503)
  doubting.mock.restore()
  await b.ready()
  assert.equal(await readyz(b), 200)
})

test('`concord member leave` hands the vote over, and /readyz then fails', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'], { plugins })
  const [a, b] = (await cluster.startAll()) as [Concord, Concord]
  const leave = (name: string) =>
    commands(t, cluster.dir)(['--data', join(cluster.dir, name), 'member', 'leave'])
  assert.equal(await readyz(a), 200)
  const left = await leave('a')
  assert.equal(left.code, 0, left.stderr)
  assert.deepEqual(await rolesOf(b), { voters: ['b'], learners: ['a'] })
  assert.deepEqual([await readyz(a), await readyz(b)], [503, 200])
  await a.put('served', 1)
  await a.close()

  const refused = await leave('b')
  assert.notEqual(refused.code, 0)
  assert.match(refused.stderr, /cannot leave: it is the only voter/)
  assert.equal(await readyz(b), 200)
})

test('close resolves when the node fails during its handover', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'], { plugins: { autopilot: { ephemeral: true } } })
  const [a, b] = (await cluster.startAll()) as [OpenNode, OpenNode]
  const failed = { reason: 'failed', error: new Error('lost') } as const
  // Without a quorum the handover cannot end by itself.
  await b[CONTROL].stop(failed)
  const closing = a.close()
  await until('it is leaving', async () => !(await a.status()).ready)
  await Promise.all([a[CONTROL].stop(failed), closing])
  assert.deepEqual(await a.closed, failed)
  await cluster.start('a').then((again) => (again as OpenNode)[CONTROL].stop(failed))
})

test('`concord start` hands its vote over on SIGTERM', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'], { plugins: { autopilot: { ephemeral: true } } })
  const { members, dir } = cluster
  const config = {
    node: { id: 'a' },
    cluster: { name: 'test', secret: SECRET, members, listen: members['a'] },
    plugins: { autopilot: { ephemeral: true } },
  }
  await writeFile(join(dir, 'concord.config.json'), JSON.stringify(config))
  const b = await cluster.start('b')
  const a = await startNode(t, dir, ['--data', 'a'])
  await b.ready()
  await makeLeader(b, 'a')
  a.child.kill('SIGTERM')
  const { code, stderr } = await a.ended
  assert.equal(code, 0, stderr)
  assert.match(stderr, /this node has left its cluster/)
  assert.deepEqual((await rolesOf(b))['voters'], ['b'])
  await b.put('alone', 1)
})
