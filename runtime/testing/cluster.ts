/**
 * Lets a test run a whole cluster in one process and inject faults, such as crashes, pauses and network partitions.
 * This file implements `testCluster`, which index.ts exports as part of `concord-kv/testing`.
 *
 * The nodes run the real store, log, codec and consensus. The network, the disks, the clocks and DNS are simulated.
 * Each node has a `Computer`, which consists of clocks, a disk and at most one simulated process. The disk outlives the
 * process, so a node that has crashed can start again with its data.
 *
 * The nodes' timers use simulated time, except for a few time limits (`stepClock` in computer.ts). Simulated time
 * passes while the test waits, for example for a call on a node or for `advance`. The random numbers of the simulation
 * come from one seed, so the same seed replays a run exactly, unless the run depends on something real, such as I/O.
 *
 * To "found" a cluster is to form it for the first time, and the "founders" are the nodes that it starts with.
 */
import type { StartAct } from '../lifecycle/accept-loss.ts'
import { type Config, type ResolvedConfig, resolveConfig } from '../config/index.ts'
import { AUDIT_LOG_DIR } from '../config/validate/backup-checks.ts'
import { loadCronParser } from '../../engine/helpers/timetable.ts'
import { ConcordError } from '../../core/errors.ts'
import { invalidArgument } from '../../core/base/arguments.ts'
import type { Concord } from '../lifecycle/embedded-node.ts'
import type { NodeHandle } from '../lifecycle/restart/restarting-handle.ts'
import type { BuiltinPlugins } from '../../engine/plugin.ts'
import { didYouMean } from '../../core/base/hints.ts'
import { CONTROL } from '../../engine/calls/store/internal.ts'
import { MemoryNetwork } from '../transport/memory.ts'
import type { Clocks } from './clocks.ts'
import { Computer, DIRECTORY, hostOf } from './computer.ts'
import { DNS_NAME, type DnsFaults, SimulatedDns } from './dns.ts'
import { Waiting, wrapForTest } from './wait.ts'
import { type MetricValue, metricValueIn } from './metric-value.ts'
import { Simulation } from './simulation.ts'
import { ProcessEnd } from './process-end.ts'

/** The options of `testCluster`. */
export interface TestClusterOptions {
  /**
   * How many nodes the cluster starts with. They are named `n1`, `n2` and so on. It can be 1 to 15, or 0 with
   * `discovery`. Default 3.
   */
  readonly nodes?: number | undefined
  /** Seed of all random numbers: network, disks, election timeouts, ids. Default 1; a safe integer. */
  readonly seed?: number | undefined
  /**
   * The config that all nodes share, such as `use`, `plugins` and `limits`. It cannot set a node's id, its
   * directory or the section `cluster`.
   */
  readonly config?: Omit<Config, 'node' | 'cluster' | 'env'> | undefined
  /**
   * Makes the nodes find each other through a simulated DNS name that lists the running nodes, and form the
   * cluster that way. By default (false), each node knows only the initial nodes, through `cluster.members`.
   */
  readonly discovery?: boolean | TestDiscovery | undefined
  /**
   * Sets `node.zone` of `n1`, `n2` and so on. If there are more nodes than zones, the list starts over.
   * Default: none.
   */
  readonly zones?: readonly string[] | undefined
  /** `cluster.voters` of all nodes. Default not set. */
  readonly voters?: number | undefined
}

/** How the nodes of a test's cluster find each other. */
export interface TestDiscovery {
  /** Each response of DNS is out of date by up to so many milliseconds. Default 0. */
  readonly lagMs?: number | undefined
  /** Each response comes from one of two caches, which keep a list for so many milliseconds. Default 0. */
  readonly cacheMs?: number | undefined
  /** Each response has at most so many addresses, chosen at random; an integer from 1. Default: all. */
  readonly maxRecords?: number | undefined
  /** `cluster.expect` of all nodes. Default 3, or `nodes` if that is 1 or 2. */
  readonly expect?: number | undefined
}

/** The options of one start of a node. */
export interface TestStart extends StartAct {
  /** Its `node.zone`, also for later starts. Default none. */
  readonly zone?: string | undefined
  /**
   * Gives a new node the address of the removed node that has this name. It needs `discovery`. By default a
   * new node gets a new address.
   */
  readonly addressOf?: string | undefined
}

