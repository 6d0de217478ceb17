/** The machines of a run of deploys, their network and DNS, and the simulated time in which the steps wait. */
import { nextTick } from 'node:process'
import { pino } from 'pino'
import type { IdentityStore } from '../../../../engine/ports.ts'
import { RaftNode } from '../../../../engine/raft-driver/node.ts'
import { CONTROL } from '../../../../engine/calls/store/internal.ts'
import { builtins } from '../../../../plugins/index.ts'
import { type ResolvedConfig, resolveConfig } from '../../../../runtime/config/index.ts'
import type { NodeHandle } from '../../../../runtime/lifecycle/restart/restarting-handle.ts'
import { Computer, DIRECTORY } from '../../../../runtime/testing/computer.ts'
import { DNS_NAME, SimulatedDns } from '../../../../runtime/testing/dns.ts'
import { Simulation } from '../../../../runtime/testing/simulation.ts'
import { MemoryNetwork } from '../../../../runtime/transport/memory.ts'
import { Violation } from '../../raft/invariants.ts'
import { Bucket } from './bucket.ts'
import { createCounters } from './counters.ts'
import { useMemoryFiles } from './memory-files.ts'
import type { Profile } from './plan.ts'
import { withSnapshotOptions } from '../../../support/snapshot-options.ts'

/** Shorter than the default, because simulated seconds are the cost of a run. */
export const REMOVE_AFTER_MS = 6000
export const LEAVE_MS = 20_000
const POLL_MS = 50
const MOST_EVENTS = 2_000_000

/** One machine with one instance of the application. */
export interface Instance {
  readonly name: string
  readonly zone: string | undefined
  readonly computer: Computer
  /** Set while a process runs whose `open()` has resolved. */
  db: NodeHandle | undefined
  /** The log of the node that was started last. Only checks read it. */
  log: RaftNode | undefined
  /** That node's identity, which shows how far a founding has come. */
  identity: IdentityStore | undefined
  /** It has emitted `ready` since its process started. */
  isReady: boolean
  /** The platform has decided to end it. */
  isRetiring: boolean
  /** It is paused, cut off or down, and a fault will repair that. */
  isFaulty: boolean
}

/** Validated once; the differences between seeds and instances are added afterwards. */
type Templates = Readonly<Record<'unmanaged' | 'managed' | 'withBucket', ResolvedConfig>>
let templates: Promise<Templates> | undefined

export async function createWorld(
  seed: number,
  profile: Profile,
  trace?: (line: string) => void,
): Promise<World> {
  return new World(seed, profile, await (templates ??= loadTemplates()), trace)
}

async function loadTemplates(): Promise<Templates> {
  useMemoryFiles()
  // An import from the disk would end at a simulated time that differs from run to run.
  await import('../../../../runtime/discovery/dns.ts')
  const autopilot = { ephemeral: true, removeAfterMs: REMOVE_AFTER_MS, leaveMs: LEAVE_MS }
  return {
    unmanaged: await templateWith({}),
    managed: await templateWith({ autopilot }),
    withBucket: await templateWith({ autopilot, backup: true }),
  }
}

function templateWith(plugins: object): Promise<ResolvedConfig> {
  const cluster = {
    name: 'sim',
    discovery: { dns: [`${DNS_NAME}:4100`] },
    expect: 3,
    listen: 'template:4100',
    advertise: 'template:4100',
    insecure: true,
  }
  const config = { log: { level: 'silent' }, node: { id: 'template' }, storage: { dir: DIRECTORY } } as const
  return resolveConfig({ ...config, cluster, plugins }, { builtins })
}

export class World {
  readonly profile: Profile
  readonly simulation: Simulation
  readonly bucket: Bucket
  readonly counters = createCounters()
  /** The machines that exist, from the oldest to the newest. */
  readonly instances: Instance[] = []
  /** The first error of a task. */
  failure: Error | undefined
  /** The cluster that has elected a leader. */
  clusterId: string | undefined
  /** Since when there has been no fault, nor anything left of one; Infinity otherwise. */
  orderlySinceMs = Infinity
  /** Overrides `reuseRate`: every new instance gets the address that became free last. */
  reusesAddresses = false
  readonly #network: MemoryNetwork
  readonly #dns: SimulatedDns
  readonly #templates: Templates
  readonly #trace: ((line: string) => void) | undefined
  readonly #byName = new Map<string, Instance>()
  /** The last name at each address. */
  readonly #nameAt = new Map<string, string>()
  readonly #freeAddresses: string[] = []
  #cutOff: readonly Instance[] = []

