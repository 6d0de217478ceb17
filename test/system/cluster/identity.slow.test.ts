/**
 * The identity of a node, its name and its directory: what happens when that is wiped, copied, or an older
 * copy.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { nodeExitCodeOf } from '../../../runtime/cli/failure.ts'
import type { Concord } from '../../../runtime/index.ts'
import { decodeIdentity, encodeIdentity } from '../../../runtime/storage/file/identity.ts'
import { identityPath } from '../../../runtime/storage/file/layout.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'
import { until } from '../../support/until.ts'
import { rolesOf, localCluster, makeLeader } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

const idOf = async (node: Concord): Promise<string> => (await node.status()).node.id

/** Until `node`'s own incarnation is a voter, and no other of its name is a member. */
async function isVoter(asked: Concord, node: Concord): Promise<void> {
  const { id, name } = (await node.status()).node
  await until('the member has its role', async () => {
    const members = await asked.cluster.members()
    const [only, ...others] = members.filter((member) => member.name === name)
    return others.length === 0 && only?.id === id && only.role === 'voter'
  })
}

test('H44: a node with a wiped directory is another incarnation, and replaces the lost one', async (t) => {
  const { startAll, start, wipe } = await localCluster(t, NAMES)
  const [first, , third] = (await startAll()) as [Concord, Concord, Concord]
  await first.put('a', 1)
  const lost = await idOf(third)
  await third.close()
  wipe('n3')
  const again = await start('n3')
  assert.notEqual(await idOf(again), lost)
  await isVoter(first, again)
  assert.equal(await again.get('a'), 1)
  assert.deepEqual(await rolesOf(first), { voters: NAMES, learners: [] })
})

test('H44: nodes in memory, restarted one after another, are new incarnations each time, and no data is lost', async (t) => {
  const { startAll, start } = await localCluster(t, NAMES, { storage: 'memory' })
  const nodes = await startAll()
  await nodes[0]!.put('a', 1)
  const before = await Promise.all(nodes.map(idOf))
  for (const [at, name] of NAMES.entries()) {
    await nodes[at]!.close()
    nodes[at] = await start(name)
    // By the log of the one that stays: the next one to be closed may be the only other one that has the change.
    await isVoter(nodes[(at + 2) % 3]!, nodes[at])
  }
  for (const node of nodes) assert.equal(await node.get('a'), 1)
  for (const id of await Promise.all(nodes.map(idOf))) assert.ok(!before.includes(id), id)
})

test('H44: a second node with the name of a running member is refused, also while that member restarts', async (t) => {
  const { start, members, logOf } = await localCluster(t, [...NAMES, 'elsewhere'])
  const three = Object.fromEntries(NAMES.map((name) => [name, members[name]!]))
  const nodes = await Promise.all(NAMES.map((name) => start(name, { cluster: { members: three } })))
  await Promise.all(nodes.map((node) => node.ready()))
  await makeLeader(nodes[0]!, 'n1')
  await nodes[0]!.put('a', 1)
  const real = await idOf(nodes[2]!)
  const elsewhere = members['elsewhere']!
  const stray = await start('n3', {
    storage: 'memory',
    cluster: { members: three, listen: elsewhere, advertise: elsewhere },
  })
  const why = /n3\/\S+ at \S+ cannot join: the name n3 belongs to n3\/\S+ at \S+, which is running/
  for (const name of ['n1', 'n3']) await until('the refusal is logged', () => why.test(logOf(name)))
  await assert.rejects(stray.ready({ timeoutMs: 100 }), { code: 'NOT_READY', message: why })
  await assert.rejects(stray.get('a', { timeoutMs: 100 }), { code: 'NO_LEADER', message: why })
  assert.match((await stray.status()).waitsFor ?? '', why)
  assert.equal((await nodes[0]!.status()).waitsFor, null)
  await nodes[2]!.close()
  await nodes[0]!.put('a', 2)
  const again = await start('n3', { cluster: { members: three } })
  assert.equal(await idOf(again), real)
  await again.ready()
  assert.equal(await again.get('a'), 2)
  assert.deepEqual(await rolesOf(nodes[0]!), { voters: NAMES, learners: [] })
  assert.equal((await stray.status()).leader, null)
})

