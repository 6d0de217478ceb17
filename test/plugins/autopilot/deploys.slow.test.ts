/**
 * Deploys and failures in a simulated cluster. Every new instance has a new name and an empty disk.
 * test/system/cluster/managed/leaving-simulated.slow.test.ts has the deploys in which most instances stop at once.
 */
import assert from 'node:assert/strict'
import { type TestContext, describe, test } from 'node:test'
import { type AutopilotReport, autopilot } from '../../../plugins/autopilot/index.ts'
import { builtins } from '../../../plugins/index.ts'
import {
  type TestCluster,
  type TestClusterOptions,
  pluginConformance,
  testCluster,
} from '../../../runtime/testing/index.ts'

const FOUNDERS = ['n1', 'n2', 'n3']

/** Three founders, which have stored a value. */
async function founded(
  t: TestContext,
  options: TestClusterOptions = {},
  plugins: object = {},
): Promise<TestCluster> {
  const config = { plugins: { autopilot: { ephemeral: true }, ...plugins } }
  const cluster = await testCluster({ discovery: true, config, ...options })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('count', 0)
  return cluster
}

async function add(cluster: TestCluster, names: readonly string[], zone?: string): Promise<void> {
  for (const name of names) await (await cluster.start(name, { zone })).db.ready({ timeoutMs: 60_000 })
}

/** Ends the instances together and in order, and takes their disks away. */
const retire = (cluster: TestCluster, names: readonly string[]): Promise<unknown> =>
  Promise.all(names.map((name) => cluster.stop(name).then(() => cluster.remove(name))))

/** The sorted names of the members with this role, or of all, as the leader has them. */
async function namesOf(cluster: TestCluster, role?: 'voter' | 'learner'): Promise<string[]> {
  const { members } = await (await cluster.leader()).db.status()
  return members.flatMap((member) => (role === undefined || member.role === role ? [member.name] : [])).sort()
}

const untilNames = (
  cluster: TestCluster,
  role: 'voter' | undefined,
  names: readonly string[],
): Promise<void> =>
  cluster.until(async () => (await namesOf(cluster, role)).join() === names.toSorted().join())

const untilVotes = (cluster: TestCluster, count: number): Promise<void> =>
  cluster.until(async () => (await namesOf(cluster, 'voter')).length === count)

const reportOf = async (cluster: TestCluster): Promise<AutopilotReport> =>
  (await (await cluster.leader()).db.status()).reports['autopilot'] as AutopilotReport

const followerOf = async (cluster: TestCluster): Promise<string> => {
  const { name: leader } = await cluster.leader()
  return (await namesOf(cluster, 'voter')).find((name) => name !== leader)!
}

/** The survivors are the only members in the end, have the value, and accept a write. */
async function assertSurvived(cluster: TestCluster, survivors: readonly string[]): Promise<void> {
  const { db } = cluster.node(survivors[0]!)
  await cluster.leader()
  assert.equal(await db.get('count'), 0)
  await db.put('count', 1)
  await untilNames(cluster, undefined, survivors)
}

const REMOVES_SOON = { autopilot: { ephemeral: true, failoverMs: 1000, removeAfterMs: 1000 } }

describe('a cluster with the autopilot survives', () => {
  test('a rolling deploy of three', async (t) => {
    const cluster = await founded(t, {}, { ...REMOVES_SOON, coordination: true })
    for (const old of FOUNDERS) {
      await add(cluster, [`new-${old}`])
      await retire(cluster, [old])
      assert.ok(!(await namesOf(cluster, 'voter')).includes(old))
    }
    await assertSurvived(cluster, ['new-n1', 'new-n2', 'new-n3'])
  })

  test('a deploy of six, two at a time', async (t) => {
    const cluster = await founded(t, {}, REMOVES_SOON)
    await add(cluster, ['n4', 'n5', 'n6'])
    const next = []
    for (const pair of [1, 3, 5].map((first) => [`n${first}`, `n${first + 1}`])) {
      next.push(...pair.map((old) => `new-${old}`))
      await add(cluster, next.slice(-2))
      await retire(cluster, pair)
    }
    await assertSurvived(cluster, next)
    await untilVotes(cluster, 5)
  })

  test('the loss of three voters of five instances, one after another', async (t) => {
    const cluster = await founded(t, { voters: 3 }, REMOVES_SOON)
    await add(cluster, ['n4', 'n5'])
    for (const [lost, voters] of [
      ['n1', ['n2', 'n3', 'n5']],
      ['n2', ['n3', 'n4', 'n5']],
    ] as const) {
      cluster.remove(lost)
      await untilNames(cluster, 'voter', voters)
      // Wait until the change is committed: before that, a kill also counts against the old voters.
      await cluster.node('n5').db.put('count', 0)
    }
    cluster.remove('n3')
    await cluster.leader()
    assert.equal(await cluster.node('n5').db.get('count'), 0)
    await cluster.node('n5').db.put('count', 1)
  })

  test('the loss of two voters of five at once, and then of a third', async (t) => {
    const cluster = await founded(t, {}, REMOVES_SOON)
    await add(cluster, ['n4', 'n5'])
    await cluster.until(async () => (await reportOf(cluster)).failuresTolerated === 2)
    cluster.remove('n1')
    cluster.remove('n2')
    await assertSurvived(cluster, ['n3', 'n4', 'n5'])
    cluster.remove('n3')
    await cluster.leader()
    await cluster.node('n5').db.put('count', 2)
  })

  test('a stop of all instances, which return with their disks', async (t) => {
    const cluster = await founded(t)
    const { term } = await cluster.node('n1').db.status()
    await Promise.all(FOUNDERS.map((name) => cluster.stop(name)))
    await Promise.all(FOUNDERS.map((name) => cluster.start(name)))
    await assertSurvived(cluster, FOUNDERS)
    await untilNames(cluster, 'voter', FOUNDERS)
    const elections = (await cluster.node('n1').db.status()).term - term
    assert.ok(elections <= 5, `leadership has circled among the leaving members: ${elections} elections`)
  })

  test('the loss of the zone in which it was founded', async (t) => {
    const cluster = await founded(t, { zones: ['x'], voters: 3 }, REMOVES_SOON)
    await add(cluster, ['y1'], 'y')
    await add(cluster, ['z1'], 'z')
    await cluster.until(async () => (await namesOf(cluster, 'voter')).slice(1).join() === 'y1,z1')
    await cluster.node('y1').db.put('count', 0)
    for (const name of FOUNDERS) cluster.remove(name)
    await cluster.leader()
    await cluster.node('z1').db.put('count', 1)
  })
})

