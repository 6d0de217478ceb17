/**
 * Runs the local cluster of `concord dev`, with which a developer can watch how a cluster copes with failures. Its
 * nodes can be killed, paused and cut off from the network, and then brought back.
 *
 * Each node runs in a process of its own, a `Child`. The nodes do not connect to each other directly, but through
 * proxies in this process, which together are the `Mesh`. To cut a node off, the mesh stops passing on its traffic.
 *
 * `DevCluster` carries out the user's actions, and keeps a `NodeView` of each node for display. It updates the views
 * after its own actions, when a child sends a message, and when a child exits.
 */
import { join } from 'node:path'
import type { SystemPorts } from '../system/system-ports.ts'
import { Child } from './child.ts'
import { Mesh } from './mesh.ts'
import type { DevConsole, DevNode, Facts, FromNode } from './messages.ts'

/**
 * The state of a node's process:
 * - `starting`: it has not reported its status yet. Its first report makes it `running`.
 * - `paused`: `pause()` has suspended it.
 * - `killed`: `kill()` has sent the signal. The process may exist for a moment longer.
 * - `stopping`: `close()` has asked it to stop.
 * - `stopped`: it has not been started yet, or has exited after `close()`.
 * - `ended`: it has exited without being told to.
 */
export type NodeState = 'starting' | 'running' | 'paused' | 'killed' | 'stopping' | 'stopped' | 'ended'

/** A node as it is seen from outside. */
export interface NodeView {
  readonly name: string
  readonly state: NodeState
  readonly isCutOff: boolean
  readonly pid: number | undefined
  /** The latest status report of the current process, with its Raft role, its term and the leader's name. */
  readonly facts: Facts | undefined
  /** The ports on which its plugins listen, by the name of the plugin. */
  readonly ports: Readonly<Record<string, number>>
  /** The URL of its web console, or the reason why it has none. */
  readonly console: DevConsole | undefined
  /** Set in the state `ended`. It is 1 if a signal has ended the process. */
  readonly exitCode: number | undefined
}

/**
 * `file` is the config file of the nodes, if any. `mode` selects a section of that config, such as `env.development`.
 */
export interface DevOptions extends Pick<DevNode, 'file' | 'mode'> {
  readonly names: readonly string[]
  /** Contains a data directory and a log file for each node. */
  readonly dir: string
  /** The file that is run for each node. */
  readonly module: string
}

export interface DevEvents {
  /** A `NodeView` has been updated. */
  changed(): void
  /** A sentence for the user. */
  note(message: string): void
  /** A node has failed, or a signal from outside has ended it. `sentence` says why. */
  failed(name: string, sentence: string): void
}

/** A node that has not stopped this long after the request is killed. */
const STOP_MS = 15_000

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] }

export class DevCluster {
  readonly #options: DevOptions
  readonly #mesh: Mesh
  readonly #system: SystemPorts
  readonly #secret: string
  readonly #events: DevEvents
  readonly #nodes = new Map<string, Mutable<NodeView>>()
  readonly #children = new Map<string, Child>()

  private constructor(options: DevOptions, mesh: Mesh, system: SystemPorts, events: DevEvents) {
    this.#options = options
    this.#mesh = mesh
    this.#system = system
    this.#secret = system.entropy.id()
    this.#events = events
    for (const name of options.names) {
      const unknown = { pid: undefined, facts: undefined, ports: {}, console: undefined, exitCode: undefined }
      this.#nodes.set(name, { name, state: 'stopped', isCutOff: false, ...unknown })
    }
  }

  static async open(options: DevOptions, system: SystemPorts, events: DevEvents): Promise<DevCluster> {
    return new DevCluster(options, await Mesh.open(options.names, system), system, events)
  }

