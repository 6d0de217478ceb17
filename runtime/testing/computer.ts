/**
 * A simulated computer: clocks, a disk, and at most one process, in which a node runs. As on a real one, the disk
 * outlives the process, and each can be replaced separately.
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
 * Time limits of plugins use the real clock: loading a package takes real time, during which simulated time could pass
 * quickly.
 */
const stepClock: Clock = {
  ...systemPorts.clock,
  after: (delayMs, run) => systemPorts.clock.after(delayMs, run),
}

export interface SimulatedEnvironment {
  readonly simulation: Simulation
  readonly network: MemoryNetwork
  /** Lists the computer while a process runs on it. */
  readonly dns?: SimulatedDns | undefined
  /** Set if a removed computer has had the same name, so that this one does not repeat its ids. */
  readonly builtAtMs?: number | undefined
  /** No plugin waits for anything real, so their time limits use simulated time too. */
  readonly arePluginsSimulated?: boolean | undefined
  /** Size of the segments of the log. */
  readonly segmentBytes: number
  /** Duration of a disk operation, in milliseconds. */
  readonly diskMs: (work: Work) => number
}

export const hostOf = (address: string): string => address.slice(0, address.lastIndexOf(':'))

export class Computer {
  readonly name: string
  readonly address: string
  readonly clocks: Clocks
  disk: CrashDisk
  process: SimulatedProcess | undefined
  readonly #around: SimulatedEnvironment
  readonly #chance: Stream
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

  /** The disk keeps working while the process is paused; its results are delivered when the process resumes. */
  #scheduler(): DiskScheduler {
    const { simulation, diskMs } = this.#around
    return {
      later: (run, work) => void simulation.after(diskMs(work), run),
      hand: (answer) => {
        if (this.process === undefined) answer()
        else this.process.reach(answer)
      },
    }
  }

  get isPaused(): boolean {
    return this.process?.isPaused === true
  }

  /** Starts a process, and opens a node in it; `over` may wrap its storage. */
  start(
    config: ResolvedConfig,
    over = (storage: NodeStorage) => storage,
    act: StartAct = {},
  ): Promise<OpenNode> {
    return openResolved(config, this.#portsOf(this.#spawn(), over), act)
  }

  /** Like `start`, but as `open()` does it: a node that starts again by itself does so behind the same handle. */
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

  #openStorage(config: ResolvedConfig, system: SystemPorts): Promise<NodeStorage> {
    const storage = filesIn(config)
    if (storage === undefined) return openStorage(config, system)
    const { segmentBytes } = this.#around
    return filesOf({ ...config, storage: { ...storage, segmentBytes } }, system, {
      disk: this.disk,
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
    this.disk.crash(() => this.#chance.float())
    this.disk = this.disk.processCrash()
  }

  /** Cuts the power: any part of what was not fsynced may be lost. */
  cutPower(): void {
    this.kill()
    this.disk = this.disk.powerLoss(() => this.#chance.float())
    this.#boots++
  }

  /** An empty disk, as on a new machine. */
  replaceDisk(): void {
    this.disk = new CrashDisk(this.#scheduler())
  }
}
