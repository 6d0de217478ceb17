/**
 * Operating a cluster of real nodes: adding one, the status of all, changing the limits, and a node that is
 * wrong.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Closed, Concord } from '../../../runtime/index.ts'
import { COMPARE_EVERY } from '../../../engine/node/comparison.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { nodeExitCodeOf } from '../../../runtime/cli/failure.ts'
import { commands } from '../../support/cli/command.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { addresses, rolesOf, localCluster } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

test('an empty node without known peers is added by its address, from any member', async (t) => {
  const { startAll, start, dir, members } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await nodes[0]!.put('a', 1)
  const { n4, ghost } = await addresses(['n4', 'ghost'])
  // It waits for a founder that never starts.
  const fourth = await start('n4', { cluster: { members: { n4: n4!, ghost: ghost! }, listen: n4! } })
  await assert.rejects(fourth.ready({ timeoutMs: 300 }), { code: 'NOT_READY' })
  const { leader } = await nodes[0]!.status()
  const follower = nodes.find((_, at) => !leader!.startsWith(`${NAMES[at]}/`))!
  const { member } = await follower.cluster.addMember(n4!)
  assert.equal(member, (await fourth.status()).node.id)
  await fourth.ready()
  assert.equal(await fourth.get('a'), 1)
  assert.deepEqual(await rolesOf(follower), { voters: NAMES, learners: ['n4'] })
  assert.deepEqual(await follower.cluster.addMember(n4!), { member }, 'a retry is safe')

  const { unused, other } = await addresses(['unused', 'other'])
  await assert.rejects(follower.cluster.addMember(unused!), { outcome: 'not-applied' })
  const alone = { members: { other: other! }, listen: other! }
  const elsewhere = await start('other', { storage: { dir: join(dir, 'other') }, cluster: alone })
  await elsewhere.ready()
  await assert.rejects(follower.cluster.addMember(other!), {
    code: 'CANNOT_CONNECT',
    message: /another cluster of the same name/,
  })
  for (const wrong of ['', 'here', 'http://127.0.0.1:1/', '127.0.0.1:0', '127.0.0.1:99999', 7 as never]) {
    await assert.rejects(follower.cluster.addMember(wrong), { code: 'INVALID_ARGUMENT' })
  }
  assert.equal(Object.keys(members).length, 3)
})

test('any node shows the state of all members, and which do not respond', async (t) => {
  const { startAll, dir } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await nodes[0]!.put('a', 1)
  const all = await until('no member lags', async () => {
    const found = await nodes[1]!.cluster.status()
    return found.every(({ lag }) => lag === 0) && found
  })
  assert.deepEqual(
    all.map(({ name, reachable }) => `${name} ${reachable}`).sort(),
    NAMES.map((name) => `${name} true`),
  )
  assert.equal(all.filter(({ leader, state }) => leader && state?.role === 'leader').length, 1)
  const [first, ...others] = all.map(({ state }) => state!)
  for (const { stateHash, term } of others)
    assert.deepEqual([stateHash, term], [first!.stateHash, first!.term])

  await nodes[2]!.close()
  const run = commands(t, dir)
  const shown = await run(['status', '--cluster', '--data', join(dir, 'n1'), '-o', 'json'])
  const rows = JSON.parse(shown.stdout) as {
    name: string
    reachable: boolean
    lag: number | null
    state: unknown
  }[]
  const lost = rows.find(({ name }) => name === 'n3')
  assert.deepEqual([lost?.reachable, lost?.lag, lost?.state], [false, null, null])
  const table = await run(['status', '--cluster', '--data', join(dir, 'n1'), '-o', 'table'])
  const lines = table.stdout.split('\n')
  assert.match(lines[0]!, /^NAME +ROLE +TERM +COMMITTED +APPLIED +LAG +VERSION +ANSWERS +STATE +ADDRESS/)
  assert.match(
    lines.find((line) => line.startsWith('n3'))!,
    /^n3 +(?:voter|leader) +- +- +- +- +- +no +- /,
  )
  assert.match(
    lines.find((line) => line.startsWith('n1'))!,
    / yes +[0-9a-f]{16}@\d+ +127\.0\.0\.1:/,
  )
})

test('H65: limits that all configs contain apply everywhere, and change when the last config has changed', async (t) => {
  const { start } = await localCluster(t, NAMES)
  const nodes = new Map<string, Concord>()
  const restart = async (name: string, batch: number): Promise<void> => {
    await nodes.get(name)?.close()
    nodes.set(name, await start(name, { limits: { batch } }))
  }
  const batchesAre = (batch: number) => async (): Promise<boolean> => {
    const all = await Promise.all([...nodes.values()].map((node) => node.status()))
    return all.every(({ settings }) => settings['batch'] === batch)
  }
  await Promise.all(NAMES.map((name) => restart(name, 7)))
  await until('the setting is in effect', batchesAre(7))
  const items = Array.from({ length: 8 }, (_, i) => ({ key: `k${i}`, value: i }))
  for (const node of nodes.values()) {
    await node.ready()
    await assert.rejects(node.putMany(items), { code: 'BATCH_TOO_LARGE' })
  }
  for (const name of ['n1', 'n2']) {
    await restart(name, 9)
    await nodes.get(name)!.ready()
    assert.ok(await batchesAre(7)(), 'one config still has another value')
  }
  await restart('n3', 9)
  await until('the setting is in effect', batchesAre(9))
  await Promise.all([...nodes.values()].map((node) => node.ready()))
  assert.equal((await nodes.get('n1')!.putMany(items)).length, 8)
})

/** A plugin whose command is not deterministic: what it writes depends on the node. */
const biased = (bias: string) =>
  definePlugin({
    name: 'biased',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply(space, _command: string) {
        space.put('x', bias)
        return bias
      },
    },
    setup: (ctx) => ({ write: () => ctx.slice.propose('go') }),
  })

