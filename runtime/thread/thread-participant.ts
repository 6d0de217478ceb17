/**
 * Gives the application access to its node when the config has both `thread: true` and `shared`.
 *
 * With `shared`, several processes open the same data directory and use one node. One process, the owner, runs the
 * node, and the others connect to its socket. When the owner ends, another process takes over. `Participant` is the
 * class that does all this for one process.
 *
 * With `thread`, the work is split between two participants, so that a takeover does not wait for a busy application:
 * - The participant on a worker thread can take over and run the node. `NodeThread` starts and controls that worker.
 * - The participant on the application's thread is only a client. It connects to the node's socket, whether the node
 *   runs on this process's worker or in another process.
 *
 * If the worker ends while the store is open, this file starts a new worker after a pause.
 */
import type { Timer } from '../../engine/ports.ts'
import type { EndpointClient } from '../client/client.ts'
import type { Config, ResolvedConfig } from '../config/index.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import type { NodeLog } from '../lifecycle/node-log.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { OwnedNode } from '../shared-node/handle.ts'
import type { JoinableAccess } from '../shared-node/open-shared.ts'
import { FailurePause } from '../lifecycle/restart/failure-pause.ts'
import { ClientParticipant } from '../shared-node/client-participant.ts'
import { type ConfigSource, sourceOf } from './config-source.ts'
import { NodeThread } from './node-thread.ts'

export class ThreadParticipant implements JoinableAccess {
  /** If the application tries to use the node directly, the error names this config option as the obstacle. */
  readonly option = 'thread'
  /** Always undefined, because no node on the application's thread can take direct calls. */
  readonly directNode = undefined
  readonly client: EndpointClient
  readonly log: NodeLog['log']
  readonly #participant: ClientParticipant
  readonly #ownerListeners = new Set<(node: OwnedNode) => void>()
  /** The pause before a new worker is started. It grows while each worker fails soon after its start. */
  readonly #failurePause = new FailurePause(systemPorts.clock)
  /** The latest config, in a form that can be sent to a worker. */
  #source: ConfigSource
  #thread: NodeThread
  #restart: Timer | undefined
  #isClosed = false

  /**
   * @param rawConfig the config as the application passed it to `open`.
   * @param act the second argument of `open`: options for one start of the node. Only the first worker gets them.
   * @throws `CONFIG_INVALID`, `UNSUPPORTED` - the config cannot be passed to a thread, or none can be started.
   */
  constructor(config: ResolvedConfig, rawConfig: Config | undefined, act: StartAct) {
    this.#source = sourceOf(config, rawConfig)
    this.#participant = new ClientParticipant(config, { ...systemPorts, act })
    this.client = this.#participant.link.client
    this.log = this.#participant.link.log
    this.#thread = this.#startThread(act, false)
  }

  /** The node's first message on the latest connection, which lists its operations and limits. */
  get hello(): NodeHello {
    return this.#participant.link.hello
  }

  /** The object through which the application gets the node's events. Undefined unless this process is the owner. */
  get owned(): OwnedNode | undefined {
    return this.#thread.node?.owned
  }

  /** Calls `listener` whenever this process becomes the owner. Returns a function that removes the listener. */
  onOwner(listener: (node: OwnedNode) => void): () => void {
    this.#ownerListeners.add(listener)
    return () => void this.#ownerListeners.delete(listener)
  }

  /** Resolves when a node answers and the client is connected to it. Rejects with the errors of `open`. */
  async join(): Promise<void> {
    await this.#thread.started
    this.#restartAtEnd()
    await this.#participant.link.connect()
  }

  /** Passes a new config to both participants. Called when this process opens the same directory again. */
  async reconfigure(config: ResolvedConfig, rawConfig: Config | undefined): Promise<void> {
    const source = sourceOf(config, rawConfig)
    await this.#thread.reconfigure(source)
    this.#source = source
    await this.#participant.catchUp(config)
  }

  holdBack(): void {
    this.#thread.post({ kind: 'holdBack' })
  }

  async close(): Promise<void> {
    this.#isClosed = true
    systemPorts.clock.cancel(this.#restart)
    await this.#participant.link.close()
    await this.#thread.close()
  }

  /** @param hasSeenNode true if this process has used the directory before, so that the node's data must exist. */
  #startThread(act: StartAct, hasSeenNode: boolean): NodeThread {
    this.#failurePause.started()
    const thread = new NodeThread({ source: this.#source, act, hasSeenNode }, this.log, (node) => {
      for (const listener of this.#ownerListeners) listener(node)
    })
    // If the worker fails to take over, pass its error to the client, so that calls can fail with that reason.
    thread.onRefusal = (refusal) => this.#participant.reportRefusal(refusal)
    return thread
  }

  /**
   * Arranges for a new worker to be started when the current one ends. Without a worker, this process could never take
   * over again, and there may be no other process that could run the node.
   */
  #restartAtEnd(): void {
    void this.#thread.ended.then(() => this.#restartLater())
  }

  #restartLater(): void {
    if (this.#isClosed) return
    const report = (err: unknown): void => {
      if (!this.#isClosed) this.log.error({ err }, "the node's thread cannot start, and will try again")
    }
    this.#restart = systemPorts.clock.after(this.#failurePause.next(), () => {
      try {
        this.#thread = this.#startThread({}, true)
        this.#thread.started.catch(report)
      } catch (error) {
        report(error)
      }
      // If `#startThread` has thrown, `#thread` is still the ended worker, so this schedules the next attempt.
      this.#restartAtEnd()
    })
  }
}
