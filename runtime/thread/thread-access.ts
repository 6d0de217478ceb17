/** `thread: true` without `shared`: the node runs on one thread for its whole life, and the client reaches it through a port. */
import type { Socket } from 'node:net'
import { MessageChannel } from 'node:worker_threads'
import type { Closed } from '../../core/api/types.ts'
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
import { JOIN_MS } from '../shared-node/participant.ts'
import { sourceOf } from './config-source.ts'
import { NodeThread } from './node-thread.ts'
import { socketOver } from './port-socket.ts'

/** The pause before a node that has refused the connection is asked again. */
const RETRY_MS = 20

/** It connects as a standby, for `ready` and for exact outcomes when the node stops. The node has a successor only if it can start again. */
class ThreadClient extends EndpointClient {
  hasSuccessor = (): boolean => false

  override get awaitsTakeover(): boolean {
    return this.hasSuccessor()
  }
}

export class ThreadAccess implements JoinableAccess {
  readonly option = 'thread'
  readonly node = undefined
  readonly client: EndpointClient
  hello!: NodeHello
  readonly #nodeLog: NodeLog
  readonly #thread: NodeThread

  /** @throws `CONFIG_INVALID`, `UNSUPPORTED` - the config cannot be passed to a thread, or none can be started. */
  constructor(config: ResolvedConfig, given: Config | undefined, act: StartAct) {
    const start = { source: sourceOf(config, given), act, hasSeenNode: false }
    this.#nodeLog = createLog({ node: config.node.id, ...config.log, logger: config.logger })
    this.#thread = new NodeThread(start, this.log, () => undefined)
    const standby: Standby = {
      hello: () => ({}),
      connected: (hello) => (this.hello = hello),
      closing: () => undefined,
      beforeRetry: async (error, signal) => {
        if (!ConcordError.is(error) || error.code !== 'CANNOT_CONNECT' || !error.retryable) throw error
        await sleep(systemPorts.clock, RETRY_MS, { signal, keepAlive: false })
      },
    }
    const dial = async (): Promise<Socket> => outside(() => this.#dial())
    const dialer = { alternatives: 1, endsInSilence: false, dial, moveOn: () => undefined, standby }
    const client = (this.client = new ThreadClient(dialer, systemPorts))
    if (restartReasons(config).length > 0) client.hasSuccessor = () => this.#thread.result === undefined
  }

  get log(): NodeLog['log'] {
    return this.#nodeLog.log
  }

  get owned(): OwnedNode | undefined {
    return this.#thread.node?.owned
  }

  get ended(): Promise<Closed> {
    return this.#thread.ended
  }

  /** The owner is announced before there is a handle, and stays the same when its node starts again. */
  onOwner(): () => void {
    return () => undefined
  }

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
