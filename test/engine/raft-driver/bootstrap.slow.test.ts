/**
 * Founding and joining a cluster, before there is a log: each node belongs to one cluster, whatever messages
 * are lost.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterBootstrap, type BootstrapPorts } from '../../../engine/raft-driver/cluster/bootstrap.ts'
import type { BootstrapPlan } from '../../../engine/raft-driver/cluster/founders.ts'
import { LIST_LAG_MS } from '../../../engine/raft-driver/cluster/founding-protocol.ts'
import {
  decodeJoinRequest,
  encodeAnswer,
  encodeError,
  encodeJoinRequest,
} from '../../../engine/raft-driver/peers/join-messages.ts'
import type { Founding, IdentityStore } from '../../../engine/ports.ts'
import { seeded, seeds } from '../../support/seeds.ts'
import { HeldClock } from '../../support/clock.ts'

/** The contents of a data directory; a new one is a new incarnation. */
class Directory implements IdentityStore {
  readonly name: string
  readonly incarnation: string
  clusterId = ''
  founding: Founding | null = null
  /** The process crashes at the next change, which is not made. */
  dies = false

  constructor(name: string, incarnation: string) {
    this.name = name
    this.incarnation = incarnation
  }

  async update(change: { readonly clusterId?: string; readonly founding?: Founding | null }): Promise<void> {
    if (this.dies) throw new Error('died')
    if (change.founding !== undefined) this.founding = change.founding
    if (change.clusterId !== undefined) this.clusterId = change.clusterId
  }
}

interface Node {
  readonly directory: Directory
  readonly bootstrap: ClusterBootstrap
  readonly problems: string[]
  joined: boolean
}

/** Nodes by address; `passes` decides which messages arrive. */
class World {
  readonly clock = new HeldClock()
  readonly nodes = new Map<string, Node>()
  passes: (from: string, to: string) => boolean = () => true
  losesAnswer: (from: string, to: string) => boolean = () => false
  /** Requests to these addresses get no response at all. */
  hangs: (to: string) => boolean = () => false
  /** How long a request, or a response, is under way. */
  delayMs: () => number = () => 0
  random: () => number = () => 0.5
  /** Further ports of the nodes that start from now on. */
  ports: Partial<BootstrapPorts> = {}
  /** Whether a member admits nodes. */
  admits: (name: string) => boolean = () => true
  #ids = 0

  id(): string {
    return `id${++this.#ids}`
  }

  start(name: string, plan: BootstrapPlan, candidates: readonly string[], directory?: Directory): Node {
    const kept = directory ?? new Directory(name, this.id())
    const problems: string[] = []
    const bootstrap: ClusterBootstrap = new ClusterBootstrap({
      clock: this.clock,
      entropy: { random: () => this.random(), id: () => this.id() },
      identity: kept,
      self: { name, incarnation: kept.incarnation, address: name },
      plan,
      candidates: () => candidates,
      call: async (to, request, { deadlineMs }) => {
        const answer = await this.#inTime(this.#ask(name, to, request), deadlineMs)
        // A node that stops closes its connections. Its requests may still arrive, but it gets no answer. Otherwise
        // it would act on the answer, and write to a directory that the restarted node is using.
        if (this.nodes.get(name)?.bootstrap !== bootstrap) throw new Error('closed')
        return answer
      },
      waitsFor: (problem) => problems.push(problem),
      nameTaken: (problem) => problems.push(problem),
      ...this.ports,
    })
    const node = { directory: kept, bootstrap, problems, joined: false }
    this.nodes.set(name, node)
    void bootstrap.run().then(
      () => (node.joined = true),
      () => undefined,
    )
    return node
  }

  stop(name: string): Directory {
    const { bootstrap, directory } = this.nodes.get(name)!
    bootstrap.stop()
    this.nodes.delete(name)
    return directory
  }

