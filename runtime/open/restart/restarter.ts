/**
 * Runs one node after the other in this thread. When a node fails for a reason that a new start resolves, it is closed, and
 * the next one is opened with the same config. An error names that reason in `details.reason`.
 */
import type { Closed } from '../../../core/api/types.ts'
import type { Listeners } from '../../../core/base/listeners.ts'
import { Backoff, sleep } from '../../../core/base/time.ts'
import { ConcordError, type ErrorCode, messageOf } from '../../../core/errors.ts'
import type { MethodRunner } from '../../../core/host/client-methods.ts'
import type { Log } from '../../../core/host/context-types.ts'
import { hasEnded, isRejoining, needsNewIncarnation } from '../../../core/node/state-errors.ts'
import { CONTROL } from '../../../core/store/internal.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { type SystemPorts, outside, systemPorts } from '../../system/system-ports.ts'
import type { StartAct } from '../accept-loss.ts'
import { type ConcordEvents, type OpenNode, checkListener, nodeListeners } from '../embedded-node.ts'
import { type NodeLog, createLog } from '../node-log.ts'
import type { NodeRun } from '../node-run.ts'
import { type OpenPorts, openResolved } from '../open.ts'
import { RestartPolicy } from './restart-policy.ts'

/** The data needs another program or config, so further attempts would only hide that from the operator. */
const FINAL: ReadonlySet<ErrorCode> = new Set([
  'SLICE_MISSING',
  'UNSUPPORTED',
  'IDENTITY_MISMATCH',
  'NODE_REMOVED',
])
const READY_PAUSE_MS = 10

/** The start of one node. */
interface Attempt {
  /** Set once the node has been created. */
  node?: OpenNode
  /** Why it has stopped before its start was complete. */
  earlyStop?: Closed
}

type State =
  | { readonly name: 'starting' | 'running' }
  /** `obstacle`: the failure of the last node, or the error of the latest attempt to start the next one. */
  | { readonly name: 'restarting'; readonly obstacle: Error }
  /** The last node has failed, or no next one will be opened. */
  | { readonly name: 'ended'; readonly result: Closed }

export class Restarter {
  /** The node that takes calls, or the last one that did. */
  node!: OpenNode
  readonly config: ResolvedConfig
  /** The time and the randomness of all nodes, with the other ports that the caller has replaced. */
  readonly system: SystemPorts & Partial<OpenPorts>
  readonly #nodeLog: NodeLog
  readonly #listeners: Listeners<ConcordEvents>
  readonly #policy: RestartPolicy
  readonly #closing = new AbortController()
  readonly #closed = Promise.withResolvers<Closed>()
  #state: State = { name: 'starting' }
  /** The latest one. */
  #attempt: Attempt = {}
  #leader: ConcordEvents['leader'] | undefined
  #wasReady = false
  #onChange: (() => void) | undefined
  #cleanup: Promise<void> | undefined

  private constructor(config: ResolvedConfig, system: Partial<OpenPorts>) {
    this.system = { ...systemPorts, ...system }
    this.config = config
    const about = () => this.#attempt.node?.[CONTROL].telemetry.tracer?.logFields()
    this.#nodeLog = createLog({ node: config.node.id, ...config.log, logger: config.logger, about })
    this.#listeners = nodeListeners(this.log)
    this.#policy = new RestartPolicy(this.system.clock, this.log)
  }

  /** Opens the first node. It is tried again only if it learns during its start that it needs a new incarnation. @throws the errors of `open`. */
  static async open(
    config: ResolvedConfig,
    act: StartAct,
    system: Partial<OpenPorts> = {},
  ): Promise<Restarter> {
    const restarter = new Restarter(config, system)
    const rejoin = (error: unknown): Promise<OpenNode> => {
      const cause = restarter.#attempt.earlyStop?.error
      if (!needsNewIncarnation(cause)) throw error
      restarter.#policy.noteFailure(config, cause)
      return restarter.#open(config, {}, cause)
    }
    restarter.#adopt(await restarter.#open(config, act).catch(rejoin))
    return restarter
  }