/** Settings of the simulated cluster that apply to all nodes, and are not part of the option `config`. */
interface Layout {
  readonly segmentBytes?: number | undefined
  readonly discovery?: (DnsFaults & { readonly lagMs: number; readonly expect: number }) | undefined
  readonly voters?: number | undefined
}

/** A node of a test's cluster. */
export interface TestNode {
  /** Its name in the cluster: `n1`, `n2` and so on. */
  readonly name: string
  /** Whether a node runs here; it may be paused. */
  readonly isUp: boolean
  /**
   * The node, as `open()` returns it. Simulated time passes by itself while one of its calls is in progress.
   * If the node's process is killed, its calls reject with `STOPPED` and an unknown outcome. After a restart,
   * `db` is a new object.
   */
  readonly db: Concord
  /** Reads a metric that a plugin has declared with `ctx.metrics`. Throws `STOPPED` if the node is down. */
  readonly metric: MetricValue
}

/** How long a test waits for a condition by default, and how often it checks the condition. Both are simulated time. */
const PATIENCE_MS = 60_000
const POLL_MS = 10
/**
 * The size of one file of the Raft log, used instead of `storage.segmentBytes`. It is small because simulated files are
 * kept in memory, and so that a few hundred writes of 1 KiB already fill more than one file.
 */
const SEGMENT_BYTES = 256 * 1024
/** The usual `cluster.expect` with `discovery`: how many nodes must find each other before they found the cluster. */
const EXPECT = 3
/** What the simulated wall clocks show when the simulation begins. */
const FOUNDED_AT = Date.UTC(2026, 0, 1)

/**
 * Implements `testCluster` (see index.ts): checks the options, starts the founders, and waits until they are ready.
 *
 * @param builtins the built-in plugins, which a config may enable by name.
 */
export async function foundCluster(
  options: TestClusterOptions,
  builtins: BuiltinPlugins,
  segmentBytes?: number,
): Promise<TestCluster> {
  const { nodes = 3, seed = 1, config = {}, zones = [], voters } = options
  checkNames('testCluster', options, ['nodes', 'seed', 'config', 'discovery', 'zones', 'voters'])
  const discovery = discoveryOf(options.discovery, nodes)
  const fewest = discovery === undefined ? 1 : 0
  if (!Number.isInteger(nodes) || nodes < fewest || nodes > 15)
    throw invalidOption('nodes', nodes, `an integer from ${fewest} to 15`)
  if (!Number.isSafeInteger(seed)) throw invalidOption('seed', seed, 'a safe integer')
  if (!Array.isArray(zones)) throw invalidOption('zones', zones, 'an array of names')
  // Load the cron parser now. Otherwise the first `db.schedule` would import it, which takes real time. Simulated time
  // would run on meanwhile, by a different amount in each run, and the seed would no longer replay the run.
  await loadCronParser()
  const founders = Array.from({ length: nodes }, (_, at) => `n${at + 1}`)
  const cluster = new TestCluster(seed, founders, config, builtins, { discovery, voters, segmentBytes })
  if (nodes === 0) return cluster
  const start = (name: string, at: number) => cluster.start(name, { zone: zones[at % zones.length] })
  try {
    // If the config brings its own plugins (`use`), start the nodes one after another. That tests whether the plugins
    // can start while there is no leader yet, as they must on the first machine of a real cluster.
    if (config.use === undefined) await Promise.all(founders.map(start))
    else for (const [at, name] of founders.entries()) await start(name, at)
    await cluster.leader()
    await Promise.all(cluster.nodes.map(({ db }) => db.ready({ timeoutMs: PATIENCE_MS })))
  } catch (error) {
    await cluster.close()
    throw error
  }
  return cluster
}