test('H44: a node at another address with the name of a stopped member waits, and that member returns to its place', async (t) => {
  const { start, members, logOf } = await localCluster(t, [...NAMES, 'elsewhere'])
  const three = { members: Object.fromEntries(NAMES.map((name) => [name, members[name]!])) }
  const nodes = await Promise.all(NAMES.map((name) => start(name, { cluster: three })))
  await Promise.all(nodes.map((node) => node.ready()))
  const real = await idOf(nodes[2]!)
  await nodes[2]!.close()
  const elsewhere = members['elsewhere']!
  const place = { listen: elsewhere, advertise: elsewhere }
  const stray = await start('n3', { storage: 'memory', cluster: { ...three, ...place } })
  const why =
    /cannot join yet: the name n3 belongs to n3\/\S+ at \S+, which may return.*`npx --no-install concord-kv member add/
  await until('the refusal is logged', () => why.test(logOf('n3')))
  const again = await start('n3', { cluster: three })
  assert.equal(await idOf(again), real)
  await again.ready()
  // The second node asks again, and is told that the member answers.
  await until('n3 logs that the member is running', () => logOf('n3').includes('which is running'))
  assert.deepEqual(await rolesOf(nodes[0]!), { voters: NAMES, learners: [] })
  assert.equal((await stray.status()).leader, null)
})

test('H44: a node that has lost its directory and its address replaces the old one after replaceAfterMs of silence', async (t) => {
  const { start, members } = await localCluster(t, [...NAMES, 'elsewhere'])
  const three = {
    members: Object.fromEntries(NAMES.map((name) => [name, members[name]!])),
    replaceAfterMs: 1000,
  }
  const nodes = await Promise.all(NAMES.map((name) => start(name, { cluster: three })))
  await Promise.all(nodes.map((node) => node.ready()))
  await nodes[2]!.close()
  const elsewhere = members['elsewhere']!
  const place = { listen: elsewhere, advertise: elsewhere }
  const next = await start('n3', { storage: 'memory', cluster: { ...three, ...place } })
  await isVoter(nodes[0]!, next)
  assert.deepEqual(await rolesOf(nodes[0]!), { voters: NAMES, learners: [] })
})

test('H44: a copy of a running node’s directory is refused, and both nodes log the reason', async (t) => {
  const { startAll, start, copy, dir, logOf } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await nodes[2]!.close()
  copy('n3', 'copy')
  const first = await start('n3')
  await first.ready()
  await first.put('a', 1)
  // The same identity at another address.
  const second = await start('n3', {
    storage: { dir: join(dir, 'copy') },
    cluster: { listen: '127.0.0.1:0' },
  })
  await until('the refusal is logged', () =>
    /SECOND_RUN.*its data directory is a copy of yours/.test(logOf('n3')),
  )
  await until('the refusal is logged', () => ['n1', 'n2'].some((name) => logOf(name).includes('SECOND_RUN')))
  await assert.rejects(second.get('a', { timeoutMs: 300 }), { outcome: 'not-applied' })
  assert.notEqual((await second.status()).role, 'leader')
  await first.put('a', 2)
  assert.equal(await nodes[0]!.get('a'), 2)
})

/** Of five members, n1 and n3 run, and n1 has refused a second run of n3. */
async function refusedSecondRun(t: TestContext) {
  const { startAll, start, copy, dir, logOf } = await localCluster(t, [...NAMES, 'n4', 'n5'])
  // Two of five elect no leader, so the first run acknowledges nothing that the copy lacks.
  await Promise.all((await startAll()).map((node) => node.close()))
  copy('n3', 'copy')
  const logged = logOf('n3').length
  const refusing = await start('n1')
  const first = await start('n3')
  await until('n1 has admitted the first run', () => logOf('n3').includes('"msg":"connected"', logged))
  const second = await start('n3', {
    storage: { dir: join(dir, 'copy') },
    cluster: { listen: '127.0.0.1:0' },
  })
  const failure = () => second.get('a', { timeoutMs: 100 }).then(String, String)
  await until('errors name the refusal', async () =>
    /refused this node with SECOND_RUN/.test(await failure()),
  )
  const refusalEnded = () =>
    until('errors name only the voters', async () => (await failure()).endsWith('a majority must be running'))
  return { start, refusing, first, second, refusalEnded }
}

test('H44: errors no longer name a refusal once that member has admitted the node', async (t) => {
  const { first, refusalEnded } = await refusedSecondRun(t)
  await first.close()
  await refusalEnded()
})

test('H44: errors no longer name the refusal of a stopped member once the node has had a leader', async (t) => {
  const { start, refusing, first, second, refusalEnded } = await refusedSecondRun(t)
  await refusing.close()
  await first.close()
  const others = [await start('n2'), await start('n4')]
  await second.ready(TIMEOUT_BY_CLOCK)
  await second.put('a', 1, TIMEOUT_BY_CLOCK)
  for (const node of others) await node.close()
  await refusalEnded()
})

test('H44: an older copy of a directory is refused as REGRESSED, and the node can return after a wipe', async (t) => {
  const { startAll, start, copy, wipe, logOf } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await makeLeader(nodes[0]!, 'n1')
  await nodes[2]!.close()
  copy('n3', 'an hour ago')
  const later = await start('n3')
  await later.ready()
  for (let i = 0; i < 5; i++) await later.put('a', i)
  await later.close()
  wipe('n3')
  copy('an hour ago', 'n3')
  const older = await start('n3')
  const why =
    /REGRESSED.*n3\S* has acknowledged entry \d+ of the log, and has it only up to entry \d+: its data is an older copy/
  await until('the refusal is logged', () => why.test(logOf('n1')))
  await until('the refusal is logged', () => why.test(logOf('n3')))
  await assert.rejects(older.get('a', { timeoutMs: 300 }), {
    code: 'NO_LEADER',
    outcome: 'not-applied',
    message: /A member has refused this node with REGRESSED: .*its data is an older copy/,
  })
  assert.equal(await nodes[1]!.get('a'), 4)
  await older.close()
  wipe('n3')
  const anew = await start('n3')
  await isVoter(nodes[0]!, anew)
  assert.equal(await anew.get('a'), 4)
})

test('H44: the errors of an older copy still name its refusal after another member has admitted it', async (t) => {
  const { startAll, start, copy, wipe, logOf } = await localCluster(t, [...NAMES, 'n4', 'n5'])
  const nodes = await startAll()
  await makeLeader(nodes[0]!, 'n1')
  // n5 does not learn of the later writes. Without n4, each of them needs the acknowledgement of n3.
  for (const node of nodes.slice(3)) await node.close()
  copy('n3', 'an hour ago')
  for (let i = 0; i < 5; i++) await nodes[2]!.put('a', i)
  await nodes[2]!.close()
  wipe('n3')
  copy('an hour ago', 'n3')
  const older = await start('n3')
  await until('the refusal is logged', () => logOf('n3').includes('REGRESSED'))
  for (const node of nodes.slice(0, 2)) await node.close()
  const logged = logOf('n3').length
  await start('n5')
  await until('n5 has admitted the copy', () =>
    /"peer":"n5\/.*"msg":"connected"/.test(logOf('n3').slice(logged)),
  )
  await assert.rejects(older.get('a', { timeoutMs: 300 }), {
    code: 'NO_LEADER',
    message: /A member has refused this node with REGRESSED/,
  })
})

test('H44: an older copy is refused without the leader that knew it, and elects no other; the rest go on with a majority', async (t) => {
  const { startAll, start, copy, wipe, logOf } = await localCluster(t, NAMES)
  const [first, second, third] = (await startAll()) as [Concord, Concord, Concord]
  await makeLeader(first, 'n1')
  // As a backup of the volume does it, while the node runs.
  copy('n3', 'an hour ago')
  for (let i = 0; i < 5; i++) await third.put('a', i)
  await third.close()
  await first.close()
  wipe('n3')
  copy('an hour ago', 'n3')
  const older = await start('n3')
  const why =
    /REGRESSED.*n3\S* has acknowledged entry \d+ of the log, and has it only up to entry \d+: its data is an older copy/
  await until('the refusal is logged', () => why.test(logOf('n2')) && why.test(logOf('n3')))
  // It may stay leader for a moment, by the responses of the first one.
  await until('the leader is lost', async () => (await second.status()).leader === null)
  await assert.rejects(second.get('a', { timeoutMs: 1000 }), { outcome: 'not-applied' })
  const again = await start('n1')
  await again.ready()
  assert.equal(await second.get('a'), 4)
  assert.equal((await older.status()).leader, null)
  await older.close()
  wipe('n3')
  const anew = await start('n3')
  await isVoter(again, anew)
  assert.equal(await anew.get('a'), 4)
})

test('H44: an older copy is refused after all nodes were stopped, and the others go on as the members that they are', async (t) => {
  const { startAll, start, copy, wipe, logOf } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await makeLeader(nodes[0]!, 'n1')
  copy('n3', 'an hour ago')
  for (let i = 0; i < 5; i++) await nodes[2]!.put('a', i)
  for (const node of nodes.toReversed()) await node.close()
  wipe('n3')
  copy('an hour ago', 'n3')
  const [first, second, third] = await Promise.all(NAMES.map((name) => start(name)))
  await until('the refusal is logged', () =>
    ['n1', 'n2'].every((name) => /REGRESSED.*its data is an older copy/.test(logOf(name))),
  )
  assert.equal(await first!.get('a'), 4)
  assert.equal(await second!.get('a'), 4)
  assert.equal((await third!.status()).leader, null)
  assert.doesNotMatch(logOf('n3'), /"msg":"n[12]\/\S+ has acknowledged/)
})

for (const acceptLoss of [false, true]) {
  const how = acceptLoss ? 'whose loss an operator has accepted' : 'that is in doubt'
  test(`H44: after a power loss with a relaxed fsync a member ${how} is admitted by another leader, and votes again`, async (t) => {
    const storage = (name: string) => ({ storage: { dir: join(dir, name), fsync: 'never' as const } })
    const { dir, startAll, start, copy, wipe, logOf } = await localCluster(t, NAMES)
    const nodes = await startAll()
    await makeLeader(nodes[0]!, 'n1')
    await nodes[2]!.close()
    const third = await start('n3', storage('n3'))
    // The first write after a clean stop waits for the disk in every mode.
    await third.put('a', -1)
    copy('n3', 'on the disk')
    for (let i = 0; i < 5; i++) await third.put('a', i)
    await third.close()
    await makeLeader(nodes[0]!, 'n2')
    wipe('n3')
    copy('on the disk', 'n3')
    startedBeforeThisBoot(join(dir, 'n3'))
    const back = await start('n3', { ...storage('n3'), acceptLoss })
    await back.ready()
    assert.equal(await back.get('a'), 4)
    await until('the member is no longer in doubt', async () =>
      (await back.status()).unsafe.every((each) => !each.includes('in doubt')),
    )
    assert.doesNotMatch(logOf('n3'), /REGRESSED/)
    // It is a voter: with the second node gone, a leader needs its vote.
    await nodes[1]!.close()
    assert.equal(await back.get('a'), 4)
  })
}

test('H44: an older copy that was made after an accepted loss is refused, though the leader has not changed', async (t) => {
  const { dir, startAll, start, copy, wipe, logOf } = await localCluster(t, NAMES)
  const relaxed = { storage: { dir: join(dir, 'n3'), fsync: 'never' as const } }
  const nodes = await startAll()
  await makeLeader(nodes[0]!, 'n1')
  await nodes[2]!.close()
  const third = await start('n3', relaxed)
  await third.put('a', 0)
  copy('n3', 'on the disk')
  await third.close()
  wipe('n3')
  copy('on the disk', 'n3')
  startedBeforeThisBoot(join(dir, 'n3'))
  const accepted = await start('n3', { ...relaxed, acceptLoss: true })
  await accepted.put('a', 1)
  copy('n3', 'after the loss')
  for (let i = 2; i < 5; i++) await accepted.put('a', i)
  await accepted.close()
  assert.doesNotMatch(logOf('n3'), /REGRESSED/)
  wipe('n3')
  copy('after the loss', 'n3')
  await start('n3', relaxed)
  await until('the refusal is logged', () => /REGRESSED.*its data is an older copy/.test(logOf('n3')))
})

test('H61: data of one cluster does not start under the name of another, and the cluster goes on', async (t) => {
  const { startAll, start } = await localCluster(t, NAMES)
  const [first, , third] = (await startAll()) as [Concord, Concord, Concord]
  await third.close()
  const renamed = start('n3', { cluster: { name: 'other' } })
  const message = /^cluster\.name: found "other", expected "test", the cluster that \S+n3 belongs to$/
  await assert.rejects(renamed, (error: Error) => {
    assert.match(error.message, message)
    assert.equal(nodeExitCodeOf(error), 2)
    return true
  })
  const again = await start('n3')
  await first.put('a', 1)
  assert.equal(await again.get('a'), 1)
})

/** Makes a stopped node's data look as if its machine had lost power since the node started. */
function startedBeforeThisBoot(data: string): void {
  const path = identityPath(data)
  const content = decodeIdentity(readFileSync(path), path)
  writeFileSync(path, encodeIdentity({ ...content, run: { ...content.run!, bootId: 'an earlier boot' } }))
}