  get log(): Log {
    return this.#nodeLog.log
  }

  /** Why no node takes calls; defined during a restart. */
  get obstacle(): Error | undefined {
    return this.#state.name === 'restarting' ? this.#state.obstacle : undefined
  }

  /** Defined when no node will take calls again. */
  get result(): Closed | undefined {
    return this.#state.name === 'ended' ? this.#state.result : undefined
  }

  /** Resolves when the last node has stopped; never rejects. */
  get closed(): Promise<Closed> {
    return this.#closed.promise
  }

  /** Sets the function that is called, before any listener, when `node`, `obstacle` or `result` has changed. */
  onChange(fn: () => void): void {
    this.#onChange = fn
  }

  /** Like that of a node. `ready` and `stopped` occur once, not for each node. */
  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const missed =
      event === 'ready' && this.#wasReady ? { revision: this.node[CONTROL].appliedRevision } : undefined
    return this.#listeners.add(event, fn, missed as ConcordEvents[E] | undefined)
  }

  /**
   * Closes the node, or gives up the start of the next one. Never rejects.
   *
   * @param methods closed like the node's own, while it still takes calls.
   */
  async close(methods?: MethodRunner): Promise<void> {
    if (!this.#closing.signal.aborted) {
      this.#closing.abort()
      if (this.#state.name === 'restarting') {
        this.#policy.holdProcess()
        this.#cleanup = methods?.close()
        this.#enter({ name: 'ended', result: { reason: 'closed' } })
      } else if (this.#state.name === 'running') void this.node[CONTROL].closeWith(methods)
    }
    await Promise.all([this.closed, this.#cleanup])
  }

  #open(config: ResolvedConfig, act: StartAct, after?: Error): Promise<OpenNode> {
    this.#attempt = {}
    const run: NodeRun = {
      nodeLog: this.#nodeLog,
      restarts: this.#policy.counts(config),
      clusterId: (this.node as OpenNode | undefined)?.[CONTROL].clusterId,
      after,
      signal: this.#closing.signal,
      created: (node) => this.#listenTo(node),
      stopping: (node, why) => this.#stopping(node, why),
    }
    return openResolved(config, { ...this.system, run }, act)
  }

  #listenTo(node: OpenNode): void {
    this.#attempt.node = node
    node.on('leader', (event) => this.#listeners.emit('leader', (this.#leader = event)))
    node.on('stall', (event) => this.#listeners.emit('stall', event))
    node.on('ready', (event) => {
      if (this.#wasReady) return
      this.#wasReady = true
      this.#listeners.emit('ready', event)
    })
  }

  #adopt(node: OpenNode): void {
    this.node = node
    this.#policy.pause.started()
    const { earlyStop } = this.#attempt
    if (earlyStop !== undefined) return void this.#stopping(node, earlyStop)
    this.#enter({ name: 'running' })
  }

  #stopping(node: OpenNode, why: Closed): boolean {
    const { error } = why
    if (node !== this.node) {
      this.#attempt.earlyStop = why
      return this.#state.name === 'restarting' || needsNewIncarnation(error)
    }
    const reason = this.#closing.signal.aborted ? undefined : this.#policy.noteFailure(this.config, error)
    if (reason === undefined) {
      this.#enter({ name: 'ended', result: why })
      void node.closed.then((result) => {
        // Only now does it say whether the last backup has succeeded.
        this.#state = { name: 'ended', result }
        this.#finish()
      })
      return false
    }
    const ports = this.#ports()
    // Its servers have kept the process alive, and will again.
    if (ports.size > 0) this.#policy.holdProcess()
    // The failed node releases its ports and connections first.
    void outside(() => node.closed.then(() => this.#restart(error!, ports)))
    this.#enter({ name: 'restarting', obstacle: error! })
    this.#listeners.emitLater('restart', { reason, error: error! })
    if (this.#leader !== undefined && this.#leader.leader !== null)
      this.#listeners.emitLater('leader', (this.#leader = { ...this.#leader, leader: null, isSelf: false }))
    return true
  }

  /** A new incarnation is empty at first, and `local` must not show that. Also resolves if the node stops, or `close` is called. */
  async #untilCaughtUp(node: OpenNode): Promise<void> {
    const { signal } = this.#closing
    for (;;) {
      try {
        return await node.ready({ signal })
      } catch (error) {
        const hasStopped = signal.aborted || this.#attempt.earlyStop !== undefined
        if (!ConcordError.is(error) || !error.retryable || hasStopped) return
        this.#state = { name: 'restarting', obstacle: error }
        await sleep(this.system.clock, READY_PAUSE_MS, { keepAlive: false })
      }
    }
  }

  /** Never rejects. */
  async #restart(failure: Error, ports: ReadonlyMap<string, number>): Promise<void> {
    const { signal } = this.#closing
    const { clock, entropy } = this.system
    let after = failure
    let config = withPorts(this.config, ports)
    while (this.result === undefined) {
      try {
        // With jitter, because all processes of a store may have failed together.
        const pauseMs = Backoff.jitter(this.#policy.pause.next(), entropy)
        await sleep(clock, pauseMs, { signal, keepAlive: false })
        const node = await this.#open(config, {}, after)
        if (isRejoining(after)) await this.#untilCaughtUp(node)
        if (this.result !== undefined) await node.close()
        else if (this.#attempt.earlyStop !== undefined) throw this.#attempt.earlyStop.error
        else {
          this.#policy.releaseProcess()
          this.log.info({ revision: node[CONTROL].appliedRevision }, 'the node has started again')
          return this.#adopt(node)
        }
      } catch (thrown) {
        await this.#attempt.node?.closed
        if (this.result !== undefined) break
        const error = thrown instanceof Error ? thrown : new Error(messageOf(thrown))
        const code = ConcordError.is(error) ? error.code : undefined
        if (code !== undefined && FINAL.has(code) && !isRejoining(error)) {
          this.log.fatal({ err: error }, 'the node cannot start again, and stops')
          this.#enter({ name: 'ended', result: { reason: 'failed', error } })
          break
        }
        if (hasEnded(error)) after = error
        // Another socket may have been given such a port meanwhile.
        if (code === 'PLUGIN_FAILED') config = this.config
        this.#state = { name: 'restarting', obstacle: error }
        this.log.error({ err: error }, 'the node cannot start yet, and will try again')
      }
    }
    this.#finish()
  }

  /** The ports on which built-in plugins of the node listen, by plugin. */
  #ports(): Map<string, number> {
    const { plugins, use } = this.config
    const ports = new Map<string, number>()
    for (const [name, options] of Object.entries(plugins)) {
      if (options === false || options['port'] === undefined || use.includes(name)) continue
      const { url } = Object(this.node.plugin(name as never)) as { readonly url?: unknown }
      if (typeof url === 'string') ports.set(name, Number(URL.parse(url)?.port))
    }
    return ports
  }

  #enter(state: State): void {
    this.#state = state
    this.#onChange?.()
  }

  #finish(): void {
    this.#policy.releaseProcess()
    this.#listeners.emit('stopped', this.result!)
    this.#nodeLog.flush()
    this.#closed.resolve(this.result!)
  }
}

/** Replaces each port 0 by the one that the system has chosen, which clients know. */
function withPorts(config: ResolvedConfig, ports: ReadonlyMap<string, number>): ResolvedConfig {
  const plugins = { ...config.plugins }
  for (const [name, port] of ports) {
    const options = plugins[name]
    if (options && options['port'] === 0) plugins[name] = { ...options, port }
  }
  return { ...config, plugins }
}