  async #ask(from: string, to: string, request: Uint8Array): Promise<Uint8Array> {
    await this.#underWay()
    if (this.hangs(to)) return new Promise(() => {})
    const node = this.nodes.get(to)
    if (node === undefined || !this.passes(from, to)) throw new Error('unreachable')
    const answer = await answered(node, request, this.admits(to))
    await this.#underWay()
    if (this.losesAnswer(from, to)) throw new Error('lost')
    return answer
  }

  /** A timeout of the caller does not cancel the request. */
  #inTime<T>(work: Promise<T>, deadlineMs: number): Promise<T> {
    const late = new Promise<never>((_, reject) => {
      this.clock.after(deadlineMs - this.clock.nowMs, () => reject(new Error('late')))
    })
    return Promise.race([work, late])
  }

  #underWay(): Promise<void> {
    const delayMs = this.delayMs()
    return new Promise((resolve) => {
      if (delayMs === 0) this.clock.soon(resolve)
      else this.clock.after(delayMs, resolve)
    })
  }
}

async function answered(
  { bootstrap, directory }: Node,
  bytes: Uint8Array,
  admits: boolean,
): Promise<Uint8Array> {
  try {
    const request = decodeJoinRequest(bytes)
    if (request.kind === 'who') return encodeAnswer(bootstrap.describe())
    if (request.kind === 'accept') await bootstrap.acceptor.accept(request.founding)
    else if (request.kind === 'witness') await bootstrap.acceptor.accept(request.founding, request.node)
    else if (request.kind === 'founded') await bootstrap.acceptor.founded(request.founding)
    else if (directory.clusterId !== '' && admits) return encodeAnswer({ founding: directory.founding! })
    else throw new Error('not a member')
    return encodeAnswer(undefined)
  } catch (error) {
    return encodeError(error)
  }
}

const names = ['n1', 'n2', 'n3']
const three: BootstrapPlan = { kind: 'members', names }
const clusters = (world: World): string[] =>
  [...world.nodes.values()].map(({ directory }) => directory.clusterId)

test('three founders that know each other found one cluster', async () => {
  const world = new World()
  for (const name of names) world.start(name, three, names)
  await world.clock.advance(2000)
  const [id, ...others] = clusters(world)
  assert.ok(id)
  assert.deepEqual(others, [id, id])
  assert.ok([...world.nodes.values()].every(({ joined }) => joined))
})

test('while a founder is missing no cluster is founded, and the missing one is reported', async () => {
  const world = new World()
  for (const name of ['n1', 'n2']) world.start(name, three, names)
  await world.clock.advance(5000)
  assert.deepEqual(clusters(world), ['', ''])
  assert.deepEqual(world.nodes.get('n1')!.problems, ['n3 to answer'])
  world.start('n3', three, names)
  await world.clock.advance(2000)
  assert.equal(new Set(clusters(world)).size, 1)
  assert.notEqual(clusters(world)[0], '')
})

test('an empty node that finds a cluster joins it', async () => {
  const world = new World()
  for (const name of names) world.start(name, three, names)
  await world.clock.advance(2000)
  const fourth = world.start('n4', { kind: 'members', names: [...names, 'n4'] }, [...names, 'n4'])
  await world.clock.advance(1000)
  assert.equal(fourth.directory.clusterId, clusters(world)[0])
})

test('the expected number of nodes found a cluster, but not while there are twice as many candidates', async () => {
  const world = new World()
  const all = ['a', 'b', 'c', 'd', 'e', 'f']
  const plan: BootstrapPlan = { kind: 'expect', count: 3 }
  for (const name of all) world.start(name, plan, all)
  await world.clock.advance(3000)
  assert.deepEqual(new Set(clusters(world)), new Set(['']))
  assert.match(world.nodes.get('a')!.problems.join(), /6 candidates to become fewer than twice 3/)
  world.stop('f')
  await world.clock.advance(3000)
  assert.equal(new Set(clusters(world)).size, 1)
  assert.equal(world.nodes.get('a')!.directory.founding!.members.length, 3)
  assert.notEqual(clusters(world)[0], '')
})

test('a coordinator that crashes after all have accepted continues with the same cluster after its restart', async () => {
  const world = new World()
  const coordinator = world.start('n1', three, names)
  const update = coordinator.directory.update.bind(coordinator.directory)
  coordinator.directory.update = async (change) => {
    if (change.clusterId !== undefined) throw new Error('died')
    return update(change)
  }
  for (const name of ['n2', 'n3']) world.start(name, three, names)
  await world.clock.advance(2000)
  const accepted = world.nodes.get('n2')!.directory.founding!
  assert.equal(world.nodes.get('n3')!.directory.founding!.id, accepted.id)
  const directory = world.stop('n1')
  directory.update = update
  world.start('n1', three, names, directory)
  await world.clock.advance(2000)
  assert.deepEqual(clusters(world), [accepted.id, accepted.id, accepted.id])
})

