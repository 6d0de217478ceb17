/**
 * Gives the application access to a node that runs on a worker thread, for `open({ thread: true })` without the option
 * `shared`. (With `shared`, several processes use one node, and thread-participant.ts takes the place of this file.)
 *
 * The application cannot call a node on another thread directly. So `ThreadAccess` starts the worker, and creates the
 * same kind of client that would talk to a remote node. To connect, it creates a `MessageChannel`, sends one port to
 * the worker, and wraps the other port as a socket.
 *
 * The application never sees this class. open-on-thread.ts wraps it in a "handle", which is the application's `db`. The
 * same handles serve `shared`, where the process that runs the node (the "owner") can change. That is why the interface
 * `JoinableAccess` has members such as `node` and `onOwner`, which have nothing to do here.
 *
 * The worker is started once, and is not replaced if it ends. But some configs let the node start again on the same
 * worker after certain failures, such as its removal from the cluster. The client then connects again, and its calls
 * wait for the restarted node.
 */
import type { Socket } from 'node:net'
import { MessageChannel } from 'node:worker_threads'
import type { Closed } from '../../core/api/status.ts'
import { sleep } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import { EndpointClient, type Standby } from '../client/client.ts'
import type { Config, ResolvedConfig } from '../config/index.ts'
import { restartReasons } from '../config/storage.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import { type NodeLog, createLog } from '../lifecycle/node-log.ts'
import { outside, systemPorts } from '../system/system-ports.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { OwnedNode } from '../shared-node/handle.ts'
import type { JoinableAccess } from '../shared-node/open-shared.ts'
import { JOIN_MS } from '../shared-node/node-link.ts'
import { sourceOf } from './config-source.ts'
import { NodeThread } from './node-thread.ts'
import { socketOver } from './port-socket.ts'

/** The pause before a node that has refused the connection is asked again. */
const RETRY_MS = 20

/**
 * Reaches the node on the worker. Its client connects as a "standby", which is the kind of client for a node that the
 * application runs itself. That has two benefits:
 * - A standby may send the request `ready`, which waits until the node is ready.
 * - When the node stops, it tells a standby which requests it has started. The client can then report all other open
 *   requests as not applied.
 *
 * Standbys also serve `shared`, where another process takes over when the node ends. So a standby normally lets calls
 * wait for a successor (`awaitsTakeover`). Here the only possible successor is the restarted node. If the node cannot
 * restart, calls must fail instead of waiting, so `expectsSuccessor` decides.
 */
export class ThreadAccess implements JoinableAccess {
  /** `db.local` and `db.plugin` need the node on this thread. Their errors name this config option as the obstacle. */
  readonly option = 'thread'
  /** Always undefined, because no node on the application's thread can take direct calls. */
  readonly directNode = undefined
  readonly client: EndpointClient
  /** The node's first message on the latest connection, which lists its operations and limits. Set during `join`. */
  hello!: NodeHello
  readonly #nodeLog: NodeLog
  readonly #thread: NodeThread

  /**
   * @param rawConfig the config as the application passed it to `open`.
   * @param act the second argument of `open`: options that apply only to this start of the node.
   * @throws `CONFIG_INVALID`, `UNSUPPORTED` - the config cannot be passed to a thread, or none can be started.
   */
  constructor(config: ResolvedConfig, rawConfig: Config | undefined, act: StartAct) {
    const start = { source: sourceOf(config, rawConfig), act, hasSeenNode: false }
    this.#nodeLog = createLog({ node: config.node.id, ...config.log, logger: config.logger })
    this.#thread = new NodeThread(start, this.log, () => undefined)
    const mayRestart = restartReasons(config).length > 0
    const standby: Standby = {
      // If the config lets the node start again, expect a successor for as long as the worker lives.
      expectsSuccessor: () => mayRestart && this.#thread.result === undefined,
      hello: () => ({}),
      connected: (hello) => (this.hello = hello),
      closing: () => undefined,
      beforeRetry: async (error, signal) => {
        if (!ConcordError.is(error) || error.code !== 'CANNOT_CONNECT' || !error.retryable) throw error
        await sleep(systemPorts.clock, RETRY_MS, { signal, keepAlive: false })
      },
    }
    // `outside` leaves the caller's `AsyncLocalStorage` context, which the long-lived port would keep in memory.
    const dial = async (): Promise<Socket> => outside(() => this.#dial())
    const dialer = { alternatives: 1, endsInSilence: false, dial, moveOn: () => undefined, standby }
    this.client = new EndpointClient(dialer, systemPorts)
  }

  get log(): NodeLog['log'] {
    return this.#nodeLog.log
  }

  /** The object through which the application gets the node's events. Undefined while the worker runs no node. */
  get owned(): OwnedNode | undefined {
    return this.#thread.node?.owned
  }

  get ended(): Promise<Closed> {
    return this.#thread.ended
  }

  /**
   * Never calls the listener. The listener is meant for the moment when this process begins to run a node, and here
   * that happens before `open` returns. A restart does not count, because the node keeps the same `owned` object.
   */
  onOwner(): () => void {
    return () => undefined
  }

  /** Resolves when the node has opened and the client is connected to it. Rejects with the errors of `open`. */
  async join(): Promise<void> {
    await this.#thread.started
    await this.client.hello(JOIN_MS)
  }

  async close(): Promise<void> {
    await this.client.close()
    await this.#thread.close()
    await this.#nodeLog.flush()
  }

  #dial(): Socket {
    const { result } = this.#thread
    if (result !== undefined) throw stoppedError(result.error)
    const { port1, port2 } = new MessageChannel()
    this.#thread.post({ kind: 'connect', port: port2 })
    return socketOver(port1)
  }
}
