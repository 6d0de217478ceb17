/**
 * A simulated computer, on which a test can kill a node or cut its power without real processes or files. A test
 * cluster (cluster.ts) has one computer for each node.
 *
 * A computer has clocks, a disk in memory, and at most one simulated process. The process runs the real code of a node.
 * Only the node's "ports" are replaced, which are the objects through which it reaches time, randomness, storage, the
 * network and DNS.
 *
 * As on a real computer, the disk outlives the process. For example, after `kill()` and `start()`, the node finds all
 * that it had written. After `cutPower()` and `start()`, it can count only on what it had fsynced.
 */
import type { Clock } from '../../engine/ports.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import { type ResolvedConfig, filesIn } from '../config/index.ts'
import { type OpenPorts, openResolved } from '../lifecycle/open.ts'
import { filesOf } from '../lifecycle/node-files.ts'
import { type NodeStorage, openStorage } from '../lifecycle/node-storage.ts'
import type { OpenNode } from '../lifecycle/embedded-node.ts'
import { type MemoryNetwork, memoryTransport } from '../transport/memory.ts'
import { type NodeHandle, openNode } from '../lifecycle/restart/restarting-handle.ts'
import type { Clocks } from './clocks.ts'
import { CrashDisk, type DiskScheduler, type Work } from './disk.ts'
import type { SimulatedDns } from './dns.ts'
import { SimulatedProcess } from './process.ts'
import type { Stream } from './prng.ts'
import type { Simulation } from './simulation.ts'
import { type SystemPorts, systemPorts } from '../system/system-ports.ts'

/** Where a node's files are on the disk of its computer. */
export const DIRECTORY = '/data'

/**
 * The real clock, which measures the time limits of plugins, such as the limit for `setup`. A plugin may load a
 * package, which takes real time. Simulated time could race ahead meanwhile, and the plugin would seem to be late.
 */
const stepClock: Clock = {
  ...systemPorts.clock,
  after: (delayMs, run) => systemPorts.clock.after(delayMs, run),
}

/** The simulated world around a computer, and the settings of its simulation. */
export interface SimulatedEnvironment {
  /** Keeps the simulated time, runs timed events, and supplies repeatable random numbers. */
  readonly simulation: Simulation
  readonly network: MemoryNetwork
  /** The cluster's DNS name, which resolves to this computer, among others, while a process runs on it. */
  readonly dns?: SimulatedDns | undefined
  /**
   * Set only if this computer reuses the name of a removed one, to the simulated time at which it was added. The time
   * goes into the seed of its random numbers. With only the name as the seed, it would generate the same ids as the
   * removed computer.
   */
  readonly builtAtMs?: number | undefined
  /**
   * True if no plugin waits for something outside the simulation, such as a real file. The time limits of plugins then
   * use simulated time too.
   */
  readonly arePluginsSimulated?: boolean | undefined
  /** The size of the files into which the node's Raft log is divided. */
  readonly segmentBytes: number
  /** Duration of a disk operation, in milliseconds. */
  readonly diskMs: (work: Work) => number
  /** Lets a test hold back a disk operation after `diskMs` has passed. The operation takes effect when it calls `run`. */
  readonly queueAtDisk?: DiskScheduler['later'] | undefined
}

export const hostOf = (address: string): string => address.slice(0, address.lastIndexOf(':'))

export class Computer {
  readonly name: string
  readonly address: string
  readonly clocks: Clocks
  disk: CrashDisk
  process: SimulatedProcess | undefined
  readonly #around: SimulatedEnvironment
  /** This computer's own sequence of random numbers. */
  readonly #chance: Stream
  /** Rises with each power cut. The node gets it as the boot id, which tells a reboot from a crash of the process. */
  #boots = 1

