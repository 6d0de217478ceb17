/**
 * Real processes: a member returns with an older copy of its directory and elects a leader with one that was down. The third
 * has acknowledged writes that both lack. It must stop and keep them, and the operator's procedures must work.
 */
import assert from 'node:assert/strict'
import { cpSync, lstatSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Remote, connect } from '../../../runtime/index.ts'
import { CommitFile } from '../../../runtime/storage/file/commit-file.ts'
import { nodeDisk } from '../../../runtime/storage/file/disk.ts'
import { commands, launch, type Running, startNode } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { addresses, SECRET } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']
const ORDERS = ['order/1', 'order/2', 'order/3']

const copy = (from: string, to: string): void =>
  cpSync(from, to, { recursive: true, filter: (path) => !lstatSync(path).isSocket() })

async function kill(nodes: readonly Running[]): Promise<void> {
  for (const { child } of nodes) child.kill('SIGKILL')
  await Promise.all(nodes.map(({ ended }) => ended))
}

async function keysOf(db: Remote): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of db.entries({ consistency: 'strong' })) keys.push(key)
  return keys
}

/** Resolves when the file of the node has all that is committed now. */
async function commitRecorded(db: Remote, dir: string): Promise<void> {
  const { commitIndex, clusterId, node } = await db.status()
  await until('the commit is recorded', async () => {
    const file = new CommitFile(nodeDisk, dir, () => ({ clusterId, incarnation: node.incarnation }))
    await file.open()
    return (file.recovered?.entry.index ?? 0) >= commitIndex
  })
}

test('H44: a killed member whose writes the leader lacks stops, and its writes can be recovered', async (t) => {
  const dir = await temporary(t)
  const members = await addresses(NAMES)
  const dataOf = (name: string): string => join(dir, name, 'data')
  for (const name of NAMES) {
    const cluster = { name: 'test', members, listen: members[name], secret: SECRET }
    mkdirSync(join(dir, name))
    writeFileSync(join(dir, name, 'concord.config.json'), JSON.stringify({ node: { id: name }, cluster }))
  }
  const start = (...names: string[]) => Promise.all(names.map((name) => startNode(t, join(dir, name))))
  const connected = async (name: string): Promise<Remote> => {
    const remote = await connect(dataOf(name))
    atEnd(t, () => remote.close())
    return remote
  }

  const founders = await start(...NAMES)
  await (await connected('n1')).put('first', 1)
  for (const name of NAMES) assert.deepEqual(await keysOf(await connected(name)), ['first'])
  await kill(founders)
  copy(dataOf('n2'), join(dir, 'yesterday'))

  const writers = await start('n1', 'n2')
  const holder = await connected('n1')
  for (const key of ORDERS) await holder.put(key, 'paid')
  await commitRecorded(holder, dataOf('n1'))
  await kill(writers)

  rmSync(dataOf('n2'), { recursive: true })
  renameSync(join(dir, 'yesterday'), dataOf('n2'))
  const others = await start('n2', 'n3')
  const second = await connected('n2')
  assert.deepEqual(await keysOf(second), ['first'])

  // No write has followed the restore.
  const stopped = await launch(t, ['start'], { cwd: join(dir, 'n1') }).ended
  assert.equal(stopped.code, 3, stopped.stderr)
  assert.match(stopped.stderr, /DIVERGED.*has another history than this node.* at entry \d+.*older copy/s)
  const again = await launch(t, ['start'], { cwd: join(dir, 'n1') }).ended
  assert.deepEqual([again.code, /is quarantined/.test(again.stderr)], [3, true])
  await second.put('later', 1)
  const aside = join(dir, 'n1', 'data.diverged')
  renameSync(dataOf('n1'), aside)

  await t.test('the node joins anew on an empty directory', async () => {
    others.push(...(await start('n1')))
    assert.deepEqual(await keysOf(await connected('n1')), ['first', 'later'])
  })

  await t.test(
    'a copy of its directory becomes a node alone, from which the writes are exported',
    async () => {
      const rescue = join(dir, 'rescue')
      copy(aside, dataOf('rescue'))
      const run = commands(t, rescue)
      const recovered = await run(['recover', 'data', '--unasked', '--yes'])
      assert.equal(recovered.code, 0, recovered.stderr)
      const alone = await startNode(t, rescue, [], { CONCORD_NODE_ID: 'n1' })
      const exported = await run(['export', 'order/'])
      await kill([alone])
      const imported = await run(['import', '-', '--data', dataOf('n2')], { input: exported.stdout })
      assert.equal(imported.code, 0, exported.stderr + imported.stderr)
      assert.deepEqual(await keysOf(second), ['first', 'later', ...ORDERS])
    },
  )

  await t.test('the cluster is recovered from its directory', async () => {
    await kill(others)
    for (const name of NAMES) rmSync(dataOf(name), { recursive: true })
    renameSync(aside, dataOf('n1'))
    const recovered = await commands(t, join(dir, 'n1'))(['recover', '--yes'])
    assert.equal(recovered.code, 0, recovered.stderr)
    await start('n1', 'n2')
    assert.deepEqual(await keysOf(await connected('n2')), ['first', ...ORDERS])
  })
})