function discoveryOf(discovery: TestClusterOptions['discovery'], nodes: number): Layout['discovery'] {
  if (discovery === undefined || discovery === false) return undefined
  if (discovery !== true && (typeof discovery !== 'object' || discovery === null))
    throw invalidOption('discovery', discovery, 'a boolean or an object')
  const options = discovery === true ? {} : discovery
  checkNames('discovery of testCluster', options, ['lagMs', 'cacheMs', 'maxRecords', 'expect'])
  const { lagMs = 0, cacheMs = 0, maxRecords, expect = Math.min(nodes || EXPECT, EXPECT) } = options
  if (!isMs(lagMs)) throw invalidOption('discovery.lagMs', lagMs, 'a number of milliseconds from 0')
  if (!isMs(cacheMs)) throw invalidOption('discovery.cacheMs', cacheMs, 'a number of milliseconds from 0')
  if (maxRecords !== undefined && !(Number.isInteger(maxRecords) && maxRecords >= 1))
    throw invalidOption('discovery.maxRecords', maxRecords, 'an integer from 1')
  return { lagMs, cacheMs, maxRecords, expect }
}

function checkNames(subject: string, options: object, validNames: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !validNames.includes(name))
  if (unknown === undefined) return
  const message = `${subject} has no option ${JSON.stringify(unknown)}.${didYouMean(unknown, validNames)}`
  throw new ConcordError('INVALID_OPTION', message)
}

const invalidOption = (name: string, value: unknown, expected: string): Error =>
  invalidArgument(name, value, expected, { code: 'INVALID_OPTION', details: null })

interface Running {
  readonly node: NodeHandle
  /** The same node as the test sees it: simulated time passes during its calls, and they reject if it is killed. */
  readonly db: Concord
}

/** The result of `testCluster`: its nodes, and the faults that a test can inject. */
export class TestCluster implements AsyncDisposable {
  /** The seed that replays this run. */
  readonly seed: number
  readonly #simulation: Simulation
  readonly #network: MemoryNetwork
  readonly #waiting: Waiting
  readonly #founders: readonly string[]
  readonly #config: NonNullable<TestClusterOptions['config']>
  readonly #builtins: BuiltinPlugins
  readonly #layout: Layout
  readonly #dns: SimulatedDns | undefined
  readonly #zones = new Map<string, string>()
  /**
   * For each host, the name of the node that was last created there. The two are equal, unless a node has taken over
   * the address of a removed node (see the option `addressOf`).
   */
  readonly #namesByHost = new Map<string, string>()
  /** The address of each removed node, by its name. The entry is deleted when a new node gets that name. */
  readonly #removed = new Map<string, string>()
  /** The computer of each node that was started and not removed, by the name of the node. */
  readonly #computers = new Map<string, Computer>()
  /** The extra time that `slowDisk` adds to each write and fsync, by the name of the node. */
  readonly #diskDelaysMs = new Map<string, number>()
  /** The nodes that have opened, and have neither closed nor crashed since. Paused nodes are included. */
  readonly #running = new Map<string, Running>()
  /** For the latest start of each node, the object with which `crash` rejects the test's calls on that node. */
  readonly #ends = new Map<string, ProcessEnd>()