test('a founder that has accepted one cluster founds no other, even with overlapping lists', async () => {
  const world = new World()
  const left: BootstrapPlan = { kind: 'members', names: ['n1', 'n2', 'n3'] }
  const right: BootstrapPlan = { kind: 'members', names: ['n3', 'n4', 'n5'] }
  for (const name of ['n1', 'n2', 'n3']) world.start(name, left, ['n1', 'n2', 'n3'])
  for (const name of ['n4', 'n5']) world.start(name, right, ['n3', 'n4', 'n5'])
  await world.clock.advance(5000)
  const ids = new Map([...world.nodes].map(([name, { directory }]) => [name, directory.clusterId]))
  assert.ok(ids.get('n1'))
  assert.deepEqual([ids.get('n2'), ids.get('n3')], [ids.get('n1'), ids.get('n1')])
  // They know n3, which belongs to a cluster by now: they may join it, and found none.
  for (const name of ['n4', 'n5']) assert.ok(['', ids.get('n1')].includes(ids.get(name)))
})

test('a wiped coordinator cannot replace the cluster that it had proposed before', async () => {
  const world = new World()
  for (const name of names) world.start(name, three, names)
  // n2 accepts, but n3 never gets the proposal.
  world.losesAnswer = (_, to) => to === 'n3' && world.nodes.get('n2')!.directory.founding !== null
  world.passes = (_, to) => to !== 'n3' || world.nodes.get('n2')!.directory.founding === null
  await world.clock.advance(1000)
  assert.deepEqual(clusters(world), ['', '', ''])
  assert.ok(world.nodes.get('n2')!.directory.founding)
  world.stop('n1')
  world.passes = () => true
  world.losesAnswer = () => false
  const wiped = world.start('n1', three, names)
  await world.clock.advance(3000)
  assert.equal(wiped.directory.clusterId, '')
  assert.match(wiped.problems.join('\n'), /has accepted to found a cluster with n1\/id1/)
})

test('a late proposal does not replace a later one of the same coordinator', async () => {
  const world = new World()
  const { bootstrap, directory } = world.start('n2', three, [])
  const members = names.map((name) => ({
    name,
    incarnation: name === 'n2' ? directory.incarnation : name,
    address: name,
  }))
  const founding = (attempt: number): Founding => {
    return { id: `f${attempt}`, by: { name: 'n1', incarnation: 'n1' }, attempt, members, foundedAt: 1 }
  }
  await bootstrap.acceptor.accept(founding(1))
  await bootstrap.acceptor.accept(founding(2))
  await assert.rejects(bootstrap.acceptor.accept(founding(1)), /has accepted to found/)
  assert.equal(directory.founding?.id, 'f2')
  bootstrap.stop()
})

test('H44: with late and lost messages, crashes and wiped nodes, no founder of a cluster belongs to another', async () => {
  let founded = 0
  const all = seeds(200, 20)
  for (const seed of all) founded += await chaos(seed)
  assert.ok(founded > all.length / 2, `only ${founded} clusters were founded at all`)
})

/**
 * Overlapping plans, late or lost requests and responses, crashes in the middle of a change, and wiped nodes.
 */
async function chaos(seed: number): Promise<number> {
  const world = new World()
  const random = seeded(seed)
  const pick = <T>(from: readonly T[]): T => from[Math.floor(random() * from.length)]!
  world.random = random
  world.passes = () => random() > 0.05
  world.losesAnswer = () => random() < 0.05
  world.delayMs = () => (random() < 0.7 ? 1 : Math.floor(random() * 1500))
  const all = ['n1', 'n2', 'n3', 'n4', 'n5']
  // Always the same two sets, so that each can succeed; both contain n3.
  const left: BootstrapPlan = { kind: 'members', names: ['n1', 'n2', 'n3'] }
  const right: BootstrapPlan = { kind: 'members', names: ['n3', 'n4', 'n5'] }
  const planOf = (name: string): BootstrapPlan =>
    name < 'n3' || (name === 'n3' && random() < 0.5) ? left : right
  const seenBy = (plan: BootstrapPlan): readonly string[] => (plan.kind === 'members' ? plan.names : all)
  const start = (name: string, directory?: Directory): Node => {
    const plan = planOf(name)
    return world.start(name, plan, seenBy(plan), directory)
  }
  for (const name of all) start(name)
  const belonged = new Map<string, string>()
  for (let step = 0; step < 90; step++) {
    const name = pick(all)
    if (random() < 0.15) world.nodes.get(name)!.directory.dies = true
    await world.clock.advance(Math.floor(random() * 300))
    if (random() < 0.25) {
      const directory = world.stop(name)
      directory.dies = false
      start(name, random() < 0.2 ? undefined : directory)
    }
    checkOne(world, belonged, seed)
  }
  return new Set(belonged.values()).size
}