  get nodes(): readonly NodeView[] {
    return [...this.#nodes.values()]
  }

  /**
   * The current leader and its Raft term, or undefined if there is none. A node counts as the leader only if a majority
   * of all nodes are running and report it as the leader of that term. This excludes a cut-off node that still believes
   * it leads, after the others have elected a new leader.
   */
  get leader(): { readonly name: string; readonly term: number } | undefined {
    const running = this.nodes.filter(({ state }) => state === 'running')
    for (const { name, facts } of running) {
      if (facts?.role !== 'leader') continue
      const { term } = facts
      const agree = running.filter((node) => node.facts?.leader === name && node.facts.term === term)
      if (2 * agree.length > this.#nodes.size) return { name, term }
    }
    return undefined
  }

  dataOf(name: string): string {
    return join(this.#options.dir, name)
  }

  // --------------------------------------------------------------------------------------- actions

  /** Starts the process of a node. If the node was just killed, first waits for its old process to exit. */
  start(name: string): void {
    const { file, mode, names, dir, module } = this.#options
    const before = this.#children.get(name)
    if (before !== undefined) {
      if (this.#nodes.get(name)!.state === 'killed') void before.ended.then(() => this.start(name))
      else this.#events.note(`${name} is already running`)
      return
    }
    const { members } = this.#mesh
    const node: DevNode = {
      name,
      at: names.indexOf(name),
      dir: this.dataOf(name),
      file,
      mode,
      members,
      dial: this.#mesh.dialOf(name),
      secret: this.#secret,
      lastHttpPort: this.#nodes.get(name)!.ports['http'],
    }
    const child = new Child(module, node, join(dir, `${name}.log`), {
      onMessage: (message) => this.#received(name, message),
      onExit: (codeOrSignal) => this.#ended(name, codeOrSignal),
    })
    this.#children.set(name, child)
    this.#change(name, { state: 'starting', pid: child.pid, facts: undefined, exitCode: undefined })
  }

  /** Kills the process with SIGKILL, as if its power had failed. */
  kill(name: string): void {
    const child = this.#running(name)
    if (child === undefined) return
    this.#change(name, { state: 'killed' })
    child.kill()
  }

  /** Pauses the process: it does nothing, and its connections stay open. */
  pause(name: string): void {
    const child = this.#running(name)
    if (child === undefined) return
    child.pause()
    this.#change(name, { state: 'paused' })
  }

  resume(name: string): void {
    const child = this.#running(name)
    if (child === undefined) return
    if (!child.isPaused) return this.#events.note(`${name} is not paused`)
    child.resume()
    this.#change(name, { state: this.#nodes.get(name)!.facts === undefined ? 'starting' : 'running' })
  }

  /** Drops all traffic from and to the node, without an error on either side. */
  async cutOff(name: string): Promise<void> {
    await this.#mesh.isolate(name)
    this.#change(name, { isCutOff: true })
  }

  /** Reconnects all nodes that were cut off. */
  async heal(): Promise<void> {
    await this.#mesh.heal()
    for (const name of this.#nodes.keys()) this.#change(name, { isCutOff: false })
  }

  /** Asks the leader to hand the leadership to this node. If this node is the leader, it hands over to another one. */
  transfer(name: string): void {
    const { leader } = this
    if (leader === undefined) return this.#events.note('there is no leader now')
    const to = leader.name === name ? undefined : name
    this.#children.get(leader.name)?.send({ kind: 'transfer', to })
  }

  /** Stops all running nodes, and kills those that do not stop in time. */
  async close(): Promise<void> {
    await this.#mesh.heal().catch(() => undefined)
    const children = [...this.#children.values()]
    for (const [name, child] of this.#children) {
      child.resume()
      this.#change(name, { state: 'stopping' })
      child.send({ kind: 'stop' })
    }
    const timer = this.#system.clock.after(STOP_MS, () => this.killAll(), { keepAlive: true })
    await Promise.all(children.map(({ ended }) => ended))
    this.#system.clock.cancel(timer)
    await this.#mesh.close()
  }

  killAll(): void {
    for (const child of this.#children.values()) child.kill()
  }

  // -------------------------------------------------------------------- messages from the nodes

  /** Returns the node's process, even a paused one. If it has none, tells the user so. */
  #running(name: string): Child | undefined {
    const child = this.#children.get(name)
    if (child === undefined) this.#events.note(`${name} is not running`)
    return child
  }

  #received(name: string, message: FromNode): void {
    const node = this.#nodes.get(name)!
    switch (message.kind) {
      case 'listens':
        // Point the proxies that lead to this node at the address on which it now listens.
        void this.#mesh.lead(name, message.address).catch((error: Error) => this.#events.note(error.message))
        return
      case 'opened':
        return this.#change(name, { ports: message.ports, console: message.console })
      case 'facts':
        // Ignore a report that arrives after the node was paused, killed or told to stop. It must not set `running`
        // again.
        if (node.state !== 'starting' && node.state !== 'running') return
        return this.#change(name, { state: 'running', facts: message.facts })
      case 'note':
        return this.#events.note(`${name}: ${message.message}`)
      case 'failed':
        // Forget the ports, so that the next start does not ask for the same HTTP port again. The node may have failed
        // because another program has taken that port.
        this.#change(name, { ports: {} })
        this.#events.failed(name, message.sentence)
    }
  }

  /** Records that the node's process has exited. `codeOrSignal` is its exit code, or the signal that has ended it. */
  #ended(name: string, codeOrSignal: number | NodeJS.Signals): void {
    const { state } = this.#nodes.get(name)!
    this.#children.delete(name)
    void this.#mesh.lead(name, undefined)
    const isTold = state === 'killed' || state === 'stopping'
    const end = state === 'killed' ? state : isTold ? 'stopped' : 'ended'
    const exitCode = isTold ? undefined : typeof codeOrSignal === 'number' ? codeOrSignal : 1
    if (typeof codeOrSignal === 'string' && !isTold)
      this.#events.failed(name, `the process of ${name} was ended by ${codeOrSignal}`)
    this.#change(name, { state: end, pid: undefined, facts: undefined, exitCode })
  }

  #change(name: string, change: Partial<NodeView>): void {
    Object.assign(this.#nodes.get(name)!, change)
    this.#events.changed()
  }
}