  constructor(
    seed: number,
    founders: readonly string[],
    config: NonNullable<TestClusterOptions['config']>,
    builtins: BuiltinPlugins,
    layout: Layout = {},
  ) {
    this.seed = seed
    this.#simulation = new Simulation(seed)
    this.#waiting = new Waiting(this.#simulation)
    this.#founders = founders
    this.#config = config
    this.#builtins = builtins
    this.#layout = layout
    this.#dns =
      layout.discovery && new SimulatedDns(this.#simulation, layout.discovery.lagMs, layout.discovery)
    const chance = this.#simulation.stream('network')
    this.#network = new MemoryNetwork(this.#simulation.clock, {
      delayMs: () => 0.2 + chance.exponential(0.3),
      nodeOf: (end) => this.#nameOf(end),
      receive: (to, arrive) => this.#deliver(to, arrive),
    })
  }

  /** Simulated milliseconds since the start. */
  get now(): number {
    return this.#simulation.now
  }

  /** All nodes that were started and not removed, including those that are down. */
  get nodes(): TestNode[] {
    return [...this.#computers.keys()].map((name) => this.node(name))
  }

  /** Returns the node of this name. Throws `INVALID_ARGUMENT` if there is none. */
  node(name: string): TestNode {
    this.#computer(name)
    const isUp = () => this.#running.has(name)
    const db = () => this.#runningAt(name).db
    return {
      name,
      get isUp() {
        return isUp()
      },
      get db() {
        return db()
      },
      metric: (metric, labels) =>
        metricValueIn(this.#runningAt(name).node[CONTROL].pluginMetrics)(metric, labels),
    }
  }

  /**
   * Advances the simulated time by `ms`, for timers, leases and times to live alike.
   *
   * @throws `INVALID_ARGUMENT` - `ms` is not a number of milliseconds from 0. No time has passed.
   */
  async advance(ms: number): Promise<void> {
    checkMs('ms', ms)
    await this.#waiting.advance(ms)
  }

  /**
   * Lets time pass until `condition` holds.
   *
   * @throws `TIMEOUT` - it did not within `withinMs` of simulated time (default 60,000).
   * @throws `INVALID_ARGUMENT` - `withinMs` is not a number of milliseconds from 0.
   */
  async until(condition: () => boolean | Promise<boolean>, withinMs = PATIENCE_MS): Promise<void> {
    checkMs('withinMs', withinMs)
    const latest = this.now + withinMs
    while (!(await this.settle(condition()))) {
      if (this.now >= latest)
        throw new ConcordError('TIMEOUT', `the condition did not hold within ${withinMs} ms`)
      await this.advance(POLL_MS)
    }
  }

  /**
   * Lets simulated time pass until `work` has settled. Use it for a promise that does not come from a node's
   * store.
   */
  settle<T>(work: T | PromiseLike<T>): Promise<T> {
    return this.#waiting.for(Promise.resolve(work))
  }

  /**
   * Lets time pass until a majority of the voters agrees on a leader, and resolves with that node. Rejects
   * like `until`.
   */
  async leader(): Promise<TestNode> {
    let name: string | undefined
    await this.until(async () => {
      name = await this.#agreedLeader()
      return name !== undefined
    })
    return this.node(name!)
  }

  /**
   * Returns the name of the leader with the highest term, if a majority of its voters names it as their leader. Paused
   * nodes are not asked.
   */
  async #agreedLeader(): Promise<string | undefined> {
    const awake = [...this.#running].filter(([name]) => !this.#computer(name).isPaused)
    const statuses = await Promise.all(awake.map(([, { node }]) => node[CONTROL].forPlugins.status()))
    const leads = statuses.filter(({ role }) => role === 'leader').sort((a, b) => b.term - a.term)[0]
    if (leads === undefined) return undefined
    const voters = leads.members.filter(({ role }) => role === 'voter')
    const agree = statuses.filter(({ leader, node }) => {
      return leader === leads.node.id && voters.some(({ id }) => id === node.id)
    })
    return agree.length * 2 > voters.length ? leads.node.name : undefined
  }

  // ------------------------------------------------------------------------------ nodes come and go

  /**
   * Starts a new node, or one that is down, with its existing disk. It resolves like `open`, before the node is ready.
   *
   * @param changes fields that replace those of the cluster's `config` for this start, such as `plugins`.
   *
   * @throws `INVALID_ARGUMENT` - the node is running, the name is invalid, or `addressOf` names no free address.
   * @throws the errors of `open`, after which the process has ended. `STOPPED` - it was crashed during its start.
   */
  async start(
    name: string,
    { zone, addressOf: predecessor, ...act }: TestStart = {},
    changes: TestClusterOptions['config'] = {},
  ): Promise<TestNode> {
    if (this.#running.has(name)) throw new ConcordError('INVALID_ARGUMENT', `${name} runs already`)
    const computer = this.#computers.get(name) ?? this.#build(name, predecessor)
    if (zone !== undefined) this.#zones.set(name, zone)
    const config = await this.#configOf(name, computer.address, changes)
    if (this.#computers.get(name) !== computer) throw new ConcordError('STOPPED', `${name} was removed`)
    const end = new ProcessEnd()
    this.#ends.set(name, end)
    const node = await this.settle(end.race(computer.open(config, act))).catch((error: unknown) => {
      computer.kill()
      throw error
    })
    const db = wrapForTest<Concord>(node, { waiting: this.#waiting, end })
    this.#running.set(name, { node, db })
    void node.closed.then(() => this.#ended(name, node))
    return this.node(name)
  }

  /**
   * Ends the node's process at once, as SIGKILL does. With `power: true`, it also cuts the power of the
   * node's computer, so any data that was not fsynced may be lost. If the node is already down, only the power cut has
   * an effect.
   *
   * @throws `INVALID_ARGUMENT` - there is no node of that name.
   */
  crash(name: string, { power = false } = {}): void {
    const computer = this.#computer(name)
    this.#running.delete(name)
    this.#ends.get(name)?.occur(new ConcordError('STOPPED', `${name} was killed`, { outcome: 'unknown' }))
    if (power) computer.cutPower()
    else computer.kill()
  }

  /**
   * Closes the node, as `db.close()` does, and ends its process.
   *
   * @throws `STOPPED` - the node is down.
   * @throws `INVALID_ARGUMENT` - there is no node of that name.
   */
  async stop(name: string): Promise<void> {
    await this.#runningAt(name).db.close()
    if (this.#computers.has(name)) this.crash(name)
  }

  /**
   * Takes the node's machine and its disk away for good, as a deploy does. Nothing answers at its address
   * afterwards, but the node stays on the cluster's list of members. If the node is still running, it is
   * killed, so call `stop` first for an orderly end.
   *
   * @throws `INVALID_ARGUMENT` - there is no node of that name.
   */
  remove(name: string): void {
    this.crash(name)
    this.#removed.set(name, this.#computer(name).address)
    for (const byName of [this.#computers, this.#ends, this.#zones, this.#diskDelaysMs]) byName.delete(name)
  }

  /**
   * Crashes the node and starts it on an empty disk, as a new node of the same name. Throws like `crash` and `start`.
   */
  replace(name: string): Promise<TestNode> {
    this.crash(name)
    this.#computer(name).replaceDisk()
    this.#diskDelaysMs.delete(name)
    return this.start(name)
  }

  /**
   * Pauses the process, like SIGSTOP or a blocked event loop: everything that reaches it waits.
   *
   * @throws `STOPPED` - the node is down.
   * @throws `INVALID_ARGUMENT` - there is no node of that name.
   */
  pause(name: string): void {
    this.#runningAt(name)
    this.#computer(name).process?.pause()
  }

  /** Resumes a paused process, which then handles what has waited. Has no effect on one that is not paused. */
  resume(name: string): void {
    this.#computer(name).process?.resume()
  }

  /**
   * Makes each later write and fsync on the node's disk take `delayMs` longer, also after a restart. 0 ends the delay.
   *
   * @throws `INVALID_ARGUMENT` - there is no node of that name, or `delayMs` is not a number of milliseconds from 0.
   */
  slowDisk(name: string, delayMs: number): void {
    this.#computer(name)
    checkMs('delayMs', delayMs)
    this.#diskDelaysMs.set(name, delayMs)
  }

  // ------------------------------------------------------------------------------------ the network

  /**
   * Splits the network, so that nodes in different groups cannot reach each other. All nodes that you do not
   * list form one more group. The split lasts until the next call of `partition` or `heal`.
   *
   * @throws `INVALID_ARGUMENT` - there is no node with one of the names.
   */
  partition(...groups: readonly (readonly string[])[]): void {
    for (const name of groups.flat()) this.#computer(name)
    const rest = [...this.#computers.keys()].filter((name) => !groups.flat().includes(name))
    this.#network.partition(...groups, rest)
  }

  /** Ends all partitions. */
  heal(): void {
    this.#network.heal()
  }

  /**
   * Delivers network traffic to a node by calling `arrive`. A paused process gets the traffic when it resumes. If the
   * process has ended, the traffic still reaches its computer, which can then refuse a connection. Traffic for a
   * removed node vanishes.
   */
  #deliver(to: string, arrive: () => void): void {
    const name = this.#nameOf(to)
    if (this.#removed.has(name)) return
    const process = this.#computers.get(name)?.process
    if (process === undefined) arrive()
    else process.reach(arrive)
  }

  /**
   * Returns the name of the node at one end of a network link. `end` is either an address (`host:port`) or a node id.
   * An id has the form `name/incarnation`, where the incarnation tells apart nodes that have had the same name.
   */
  #nameOf(end: string): string {
    const slash = end.indexOf('/')
    if (slash >= 0) return end.slice(0, slash)
    const host = end.split(':', 1)[0]!
    return this.#namesByHost.get(host) ?? host
  }

  // ---------------------------------------------------------------------------------------- the end

  /** Ends the cluster. Nothing remains, because everything was in memory. */
  async close(): Promise<void> {
    this.heal()
    for (const name of this.#computers.keys()) this.crash(name)
  }

  /** Like `close`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Creates the computer of a new node. If `predecessor` names a removed node, the new node gets its address. */
  #build(name: string, predecessor: string | undefined): Computer {
    const address = predecessor === undefined ? addressOf(name) : this.#freeAddress(predecessor)
    this.#namesByHost.set(hostOf(address), name)
    const builtAtMs = this.#removed.delete(name) ? this.now : undefined
    const chance = this.#simulation.stream(`disk:${name}`)
    const computer = new Computer(name, address, evenClocks(), {
      simulation: this.#simulation,
      network: this.#network,
      dns: this.#dns,
      builtAtMs,
      segmentBytes: this.#layout.segmentBytes ?? SEGMENT_BYTES,
      diskMs: (work) =>
        work === 'sync' || work === 'write'
          ? 0.3 + chance.exponential(0.5) + (this.#diskDelaysMs.get(name) ?? 0)
          : 0.05,
    })
    this.#computers.set(name, computer)
    return computer
  }

  /**
   * Returns the address of the removed node `predecessor`. Throws if there is no such node, if its address is taken, or
   * if the cluster has no `discovery`.
   */
  #freeAddress(predecessor: string): string {
    const address = this.#removed.get(predecessor)
    const isFree = address !== undefined && this.#removed.has(this.#nameOf(address))
    if (isFree && this.#dns !== undefined) return address
    const expected = 'a removed node whose address is free, in a cluster with discovery'
    throw invalidArgument('addressOf', predecessor, expected, { details: null })
  }

  async #configOf(
    name: string,
    address: string,
    changes: TestClusterOptions['config'],
  ): Promise<ResolvedConfig> {
    const { log = { level: 'silent' }, storage, ...rest } = { ...this.#config, ...changes }
    const names = new Set([...this.#founders, name])
    const { discovery, voters } = this.#layout
    const founding =
      discovery === undefined
        ? { members: Object.fromEntries([...names].map((member) => [member, addressOf(member)])) }
        : { expect: discovery.expect, discovery: { dns: [addressOf(DNS_NAME)] } }
    const zone = this.#zones.get(name)
    const { postgres: _, ...files } = { ...(storage === 'memory' ? {} : storage), dir: DIRECTORY }
    const config: Config = {
      ...rest,
      log,
      node: { id: name, ...(zone === undefined ? {} : { zone }) },
      storage: storage === 'memory' ? storage : files,
      cluster: {
        name: 'test',
        ...founding,
        ...(voters === undefined ? {} : { voters }),
        listen: address,
        advertise: address,
        insecure: true,
      },
    }
    const resolved = await resolveConfig(config, { builtins: this.#builtins })
    // All nodes have the same config, so they cannot name their own audit logs. Each gets a temporary one.
    return { ...resolved, refusals: resolved.refusals.filter(({ path }) => path !== AUDIT_LOG_DIR) }
  }

  #runningAt(name: string): Running {
    this.#computer(name)
    const running = this.#running.get(name)
    if (running === undefined) throw new ConcordError('STOPPED', `${name} does not run; start it`)
    return running
  }

  /** Notes that a node has closed. Does nothing if `node` has crashed before, or a later start has replaced it. */
  #ended(name: string, node: NodeHandle): void {
    if (this.#running.get(name)?.node !== node) return
    this.#running.delete(name)
    this.#dns?.unlist(hostOf(this.#computer(name).address))
  }

  #computer(name: string): Computer {
    const computer = this.#computers.get(name)
    if (computer !== undefined) return computer
    const names = [...this.#computers.keys()].join(', ')
    throw new ConcordError('INVALID_ARGUMENT', `there is no node ${name}; there are ${names}`)
  }
}

const addressOf = (name: string): string => `${name}:4100`

/** Clocks that neither drift nor differ from the clocks of the other computers. */
const evenClocks = (): Clocks => ({ rate: 1, origin: 0, wallOffset: FOUNDED_AT, suspendedMs: 0 })

const isMs = (input: unknown): boolean => typeof input === 'number' && input >= 0 && input < Infinity

/** Throws unless `input` is a finite number from 0. A test would wait forever for a duration such as NaN to pass. */
function checkMs(name: string, input: unknown): void {
  if (isMs(input)) return
  throw invalidArgument(name, input, 'a number of milliseconds from 0', { details: null })
}
