/** `ctx.membership`, through a plugin that has no policy: each test takes the steps itself. */
import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import {
  type Context,
  type ManagedMember,
  type MembershipControl,
  type MembershipStep,
  definePlugin,
} from '../../../engine/plugin.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

type Names = { readonly [Move in 'promote' | 'demote' | 'remove']?: readonly string[] }

const refusal = (reason: string) => ({ code: 'CHANGE_REFUSED', details: { reason } })

function manualPlugin(name: string, onSetup: (ctx: Context) => void) {
  return definePlugin({ name, version: '1.0.0', apiVersion: 1, managesMembers: true, setup: onSetup })
}

async function managedCluster(t: TestContext, options: TestClusterOptions = {}) {
  const contexts = new Map<string, Context>()
  const calls: string[] = []
  /** The roles that the listener of a leader has seen, each time that it was called. */
  const seen: string[] = []
  const manual = manualPlugin('manual', (ctx) => {
    contexts.set(ctx.node.id, ctx)
    ctx.telemetry.on('call.finished', ({ operation, effect, caller, target, code }) => {
      if (effect === 'cluster') calls.push(`${caller} ${operation} ${target?.split('/')[0]} ${code}`)
    })
    ctx.membership!.onChange(() => {
      const { isLeader, members } = ctx.membership!.view()
      if (isLeader) seen.push(members.map((one) => `${one.name}:${one.role}:${one.operatorChoice}`).join())
    })
  })
  /** A node gets the plugins that this object has at its start. */
  const plugins = { manual: true }
  const cluster = await testCluster({
    ...options,
    config: { use: [manual], plugins } as TestClusterOptions['config'],
  })
  t.after(() => cluster.close())
  const leading = async (): Promise<MembershipControl> =>
    contexts.get((await cluster.leader()).name)!.membership!
  const member = async (name: string): Promise<ManagedMember> =>
    (await leading()).view().members.find((one) => one.name === name)!
  const stepOf = (control: MembershipControl, names: Names): MembershipStep => {
    const { index, members } = control.view()
    const ids = (some: readonly string[] = []) =>
      some.map((name) => members.find((one) => one.name === name)!.id)
    return {
      expected: index,
      promote: ids(names.promote),
      demote: ids(names.demote),
      remove: ids(names.remove),
    }
  }
  const step = async (names: Names): Promise<void> => {
    const control = await leading()
    await cluster.settle(control.change(stepOf(control, names)))
  }
  const lead = async (name: string): Promise<void> => {
    await cluster.settle((await leading()).transferLeadership((await member(name)).id))
    assert.equal((await cluster.leader()).name, name)
  }
  const join = async (name: string, zone?: string) => {
    const { db } = await cluster.start(name, { zone })
    await db.ready({ timeoutMs: 30_000 })
    return db
  }
  const voters = async (): Promise<string[]> =>
    (await leading())
      .view()
      .members.flatMap(({ name, role }) => (role === 'voter' ? [name] : []))
      .sort()
  await lead('n1')
  await cluster.until(async () => (await leading()).view().members.every(({ isCaughtUp }) => isCaughtUp))
  calls.length = 0
  return { cluster, contexts, plugins, calls, seen, leading, member, stepOf, step, lead, join, voters }
}