function checkOne(world: World, belonged: Map<string, string>, seed: number): void {
  for (const { directory } of world.nodes.values()) {
    if (directory.clusterId === '') continue
    const before = belonged.get(directory.incarnation)
    assert.ok(before === undefined || before === directory.clusterId, `seed ${seed}: changed its cluster`)
    belonged.set(directory.incarnation, directory.clusterId)
    for (const { incarnation } of directory.founding!.members) {
      const theirs = belonged.get(incarnation)
      const message = `seed ${seed}: ${incarnation} founded ${directory.clusterId}, and belongs to ${theirs}`
      assert.ok(theirs === undefined || theirs === directory.clusterId, message)
    }
  }
}

const expected: BootstrapPlan = { kind: 'expect', count: 3 }

test('a coordinator abandons its proposal when a node with a lower name appears', async () => {
  const world = new World()
  const all = ['a', 'b', 'c', 'd']
  for (const name of ['b', 'c', 'd']) world.start(name, expected, all)
  // c accepts the proposal of b; d is unreachable for a moment, and gets none.
  world.passes = (_, to) => to !== 'd' || world.nodes.get('c')!.directory.founding === null
  await world.clock.advance(1000)
  assert.equal(world.nodes.get('c')!.directory.founding?.by.name, 'b')
  assert.deepEqual(clusters(world), ['', '', ''])
  world.start('a', expected, all)
  await world.clock.advance(3000)
  world.passes = () => true
  await world.clock.advance(3000)
  const [id, ...others] = clusters(world)
  assert.ok(id, world.nodes.get('a')!.problems.join('\n'))
  assert.deepEqual(others, [id, id, id])
})

test('H44: with more candidates than expected, all found one cluster, whatever messages were lost before', async () => {
  let before = 0
  const all = seeds(80, 16)
  for (const seed of all) before += await unsteady(seed)
  assert.ok(
    before > 0 && before < all.length,
    `${before} of ${all.length} were founded before all were there for good`,
  )
})

/**
 * Nodes start, stop and crash in the middle of a change, and keep their directories; then all of them stay
 * up.
 */
async function unsteady(seed: number): Promise<number> {
  const world = new World()
  const random = seeded(seed)
  world.random = random
  world.passes = () => random() > 0.2
  world.losesAnswer = () => random() < 0.2
  world.delayMs = () => (random() < 0.7 ? 1 : Math.floor(random() * 1500))
  // Fewer than twice the expected number, so that only one cluster is possible.
  const all = ['n1', 'n2', 'n3', 'n4', 'n5'].slice(0, 4 + (seed % 2))
  const directories = new Map(all.map((name) => [name, new Directory(name, world.id())]))
  const belonged = new Map<string, string>()
  for (let step = 0; step < 25; step++) {
    const name = all[Math.floor(random() * all.length)]!
    const directory = directories.get(name)!
    directory.dies = random() < 0.15
    if (world.nodes.has(name)) world.stop(name)
    else world.start(name, expected, all, directory)
    await world.clock.advance(Math.floor(random() * 600))
    checkOne(world, belonged, seed)
  }
  const isEarly = belonged.size > 0
  world.passes = () => true
  world.losesAnswer = () => false
  // A node waits 1 s for an answer, so a later answer is lost too. Messages stay slow, but a round trip now fits.
  world.delayMs = () => (random() < 0.7 ? 1 : Math.floor(random() * 500))
  for (const name of all) {
    if (world.nodes.has(name)) world.stop(name)
    directories.get(name)!.dies = false
    world.start(name, expected, all, directories.get(name))
  }
  await world.clock.advance(20_000)
  checkOne(world, belonged, seed)
  const found = clusters(world)
  const why = [...world.nodes].map(([name, { problems }]) => `${name}: ${problems.at(-1)}`).join('; ')
  assert.ok(found[0] !== '' && new Set(found).size === 1, `seed ${seed}: ${found.join()} ${why}`)
  for (const name of all) world.stop(name)
  return isEarly ? 1 : 0
}