describe('the autopilot', () => {
  test('does not promote a member that an operator has demoted, nor demote one that was promoted', async (t) => {
    const cluster = await founded(t)
    await add(cluster, ['n4'])
    const { db } = await cluster.leader()
    await db.cluster.promote('n4')
    await untilVotes(cluster, 3)
    assert.ok((await namesOf(cluster, 'voter')).includes('n4'))
    const demoted = await followerOf(cluster)
    await db.cluster.demote(demoted)
    await add(cluster, ['n5'])
    await cluster.advance(3000)
    assert.equal((await namesOf(cluster, 'voter')).length, 3)
    assert.ok((await namesOf(cluster, 'learner')).includes(demoted))
  })

  test('reports each step with its reason, to all members and as a metric', async (t) => {
    const cluster = await founded(t)
    await add(cluster, ['n4'])
    const leader = await cluster.leader()
    const lost = await followerOf(cluster)
    cluster.crash(lost)
    await cluster.advance(2000)
    const waiting = await reportOf(cluster)
    assert.deepEqual([waiting.failuresTolerated, waiting.wantedVoters, waiting.steps], [0, 3, []])
    await cluster.until(async () => (await reportOf(cluster)).steps.length > 0)

    const seen = (await cluster.node('n4').db.cluster.status()).find((member) => member.leader)
    const { failuresTolerated, steps, members } = seen!.state!.reports!['autopilot'] as AutopilotReport
    assert.deepEqual([failuresTolerated, steps.length, members.length], [1, 1, 4])
    assert.partialDeepStrictEqual(steps[0], { kind: 'replace', members: ['n4', lost], result: 'ok' })
    assert.match(steps[0]!.reason, new RegExp(`^${lost} has been silent for 3`))
    assert.equal(leader.metric('concord_autopilot_steps_total', { kind: 'replace', result: 'ok' }), 1)
    assert.equal(leader.metric('concord_autopilot_failures_tolerated'), 1)
    assert.equal(leader.metric('concord_autopilot_blocked'), 0)
    assert.equal(cluster.node('n4').metric('concord_autopilot_failures_tolerated'), undefined)
    // A follower has no figure until it learns that the change is committed.
    const ofFollower = async () =>
      (await cluster.node('n4').db.status()).reports['autopilot'] as AutopilotReport
    await cluster.until(async () => (await ofFollower()).failuresTolerated !== null)
    assert.partialDeepStrictEqual(await ofFollower(), { failuresTolerated: 1, wantedVoters: null })
  })

  test('takes no step after a stall of the whole cluster', async (t) => {
    const cluster = await founded(t, {}, REMOVES_SOON)
    await add(cluster, ['n4'])
    for (const { name } of cluster.nodes) cluster.pause(name)
    await cluster.advance(120_000)
    for (const { name } of cluster.nodes) cluster.resume(name)
    await cluster.advance(3000)
    assert.deepEqual(await namesOf(cluster, 'voter'), FOUNDERS)
    assert.deepEqual(await namesOf(cluster, 'learner'), ['n4'])
  })

  test('moves votes beside auth, without a token', async (t) => {
    const cluster = await testCluster({ config: { plugins: { autopilot: { ephemeral: true }, auth: true } } })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    await add(cluster, ['n4', 'n5'])
    await cluster.until(() => leader.metric('concord_autopilot_failures_tolerated') === 2)
  })

  test('passes the conformance checks', async () => {
    const plugins = Object.fromEntries(Object.keys(builtins).map((name) => [name, name === 'autopilot']))
    assert.deepEqual(await pluginConformance(autopilot, { config: { plugins }, onSkipped() {} }), [])
  })

  test('has options that are checked', () =>
    assert.rejects(testCluster({ config: { plugins: { autopilot: { ephemeral: true, failoverMs: 0 } } } }), {
      code: 'CONFIG_INVALID',
      message: /plugins\.autopilot\.failoverMs/,
    }))
})