describe('a plugin that manages the members', () => {
  test('has no ctx.membership without a cluster', async (t) => {
    const found: unknown[] = []
    const manual = manualPlugin('manual', (ctx) => void found.push(ctx.membership))
    await memoryNode(t, { use: [manual], plugins: { manual: true } } as object)
    assert.deepEqual(found, [undefined])
  })

  test('cannot be on beside another one', async () => {
    const use = ['one', 'two'].map((name) => manualPlugin(name, () => undefined))
    await assert.rejects(resolveConfig({ use, plugins: { one: true, two: true } } as object), {
      message: /plugins\.two: it manages the members of the cluster, and so does plugins\.one/,
    })
  })

  test('sees the zones and the wanted voters, and the leader promotes no learner by itself', async (t) => {
    const { cluster, contexts, leading, join, voters } = await managedCluster(t, {
      voters: 5,
      zones: ['a', 'b', 'c'],
    })
    await join('n4', 'd')
    await join('n5')
    await cluster.advance(500)
    assert.deepEqual(await voters(), ['n1', 'n2', 'n3'])
    const { members, wantedVoters } = (await leading()).view()
    assert.deepEqual(
      members.map(({ zone }) => zone),
      ['a', 'b', 'c', 'd', undefined],
    )
    const figures = contexts.get('n1')!.figures()
    assert.deepEqual([wantedVoters, figures.raft.wantedVoters], [5, 5])
    assert.deepEqual(
      figures.members.map(({ isCaughtUp }) => isCaughtUp),
      [null, true, true, true, true],
    )
  })

  test('promotes, demotes and removes in one change, which is reported and is no choice of an operator', async (t) => {
    const { cluster, calls, seen, leading, step, join, voters } = await managedCluster(t)
    await join('n4')
    await join('n5')
    cluster.crash('n3')
    const before = (await leading()).view().index
    await step({ promote: ['n4', 'n5'], demote: ['n2'], remove: ['n3'] })
    // The joint membership, and the final one.
    assert.equal((await leading()).view().index, before + 2)
    assert.equal(seen.at(-1), 'n1:voter:undefined,n4:voter:undefined,n5:voter:undefined,n2:learner:undefined')
    assert.deepEqual(calls, [
      'plugin cluster.promote n4 OK',
      'plugin cluster.promote n5 OK',
      'plugin cluster.demote n2 OK',
      'plugin cluster.removeMember n3 OK',
    ])
    await step({ promote: ['n2'] })
    assert.deepEqual(await voters(), ['n1', 'n2', 'n4', 'n5'])
  })

  test('H110: is refused a step that needs members which were killed a moment ago', async (t) => {
    const { cluster, step, join, voters } = await managedCluster(t)
    await join('n4')
    cluster.crash('n3')
    cluster.crash('n4')
    await assert.rejects(step({ promote: ['n4'], demote: ['n2'] }), refusal('noQuorum'))
    assert.deepEqual(await voters(), ['n1', 'n2', 'n3'])
    await cluster.node('n2').db.put('served', 1)
  })

  test('is refused a step that is outdated, invalid or unsafe', async (t) => {
    const { cluster, contexts, calls, leading, stepOf, step, join, voters } = await managedCluster(t)
    const control = await leading()
    const outdated = stepOf(control, { demote: ['n2'] })
    await join('n4')
    await assert.rejects(cluster.settle(control.change(outdated)), refusal('changedMeanwhile'))
    await assert.rejects(step({ demote: ['n1'] }), refusal('invalid'))
    const stranger = { ...stepOf(control, {}), promote: ['nobody'] }
    await assert.rejects(cluster.settle(control.change(stranger)), refusal('invalid'))
    await assert.rejects(step({ demote: ['n2'], remove: ['n2'] }), {
      code: 'INVALID_ARGUMENT',
      message: /step\.remove\[0\]/,
    })
    await assert.rejects(contexts.get('n2')!.membership!.change(stepOf(control, { promote: ['n4'] })), {
      code: 'NOT_LEADER',
    })
    cluster.crash('n4')
    await cluster.advance(1100)
    await assert.rejects(step({ promote: ['n4'] }), refusal('notCaughtUp'))
    cluster.crash('n3')
    await cluster.advance(1100)
    await assert.rejects(step({ demote: ['n2'] }), refusal('noQuorum'))
    assert.deepEqual([await voters(), calls], [['n1', 'n2', 'n3'], []])
  })

  test('does not keep six nodes from joining at once while it takes step after step', async (t) => {
    const { cluster, leading, stepOf, member, join } = await managedCluster(t)
    const control = await leading()
    let isJoining = true
    let steps = 0
    const churn = async (): Promise<void> => {
      if (!isJoining) return
      const isVoter = control.view().members.some(({ name, role }) => name === 'n3' && role === 'voter')
      await control.change(stepOf(control, isVoter ? { demote: ['n3'] } : { promote: ['n3'] })).then(
        () => steps++,
        (error: { details: object }) => assert.deepEqual(error.details, { reason: 'changedMeanwhile' }),
      )
      await churn()
    }
    const names = ['a', 'b', 'c', 'd', 'e', 'f']
    const startMs = cluster.now
    const joined = Promise.all(names.map((name) => join(name))).finally(() => (isJoining = false))
    await cluster.settle(Promise.all([joined, churn()]))
    assert.ok(
      steps > 0 && cluster.now - startMs < 2000,
      `${steps} steps in ${cluster.now - startMs} simulated ms`,
    )
    for (const name of names) assert.equal((await member(name)).isCaughtUp, true)
  })
})

describe('a node whose members are managed', () => {
  test('can take a vote as soon as its status or its event says that it is ready', async (t) => {
    const { cluster, leading, member, step } = await managedCluster(t)
    const writer = cluster.node('n1').db
    await Promise.all(Array.from({ length: 40 }, (_, at) => writer.put(`key/${at}`, 'x'.repeat(50_000))))
    await writer.cluster.snapshot()
    const control = await leading()
    const { db } = await cluster.start('n4')
    const atEvent: unknown[] = []
    db.on('ready', () => atEvent.push(control.view().members.find(({ name }) => name === 'n4')?.isCaughtUp))
    while (!(await db.status()).ready) await writer.put('steady', 1)
    assert.equal((await member('n4')).isCaughtUp, true)
    await step({ promote: ['n4'] })
    assert.deepEqual(atEvent, [true])
  })

  test('is ready under a leader without the plugin, and a member without the plugin can be promoted', async (t) => {
    const { cluster, plugins, member, step, lead, join, voters } = await managedCluster(t)
    plugins.manual = false
    await join('plain')
    await cluster.until(async () => (await member('plain')).isCaughtUp)
    await step({ promote: ['plain'], demote: ['n3'] })
    assert.deepEqual(await voters(), ['n1', 'n2', 'plain'])
    await lead('plain')
    plugins.manual = true
    assert.equal((await (await join('n4')).status()).ready, true)
  })
})

describe("an operator's choice", () => {
  test('of a learner cannot be overridden by a step', async (t) => {
    const { cluster, member, step } = await managedCluster(t)
    await cluster.node('n2').db.cluster.demote('n3')
    assert.equal((await member('n3')).operatorChoice, 'learner')
    await assert.rejects(step({ promote: ['n3'] }), refusal('staysLearner'))
  })

  test('of a voter is seen with the vote, outlasts leaders and restarts, and ends with the vote', async (t) => {
    const { cluster, seen, member, step, lead, join } = await managedCluster(t)
    await join('n4')
    await cluster.node('n2').db.cluster.promote('n4')
    assert.ok(!seen.some((view) => view.includes('n4:voter:undefined')))
    for (const name of ['n2', 'n3', 'n4']) {
      cluster.crash(name)
      await join(name)
    }
    cluster.crash('n4')
    await lead('n2')
    assert.equal((await member('n4')).operatorChoice, 'voter')
    await join('n4')
    await step({ demote: ['n4'] })
    await step({ promote: ['n4'] })
    await cluster.advance(200)
    await lead('n3')
    await cluster.advance(200)
    assert.equal((await member('n4')).operatorChoice, undefined)
  })
})