/** A world whose nodes have a list of all instances: by default, of those that run. */
function listedWorld(list?: () => readonly string[]): World {
  const world = new World()
  const lookUp = async (): Promise<readonly string[]> => {
    await new Promise<void>((resolve) => world.clock.soon(resolve))
    return list?.() ?? [...world.nodes.keys()]
  }
  world.ports = { lookUp }
  return world
}

const startAll = (world: World, all: Iterable<string>): Node[] =>
  [...all].map((name) => world.start(name, expected, []))

function assertOneCluster(world: World, context = ''): void {
  const why = [...world.nodes].map(([name, { problems }]) => `${name}: ${problems.at(-1)}`).join('; ')
  const found = clusters(world)
  assert.ok(found[0] !== '' && new Set(found).size === 1, `${context} ${found.join()} ${why}`)
}

test('with a list, 3, 6, 9 and 20 nodes found one cluster of three founders', async () => {
  for (const count of [3, 6, 9, 20]) {
    const world = listedWorld()
    const [first] = startAll(world, 'abcdefghijklmnopqrst'.slice(0, count))
    await world.clock.advance(1000)
    assertOneCluster(world)
    assert.equal(first!.directory.founding!.members.length, 3)
  }
})

test('no cluster is founded by a list that fails, lacks the coordinator, or has a silent address', async () => {
  const cases: readonly [() => readonly string[], RegExp][] = [
    [() => assert.fail('SERVFAIL'), /^DNS to answer \(SERVFAIL\)/],
    [() => ['b', 'c'], /^DNS to list this node/],
    [
      () => [],
      /^DNS to list this node; it lists no address\. Check the name in cluster\.discovery\.dns, that it has a port/,
    ],
    [() => ['a', 'b', 'c', 'x'], /^x to answer, or to be dropped by DNS/],
  ]
  for (const [list, problem] of cases) {
    const world = listedWorld(list)
    const [a] = startAll(world, 'abc')
    await world.clock.advance(2000)
    assert.deepEqual(clusters(world), ['', '', ''])
    assert.match(a!.bootstrap.waitsFor!, problem)
  }
})

test('founders with the same name wait, and name the option that tells them apart', async () => {
  const world = listedWorld()
  const [a] = startAll(world, 'ab')
  const twin = new Directory('b', world.id())
  world.ports = { ...world.ports, self: { name: 'b', incarnation: twin.incarnation, address: 'c' } }
  world.start('c', expected, [], twin)
  await world.clock.advance(2000)
  assert.deepEqual(clusters(world), ['', '', ''])
  assert.match(a!.bootstrap.waitsFor!, /two nodes named b to stop: each needs a node\.id of its own/)
})

test('nodes whose list is older than a cluster that they have witnessed do not found another', async () => {
  const world = listedWorld()
  world.admits = () => false
  // The first round of these three ends without a founding, so that the others can coordinate.
  let list = ['d', 'e', 'f', 'x']
  const { ports } = world
  world.ports = { ...ports, lookUp: async () => list }
  startAll(world, 'def')
  world.ports = ports
  startAll(world, 'abc')
  await world.clock.advance(1000)
  world.passes = (from, to) => from < 'd' === to < 'd'
  list = ['d', 'e', 'f']
  await world.clock.advance(5000)
  assert.deepEqual(clusters(world).map(Boolean), [false, false, false, true, true, true])
  world.passes = world.admits = () => true
  await world.clock.advance(1000)
  assertOneCluster(world)
})

test('an acceptance ends when the list proves that its coordinator is gone', async () => {
  const world = listedWorld()
  world.losesAnswer = (from, to) => from === 'a' && world.nodes.get(to)?.directory.founding !== null
  startAll(world, 'abcd')
  await world.clock.advance(1000)
  world.stop('a')
  await world.clock.advance(LIST_LAG_MS - 2000)
  assert.deepEqual(clusters(world), ['', '', ''])
  await world.clock.advance(4000)
  assertOneCluster(world)
})

