/** One process among those that share a node: its connection to the node, and its candidacy for running it. */
import { ConcordError } from '../../core/errors.ts'
import { EndpointClient, type Standby } from '../client/client.ts'
import { type ConfigDigests, differences, digestsOf } from '../config/digests.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { preloadPackages } from '../config/packages/unmet.ts'
import type { OpenNode } from '../open/embedded-node.ts'
import { type NodeLog, createLog } from '../open/node-log.ts'
import type { HelloToStandby } from '../protocol/standby.ts'
import type { NodeAccess } from './handle.ts'
import { Ownership, type OwnershipParts } from './ownership.ts'

/** How long `open` waits at least for a node that another process is recovering or closing. */
export const JOIN_MS = 30_000

export interface ParticipantOptions extends Omit<OwnershipParts, 'dir' | 'log' | 'config'> {
  /** The process exists to run the node, so it takes over before all others. Default false. */
  readonly isDedicated?: boolean | undefined
  /** It never runs the node, and does not compare configs: another thread of this process does both. Default false. */
  readonly isClientOnly?: boolean | undefined
}

export class Participant implements NodeAccess {
  readonly option = 'shared'
  readonly client: EndpointClient
  hello!: HelloToStandby
  readonly #dir: string
  readonly #nodeLog: NodeLog
  readonly #ownership: Ownership
  readonly #ownerListeners = new Set<(node: OpenNode) => void>()
  readonly #isClientOnly: boolean
  #config: ResolvedConfig
  #digests: ConfigDigests
  /** The differences between the configs that were logged last. */
  #differing = ''
  /** The node of this process that the client was last connected to. */
  #announced: OpenNode | undefined

  constructor(config: ResolvedConfig, options: ParticipantOptions) {
    const { clock, entropy, isDedicated = false } = options
    const dir = (this.#dir = directoryOf(config))
    this.#config = config
    this.#digests = digestsOf(config)
    this.#nodeLog = createLog({ node: config.node.id, ...config.log, logger: config.logger })
    const ownership = new Ownership({ ...options, dir, log: this.log, config: () => this.#config })
    this.#ownership = ownership
    this.#isClientOnly = options.isClientOnly === true
    if (this.#isClientOnly) ownership.withdraw()
    const sinceMs = isDedicated ? Infinity : clock.wallMs()
    const standby: Standby = {
      hello: () => (ownership.isCandidate ? { sinceMs } : {}),
      connected: (hello) => this.#connected(hello),
      closing: ({ isSuccessor }) => (isSuccessor ? undefined : ownership.deferToSuccessor()),
      beforeRetry: async (error, signal) => {
        if (!ConcordError.is(error) || error.code !== 'CANNOT_CONNECT' || !error.retryable) throw error
        await ownership.pause(signal)
      },
    }
    const dial = (signal: AbortSignal) => ownership.dial(signal)
    // If the owner does not respond, it still has the lock: another connection would not help.
    const dialer = { alternatives: 1, endsInSilence: false, dial, moveOn: () => undefined, standby }
    this.client = new EndpointClient(dialer, { clock, entropy })
  }

  get log(): NodeLog['log'] {
    return this.#nodeLog.log
  }

  get node(): OpenNode | undefined {
    return this.#announced === this.#ownership.node ? this.#announced : undefined
  }

  get owned(): OpenNode | undefined {
    return this.node
  }

  /**
   * Resolves when a node answers, in this process or in another one.
   *
   * @throws the errors of `open`. `DIRECTORY_LOCKED`, `CANNOT_CONNECT` - the process that has the directory does not answer.
   */
  async join(): Promise<void> {
    const waitMs = Math.max(JOIN_MS, this.#config.timeoutMs)
    for (;;) {
      try {
        await this.client.hello(waitMs)
        if (this.#isClientOnly) return
        // Loading them takes longer than the rest of a takeover.
        return await preloadPackages(this.#config)
      } catch (error) {
        if (!ConcordError.is(error) || error.code !== 'CANNOT_CONNECT' || !error.retryable) throw error
        // The own recovery may take any time, as in `open`.
        if (this.#ownership.isOpening) continue
        throw this.#unanswered(error, waitMs)
      }
    }
  }

  #unanswered(error: ConcordError, waitMs: number): ConcordError {
    const { obstacle } = this.#ownership
    const { code, message, details } = obstacle ?? error
    const why = obstacle === undefined ? message : `process ${String(details?.['pid'])} has locked it`
    const text = `no node has answered on ${this.#dir} for ${waitMs} ms: ${why}. If its recovery takes longer, raise timeoutMs`
    return new ConcordError(code, text, { details: { dir: this.#dir, ...details } })
  }

  /** Uses this config for the next takeover: a hot reload has opened the directory again. */
  reconfigure(config: ResolvedConfig): void {
    this.#config = config
    this.#digests = digestsOf(config)
    this.#compareConfigs()
  }

  onOwner(listener: (node: OpenNode) => void): () => void {
    this.#ownerListeners.add(listener)
    return () => void this.#ownerListeners.delete(listener)
  }

  /** From now on this process does not take over. */
  withdraw(): void {
    this.#ownership.withdraw()
  }

  /** Disconnects, and closes the node if this process runs it. */
  async close(): Promise<void> {
    this.withdraw()
    await this.client.close()
    await this.#ownership.close()
    this.#nodeLog.flush()
  }

  #connected(hello: HelloToStandby): void {
    const { node } = this.#ownership
    const isTakeover = this.hello !== undefined
    this.hello = hello
    this.#ownership.connected()
    this.#compareConfigs()
    if (node === this.#announced) return
    this.#announced = node
    if (node === undefined) return
    if (isTakeover) this.log.info('this process has taken over the shared node')
    for (const listener of this.#ownerListeners) listener(node)
  }

  #compareConfigs(): void {
    if (this.#isClientOnly) return
    const ofNode = this.hello.config
    const differing = ofNode === undefined ? '' : differences(ofNode, this.#digests).join(', ')
    if (differing !== '' && differing !== this.#differing) {
      this.log.warn(
        `the shared node runs with a config that differs from this one in ${differing}. This one applies only after this process has taken over or restarted as the owner`,
      )
    }
    this.#differing = differing
  }
}

/** The validation of the config refuses `shared` without a directory. */
export const directoryOf = ({ storage }: ResolvedConfig): string => (storage as { readonly dir: string }).dir