  constructor(seed: number, profile: Profile, configs: Templates, trace?: (line: string) => void) {
    this.profile = profile
    this.#templates = configs
    this.#trace = trace
    // Wait for the event loop of the real process, which is slower, only for the streams of backups: they take many ticks.
    this.simulation = new Simulation(seed, profile.hasBucket ? setImmediate : nextTick)
    this.bucket = new Bucket(profile, this.simulation.stream('bucket'), (line) => this.log(line))
    this.#dns = new SimulatedDns(this.simulation, profile.dnsLagMs, {
      cacheMs: profile.dnsCacheMs,
      maxRecords: profile.dnsRecords || undefined,
    })
    const chance = this.simulation.stream('network')
    this.#network = new MemoryNetwork(this.simulation.clock, {
      delayMs: () => profile.delayMs * chance.between(0.5, 1.5),
      nodeOf: (end) => this.#nameOf(end),
      // Nothing answers for a machine that is gone.
      receive: (to, arrive) => {
        const computer = this.#byName.get(this.#nameOf(to))?.computer
        if (computer?.process !== undefined) computer.process.reach(arrive)
        else if (computer !== undefined) arrive()
      },
    })
  }

  #nameOf(end: string): string {
    return this.#nameAt.get(end) ?? end.slice(0, end.indexOf('/'))
  }

  // ------------------------------------------------------------------------------------------- time

  get now(): number {
    return this.simulation.now
  }

  /** The age of the oldest list that DNS can give. */
  get dnsAgeMs(): number {
    return this.profile.dnsLagMs + this.profile.dnsCacheMs
  }

  /** Processes events until `script` has ended. @throws its error, or that of a task. */
  async play(script: () => Promise<void>): Promise<void> {
    const restore = this.#observeLogs()
    let isDone = false
    this.spawn(script().then(() => void (isDone = true)))
    try {
      await this.simulation.settled()
      while (!isDone && this.failure === undefined) {
        if (!(await this.simulation.step())) throw new Error('the script waits, and no event is left')
        if (this.simulation.events > MOST_EVENTS)
          throw new Violation('a run ends', `not after ${MOST_EVENTS} events`)
      }
    } finally {
      restore()
    }
    if (this.failure !== undefined) throw this.failure
  }

  /** No public call shows both halves of a joint membership, and none answers at once. */
  #observeLogs(): () => void {
    const own = Object.getOwnPropertyDescriptor(RaftNode.prototype, 'start')
    const start = Reflect.get(RaftNode.prototype, 'start')
    const started = (log: RaftNode): void => {
      const instance = this.#byName.get(this.#nameOf(log.id))
      if (instance !== undefined) instance.log = log
    }
    RaftNode.prototype.start = function (this: RaftNode) {
      started(this)
      start.call(this)
    }
    return () => {
      if (own === undefined) Reflect.deleteProperty(RaftNode.prototype, 'start')
      else Object.defineProperty(RaftNode.prototype, 'start', own)
    }
  }

  /** Lets a task run beside the script. Its error ends the run. */
  spawn(task: Promise<unknown>): void {
    task.catch((error: Error) => (this.failure ??= error))
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.simulation.after(ms, resolve))
  }

  /** Waits until `problem` finds none. @throws a violation of `invariant` with the problem that remains after `withinMs`. */
  async require(invariant: string, withinMs: number, problem: () => string | undefined): Promise<void> {
    const latestMs = this.now + withinMs
    for (let found = problem(); found !== undefined; found = problem()) {
      if (this.now >= latestMs) throw new Violation(invariant, `after ${withinMs} ms, ${found}`)
      await this.sleep(POLL_MS)
    }
  }

  log(line: string): void {
    this.#trace?.(`${this.now.toFixed(1).padStart(9)} ${line}`)
  }

  // -------------------------------------------------------------------------------------- instances

  /** Starts an instance with a new name and an empty disk. */
  add(inZone?: string): Instance {
    const { profile, simulation, counters } = this
    const chance = simulation.stream(`instance:${counters.started}`)
    // The first letter is random, because the order of names decides who coordinates the founding.
    const name = `${String.fromCharCode(97 + chance.below(26))}${++counters.started}`
    const reused =
      chance.chance(profile.reuseRate) || this.reusesAddresses ? this.#freeAddresses.pop() : undefined
    if (reused !== undefined) counters.addressesReused++
    const address = reused ?? `host${counters.started}:4100`
    const clocks = {
      rate: 1,
      origin: chance.between(0, 1e6),
      wallOffset: Date.UTC(2026, 0, 1),
      suspendedMs: 0,
    }
    const computer = new Computer(name, address, clocks, {
      simulation,
      network: this.#network,
      dns: this.#dns,
      arePluginsSimulated: true,
      segmentBytes: 65_536,
      diskMs: (work) => (work === 'sync' ? profile.diskMs * chance.between(0.5, 1.5) : 0.02),
    })
    const zone = inZone ?? (profile.zones === 0 ? undefined : `zone${chance.below(profile.zones)}`)
    const idle = {
      db: undefined,
      log: undefined,
      identity: undefined,
      isReady: false,
      isRetiring: false,
      isFaulty: false,
    }
    const instance: Instance = { name, zone, computer, ...idle }
    this.instances.push(instance)
    this.#byName.set(name, instance)
    this.#nameAt.set(address, name)
    if (this.#cutOff.length > 0) this.cutOff(this.#cutOff)
    this.start(instance)
    return instance
  }

  /** Starts a process on the disk that the instance has. */
  start(instance: Instance, isManaged = true): void {
    const { name, zone = 'no zone', computer } = instance
    this.log(`START ${name} at ${computer.address}, ${zone}`)
    const opened = computer.open(this.#configOf(instance, isManaged), {}, (storage) => {
      instance.identity = storage.identity
      return storage
    })
    const { process } = computer
    const watch = async (): Promise<void> => {
      const db = await opened
      if (computer.process !== process) return
      instance.db = db
      db.on('ready', () => (instance.isReady = instance.db === db))
      db.on('leader', ({ isSelf }) => isSelf && this.spawn(this.#elected(instance, db)))
      db.on('restart', () => this.counters.rejoined++)
      const { error } = await db.closed
      if (instance.db === db && !instance.isRetiring)
        throw new Violation('no node ends by itself', `${name}: ${error?.stack ?? 'closed'}`)
    }
    this.spawn(watch())
  }

  async #elected({ name }: Instance, db: NodeHandle): Promise<void> {
    const { clusterId } = db[CONTROL]
    this.clusterId ??= clusterId
    if (clusterId !== this.clusterId)
      throw new Violation('never two clusters', `${name} leads ${clusterId}, beside ${this.clusterId}`)
  }

  #configOf({ name, zone, computer }: Instance, isManaged: boolean): ResolvedConfig {
    const { address } = computer
    const { heartbeatMs, snapshotLogBytes, promoteAfterMs, hasBucket } = this.profile
    const config = this.#templates[!isManaged ? 'unmanaged' : hasBucket ? 'withBucket' : 'managed']
    const { autopilot, backup } = config.plugins
    const plugins = {
      ...(autopilot && { autopilot: { ...autopilot, promoteAfterMs } }),
      ...(backup && { backup: { ...backup, place: () => this.bucket.placeFor(computer.process!.clock) } }),
    }
    const write = (line: string): void => this.log(`  ${name} ${line.trim()}`)
    const quiet = { base: null, timestamp: false, serializers: { err: (error: Error) => error.message } }
    return {
      ...config,
      plugins,
      logger: this.#trace && pino(quiet, { write }),
      node: { id: name, ...(zone === undefined ? {} : { zone }) },
      cluster: { ...config.cluster!, listen: address, advertise: address },
      raft: { ...config.raft, heartbeatMs, leaseMs: 3 * heartbeatMs },
      ...withSnapshotOptions(config, { logBytes: snapshotLogBytes, keepBytes: 0 }),
    }
  }

  /** Ends the process at once, and keeps the disk. */
  kill(instance: Instance): void {
    this.log(`END ${instance.name}`)
    Object.assign(instance, { db: undefined, log: undefined, isReady: false })
    instance.computer.kill()
  }

  /** Takes the machine away for good. */
  remove(instance: Instance): void {
    if (!this.#byName.delete(instance.name)) return
    if (instance.computer.process !== undefined) this.kill(instance)
    this.instances.splice(this.instances.indexOf(instance), 1)
    this.#freeAddresses.push(instance.computer.address)
  }

  /** Separates these instances from all others, also from later ones. An empty list repairs the network. */
  cutOff(instances: readonly Instance[]): void {
    this.#cutOff = instances
    const rest = this.instances.filter((instance) => !instances.includes(instance))
    this.#network.partition(namesOf(instances), namesOf(rest))
  }
}

export const namesOf = (instances: readonly Instance[]): string[] => instances.map(({ name }) => name)

/** Whether a load balancer sends requests to it, and they can succeed. */
export const serves = ({ isReady, isRetiring, isFaulty }: Instance): boolean =>
  isReady && !isRetiring && !isFaulty