test('a node joins through another member if the first does not admit it, and waits for no silent address', async () => {
  const dead: string[] = []
  const world: World = listedWorld(() => [...world.nodes.keys(), ...dead])
  startAll(world, 'abc')
  await world.clock.advance(1000)
  dead.push('x')
  world.admits = (name) => name === 'c'
  world.hangs = (to) => to === 'x'
  startAll(world, 'd')
  await world.clock.advance(200)
  assertOneCluster(world)
})

test('without a list, a new node joins although the first member cannot admit it', async () => {
  const world = new World()
  const founders = ['a', 'b', 'c']
  for (const name of founders) world.start(name, expected, founders)
  await world.clock.advance(1000)
  world.admits = (name) => name !== 'a'
  world.start('d', expected, founders)
  await world.clock.advance(1000)
  assertOneCluster(world)
})

test('a rule keeps a node from founding and from joining another cluster', async () => {
  const world = listedWorld()
  let obstacle: string | undefined = 'the backups'
  const [a, , , d] = startAll(world, 'abcd')
  d!.bootstrap.acceptor.restrict({ obstacle: () => obstacle, clusterId: 'another' })
  await world.clock.advance(2000)
  assert.deepEqual(clusters(world), ['', '', '', ''])
  assert.match(a!.bootstrap.waitsFor!, /d waits for the backups/)
  obstacle = undefined
  await world.clock.advance(2000)
  assert.deepEqual(clusters(world).map(Boolean), [true, true, true, false])
})

test('beside a node without a list, a cluster is founded only by fewer than twice the expected number', async () => {
  for (const [others, isFounded] of [
    ['abcd', true],
    ['abcde', false],
  ] as const) {
    const world = listedWorld()
    startAll(world, others)
    world.ports = {}
    world.start('z', expected, others.split(''))
    await world.clock.advance(2000)
    if (isFounded) assertOneCluster(world)
    else assert.deepEqual(new Set(clusters(world)), new Set(['']))
  }
})

test('H44: with lists that lag, lost messages and nodes that go for good, running nodes never have two clusters', async () => {
  for (const seed of seeds(3, 2)) await churning(seed)
})

async function churning(seed: number): Promise<void> {
  const random = seeded(seed)
  const lagMs = [0, 1000, 8000][seed % 3]!
  const history: { readonly atMs: number; readonly names: readonly string[] }[] = []
  const world: World = listedWorld(() => {
    if (random() < 0.1) throw new Error('SERVFAIL')
    const atMs = world.clock.nowMs - random() * lagMs
    return history.findLast((each) => each.atMs <= atMs)?.names ?? []
  })
  world.random = random
  world.passes = () => random() > 0.05
  world.losesAnswer = () => random() < 0.05
  world.delayMs = () => (random() < 0.9 ? 1 : Math.floor(random() * 1200))
  const run = async (ms: number): Promise<void> => {
    history.push({ atMs: world.clock.nowMs, names: [...world.nodes.keys()] })
    await world.clock.advance(ms)
    assert.ok(new Set(clusters(world).filter(Boolean)).size <= 1, `seed ${seed}: ${clusters(world).join()}`)
  }
  for (let step = 0; step < 10; step++) {
    startAll(world, [`n${Math.floor(random() * 100)}-${step}`])
    const promised = [...world.nodes].find(([, { directory }]) => directory.founding !== null)?.[1]
    const coordinator = promised?.directory.founding!.by.name ?? ''
    if (world.nodes.has(coordinator) && random() < 0.5) world.stop(coordinator)
    await run(Math.floor(random() * 600))
  }
  world.passes = () => true
  world.losesAnswer = () => false
  world.delayMs = () => 1
  for (let waitedMs = 0; waitedMs < 3 * LIST_LAG_MS && clusters(world).includes(''); waitedMs += 1000)
    await run(1000)
  assertOneCluster(world, `seed ${seed}:`)
}

test('a request of another version is refused as malformed', () => {
  assert.throws(() => decodeJoinRequest(Uint8Array.of(2, 9, 9)), /malformed/)
  const who = encodeJoinRequest({ kind: 'who' })
  assert.deepEqual(decodeJoinRequest(who), { kind: 'who' })
  for (let length = 0; length < who.length; length++)
    assert.throws(() => decodeJoinRequest(who.subarray(0, length)))
})