  constructor(name: string, address: string, clocks: Clocks, around: SimulatedEnvironment) {
    this.name = name
    this.address = address
    this.clocks = clocks
    this.#around = around
    const suffix = around.builtAtMs === undefined ? '' : `@${around.builtAtMs}`
    this.#chance = around.simulation.stream(`computer:${name}${suffix}`)
    this.disk = new CrashDisk(this.#scheduler())
  }

  /**
   * Makes each disk operation take simulated time. The disk keeps working while the process is paused, but the process
   * gets the results only when it resumes.
   */
  #scheduler(): DiskScheduler {
    const { simulation, diskMs, queueAtDisk = (run) => run() } = this.#around
    return {
      later: (run, work, bytes) => void simulation.after(diskMs(work), () => queueAtDisk(run, work, bytes)),
      hand: (answer) => {
        if (this.process === undefined) answer()
        else this.process.reach(answer)
      },
    }
  }

  get isPaused(): boolean {
    return this.process?.isPaused === true
  }

  /**
   * Starts a process, and opens a node in it.
   *
   * @param over lets a test wrap the node's storage.
   * @param act the options for this one start, which are the second argument of the public `open()`.
   */
  start(
    config: ResolvedConfig,
    over = (storage: NodeStorage) => storage,
    act: StartAct = {},
  ): Promise<OpenNode> {
    return openResolved(config, this.#portsOf(this.#spawn(), over), act)
  }

  /**
   * Like `start`, but returns what the public `open()` returns. The result differs if the config lets a failed node
   * restart within its process: it is then a handle that passes each call to whichever node is running.
   */
  open(config: ResolvedConfig, act: StartAct, over = (storage: NodeStorage) => storage): Promise<NodeHandle> {
    return openNode(config, act, this.#portsOf(this.#spawn(), over))
  }

  #spawn(): SimulatedProcess {
    this.process = new SimulatedProcess(this.#around.simulation, this.clocks, this.#chance)
    this.#around.dns?.list(hostOf(this.address))
    return this.process
  }

  #portsOf({ clock, entropy }: SimulatedProcess, over: (storage: NodeStorage) => NodeStorage): OpenPorts {
    const { network, dns } = this.#around
    return {
      clock,
      entropy,
      openStorage: async (config, system) => over(await this.#openStorage(config, system)),
      openTransport: async () => memoryTransport(network, this.address, clock),
      dns: dns?.resolver(clock),
      openEndpoint: undefined,
      isDiskSimulated: true,
      stepClock: this.#around.arePluginsSimulated === true ? clock : stepClock,
    }
  }

  /** Opens the node's files on the simulated disk. A config without a data directory gets its usual storage. */
  #openStorage(config: ResolvedConfig, system: SystemPorts): Promise<NodeStorage> {
    const storage = filesIn(config)
    if (storage === undefined) return openStorage(config, system)
    const { segmentBytes } = this.#around
    return filesOf({ ...config, storage: { ...storage, segmentBytes } }, system, {
      disk: this.disk,
      // The directory needs no lock, because a computer has at most one process.
      lock: async () => ({ release: async () => {} }),
      prepare: async (dir) => {
        if (await this.disk.makeDir(dir)) await this.disk.syncDir('/')
      },
      bootId: () => `boot ${this.#boots}`,
    })
  }

  /** Ends the process at once. Completed disk operations persist; those in progress may or may not take effect. */
  kill(): void {
    if (this.process === undefined) return
    this.process.kill()
    this.process = undefined
    this.#around.network.abandon(this.address)
    this.#around.dns?.unlist(hostOf(this.address))
    // Stop the old disk object, so that the dead process cannot write. The next process gets a new one with the same
    // files.
    this.disk.crash(() => this.#chance.float())
    this.disk = this.disk.processCrash()
  }

  /** Cuts the power: any part of what was not fsynced may be lost. */
  cutPower(): void {
    this.kill()
    this.disk = this.disk.powerLoss(() => this.#chance.float())
    this.#boots++
  }

  /** Replaces the disk by an empty one, as on a new machine. */
  replaceDisk(): void {
    this.disk = new CrashDisk(this.#scheduler())
  }
}