test('H46: a node whose state diverges stops, and no node starts with its data', async (t) => {
  const { start, dir, wipe } = await localCluster(t, NAMES)
  const open = (name: string, bias: string): Promise<Concord> =>
    start(name, { use: [biased(bias)], plugins: { biased: true } as never })
  const nodes = await Promise.all(NAMES.map((name) => open(name, name === 'n3' ? 'wrong' : 'right')))
  await Promise.all(nodes.map((node) => node.ready()))
  const [first, , third] = nodes
  await (first!.plugin('biased' as never) as { write(): Promise<unknown> }).write()
  let closed: Closed | undefined
  void third!.closed.then((how) => (closed = how))
  for (let i = 0; i <= COMPARE_EVERY; i++) {
    // The third node may be the leader, and stop before it confirms a write.
    await first!.put('k', i).catch(({ outcome }) => assert.equal(outcome, 'unknown'))
  }
  await until('the node has closed', () => closed !== undefined)
  const error = closed!.error as Error & { code: string }
  assert.equal(error.code, 'DIVERGED')
  assert.match(error.message, new RegExp(`at index ${COMPARE_EVERY} `))
  assert.equal(nodeExitCodeOf(error), 3)
  assert.ok(await first!.put('on', 1), 'the other nodes continue')

  const refused = await rejection(open('n3', 'right'))
  assert.match(refused.message, /n3 is quarantined: at index \d+ /)
  const run = commands(t, dir)
  const checked = await run(['fsck', join(dir, 'n3'), '--no-load'])
  assert.deepEqual([checked.code, /DIVERGED/.test(checked.stdout)], [3, true])
  const recovered = await run(['recover', join(dir, 'n3'), '--yes'])
  assert.deepEqual([recovered.code, recovered.stderr.startsWith('DIVERGED')], [3, true])

  wipe('n3')
  const again = await open('n3', 'right')
  await again.ready()
  await until('n3 votes', async () => (await rolesOf(first!))['voters']!.includes('n3'))
  assert.equal(await again.get('on'), 1)
})

test('H82: the first command of a plugin waits until every member has the plugin; a node without it then stops', async (t) => {
  const { start } = await localCluster(t, NAMES)
  const open = (name: string): Promise<Concord> =>
    start(name, { use: [biased('all the same')], plugins: { biased: true } as never })
  const nodes = [await open('n1'), await open('n2')]
  const write = (): Promise<unknown> =>
    (nodes[0]!.plugin('biased' as never) as { write(): Promise<unknown> }).write()
  const refusal = {
    code: 'SLICE_MISSING',
    outcome: 'not-applied',
    message: /n3 cannot apply its commands \(version 1\): it does not have the plugin/,
  }
  const beforeFounding = assert.rejects(write(), refusal)
  nodes.push(await start('n3'))
  await Promise.all(nodes.map((node) => node.ready()))
  await beforeFounding
  await assert.rejects(write(), refusal)
  await nodes[2]!.close()
  await assert.rejects(write(), { code: 'NOT_READY', message: /every member has to confirm .*; n3: / })
  const third = await open('n3')
  await third.ready()
  assert.equal(await write(), 'all the same')

  await third.close()
  const without = await start('n3').catch((error: Error) => error)
  let error = without instanceof Error ? without : undefined
  if (!(without instanceof Error)) {
    void without.closed.then((how) => (error = how.error))
    await until('the node has failed', () => error !== undefined)
  }
  assert.match(error!.message, /needs the plugin "biased".*plugins: \{ 'biased': true \}/s)
  assert.equal(nodeExitCodeOf(error), 2)
  assert.ok(await nodes[0]!.put('on', 1))
})

test('peers without authentication are reported as unsafe', async (t) => {
  const { start } = await localCluster(t, ['n1', 'n2'])
  const [open, closed] = [await start('n1', { cluster: { secret: undefined } }), await start('n2')]
  assert.match((await open.status()).unsafe.join(), /neither authenticated nor encrypted/)
  assert.deepEqual((await closed.status()).unsafe, [])
})
