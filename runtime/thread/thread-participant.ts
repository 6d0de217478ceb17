/**
 * `thread: true` with `shared`. The thread is the candidate for running the node, so that a takeover does not wait for a busy
 * application. The application's thread is only a client of the node's socket, wherever that node runs.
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
import { Participant } from '../shared-node/participant.ts'
import { type ConfigSource, sourceOf } from './config-source.ts'
import { NodeThread } from './node-thread.ts'

export class ThreadParticipant implements JoinableAccess {
  readonly option = 'thread'
  readonly node = undefined
  readonly #participant: Participant
  readonly #ownerListeners = new Set<(node: OwnedNode) => void>()
  readonly #failurePause = new FailurePause(systemPorts.clock)
  #source: ConfigSource
  #thread: NodeThread
  #restart: Timer | undefined
  #isWithdrawn = false

  /** @throws `CONFIG_INVALID`, `UNSUPPORTED` - the config cannot be passed to a thread, or none can be started. */
  constructor(config: ResolvedConfig, given: Config | undefined, act: StartAct) {
    this.#source = sourceOf(config, given)
    this.#participant = new Participant(config, { ...systemPorts, act, isClientOnly: true })
    this.#thread = this.#startThread(act, false)
  }

  get client(): EndpointClient {
    return this.#participant.client
  }

  get hello(): NodeHello {
    return this.#participant.hello
  }

  get log(): NodeLog['log'] {
    return this.#participant.log
  }

  get owned(): OwnedNode | undefined {
    return this.#thread.node?.owned
  }

  onOwner(listener: (node: OwnedNode) => void): () => void {
    this.#ownerListeners.add(listener)
    return () => void this.#ownerListeners.delete(listener)
  }

  async join(): Promise<void> {
    await this.#thread.started
    this.#restartAtEnd()
    await this.#participant.join()
  }

  async reconfigure(config: ResolvedConfig, given: Config | undefined): Promise<void> {
    const source = sourceOf(config, given)
    await this.#thread.reconfigure(source)
    this.#source = source
    await this.#participant.catchUp(config)
  }

  withdraw(): void {
    this.#isWithdrawn = true
    systemPorts.clock.cancel(this.#restart)
    this.#thread.post({ kind: 'withdraw' })
  }

  async close(): Promise<void> {
    this.withdraw()
    await this.#participant.close()
    await this.#thread.close()
  }

  #startThread(act: StartAct, hasSeenNode: boolean): NodeThread {
    this.#failurePause.started()
    const thread = new NodeThread({ source: this.#source, act, hasSeenNode }, this.log, (node) => {
      for (const listener of this.#ownerListeners) listener(node)
    })
    thread.onRefusal = (refusal) => this.#participant.reportRefusal(refusal)
    return thread
  }

  /** Without a thread this process would never take over again, and it may be the only one. */
  #restartAtEnd(): void {
    void this.#thread.ended.then(() => this.#restartLater())
  }

  #restartLater(): void {
    if (this.#isWithdrawn) return
    const report = (err: unknown): void => {
      if (!this.#isWithdrawn) this.log.error({ err }, "the node's thread cannot start, and will try again")
    }
    this.#restart = systemPorts.clock.after(this.#failurePause.next(), () => {
      try {
        this.#thread = this.#startThread({}, true)
        this.#thread.started.catch(report)
      } catch (error) {
        report(error)
      }
      this.#restartAtEnd()
    })
  }
}
