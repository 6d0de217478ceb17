/**
 * Replaces a failed node with a new one, so that the application can keep using the same `db`. restarting-handle.ts
 * uses it in the application's thread, and runtime/thread/worker.ts in a worker thread.
 *
 * A new start resolves only some failures, which the error names in `details.reason`: PostgreSQL has lost writes, the
 * cluster has removed this node while it was away, or the cluster has ended. In the last two cases the next node is a
 * new "incarnation": it has the same name, but a new identity and no data.
 *
 * After such a failure, `Restarter` waits until the failed node has closed, pauses, and opens the next node with the
 * same config. It keeps trying until a node starts, `close` is called, or an error in `FINAL` occurs. After any other
 * failure, no node follows.
 *
 * The logger and the listeners of `db.on` belong to the `Restarter`, so that they outlive each node.
 */
import type { Closed } from '../../../core/api/status.ts'
import type { Listeners } from '../../../engine/helpers/listeners.ts'
import { Backoff, sleep } from '../../../core/base/time.ts'
import { ConcordError, type ErrorCode, messageOf } from '../../../core/errors.ts'
import type { MethodRunner } from '../../../engine/plugin-host/client-methods.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import { hasEnded, isRejoining, needsNewIncarnation } from '../../../engine/node/state-errors.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { type SystemPorts, outside, systemPorts } from '../../system/system-ports.ts'
import type { StartAct } from '../accept-loss.ts'
import { type ConcordEvents, type OpenNode, checkListener, nodeListeners } from '../embedded-node.ts'
import { type NodeLog, createLog } from '../node-log.ts'
import type { NodeRun } from '../node-run.ts'
import { type OpenPorts, openResolved } from '../open.ts'
import { RestartPolicy } from './restart-policy.ts'

/**
 * Errors of a start after which no further attempt is made. They mean that the data needs another program or config,
 * and further attempts would only hide that from the operator. The exception is a `NODE_REMOVED` after which the node
 * may join again (`isRejoining`).
 */
const FINAL: ReadonlySet<ErrorCode> = new Set([
  'SLICE_MISSING',
  'UNSUPPORTED',
  'IDENTITY_MISMATCH',
  'NODE_REMOVED',
])
const READY_PAUSE_MS = 10

/** One attempt to start a node. */
interface Attempt {
  /** Set once the node has been created. */
  node?: OpenNode
  /** Set if the node has begun to stop before `#adopt` made it the current node. Says why it stopped. */
  earlyStop?: Closed
}

type State =
  | { readonly name: 'starting' | 'running' }
  /** `obstacle` is the failure of the previous node, or the error of the latest attempt to start the next one. */
  | { readonly name: 'restarting'; readonly obstacle: Error }
  /** No node will take calls again, because of a failure or a `close`. The last node may still be closing. */
  | { readonly name: 'ended'; readonly result: Closed }

export class Restarter {
  /** The current node, which takes the calls. During a restart and after the end, it is the last node that did. */
  node!: OpenNode
  readonly config: ResolvedConfig
  /** The clock and the randomness for all nodes, and any other dependencies that the caller has replaced. */
  readonly system: SystemPorts & Partial<OpenPorts>
  readonly #nodeLog: NodeLog
  readonly #listeners: Listeners<ConcordEvents>
  readonly #policy: RestartPolicy
  readonly #closing = new AbortController()
  readonly #closed = Promise.withResolvers<Closed>()
  #state: State = { name: 'starting' }
  /** The latest attempt. While a node is starting, the attempt's node is not yet `this.node`. */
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

  /**
   * Opens the first node. If that node learns during its start that it needs a new incarnation, the start is tried once
   * more. Any other failure rejects.
   *
   * @throws the errors of `open`.
   */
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

  get state(): State {
    return this.#state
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

  /**
   * Sets the function that is called when a new node takes calls, when a restart begins, and when `result` is set. It
   * is called before the listeners of `restart` and `stopped`.
   */
  onChange(fn: () => void): void {
    this.#onChange = fn
  }

  /** Adds a listener, like `on` of a node. `ready` and `stopped` are emitted only once, not once for each node. */
  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const missed =
      event === 'ready' && this.#wasReady ? { revision: this.node[CONTROL].appliedRevision } : undefined
    return this.#listeners.add(event, fn, missed as ConcordEvents[E] | undefined)
  }

  /**
   * Closes the current node, or gives up the start of the next one. Never rejects.
   *
   * @param methods runs the plugin methods of the application's `db`, such as its locks. A running node closes it
   *   together with its own runner, while the node still takes calls.
   */
  async close(methods?: MethodRunner): Promise<void> {
    const isFirstCall = !this.#closing.signal.aborted
    this.#closing.abort()
    if (this.#state.name === 'running') void this.node[CONTROL].shutdown.close(methods)
    else if (this.#state.name === 'restarting' && isFirstCall) {
      this.#policy.holdProcess()
      this.#cleanup = methods?.close()
      this.#enter({ name: 'ended', result: { reason: 'closed' } })
    } else void methods?.close()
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
      stopping: (node, ending) => this.#stopping(node, ending),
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

  /** Makes an opened node the current one. If the node has already begun to stop, that stop is handled now. */
  #adopt(node: OpenNode): void {
    this.node = node
    this.#policy.pause.started()
    const { earlyStop } = this.#attempt
    if (earlyStop !== undefined) return void this.#stopping(node, earlyStop)
    this.#enter({ name: 'running' })
  }

  /**
   * Called when a node begins to stop. For the current node, it decides whether another node follows. For a node that
   * is still starting, it notes why it stops. Returns true if the stopping node need not report its failure itself.
   */
  #stopping(node: OpenNode, ending: Closed): boolean {
    const { error } = ending
    if (node !== this.node) {
      this.#attempt.earlyStop = ending
      return this.#state.name === 'restarting' || needsNewIncarnation(error)
    }
    const reason = this.#closing.signal.aborted ? undefined : this.#policy.noteFailure(this.config, error)
    if (reason === undefined) {
      this.#enter({ name: 'ended', result: ending })
      void node.closed.then((result) => {
        // Take the final result. Only after the node has closed does it say whether the last backup has succeeded.
        this.#state = { name: 'ended', result }
        this.#finish()
      })
      return false
    }
    const ports = this.#ports()
    // The node's servers have kept the process alive, and those of the next node will. Keep it alive in between.
    if (ports.size > 0) this.#policy.holdProcess()
    // Restart only after the failed node has released its network ports and connections.
    void outside(() => node.closed.then(() => this.#restart(error!, ports)))
    this.#enter({ name: 'restarting', obstacle: error! })
    this.#listeners.emitLater('restart', { reason, error: error! })
    if (this.#leader !== undefined && this.#leader.leader !== null)
      this.#listeners.emitLater('leader', (this.#leader = { ...this.#leader, leader: null, isSelf: false }))
    return true
  }

  /**
   * Waits until a node that has rejoined its cluster is ready. A new incarnation is empty at first, and `db.local` must
   * not show that empty store. Also resolves if the node stops, or `close` is called.
   */
  async #untilCaughtUp(node: OpenNode): Promise<void> {
    const { signal } = this.#closing
    for (;;) {
      try {
        return await node.ready({ signal, timeoutMs: this.config.timeoutMs })
      } catch (error) {
        const hasStopped = signal.aborted || this.#attempt.earlyStop !== undefined
        if (!ConcordError.is(error) || !error.retryable || hasStopped) return
        this.#state = { name: 'restarting', obstacle: error }
        await sleep(this.system.clock, READY_PAUSE_MS, { keepAlive: false })
      }
    }
  }

  /** Tries to open the next node until one runs, `close` is called, or a final error occurs. Never rejects. */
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
        // The plugin may have failed because another socket has taken its previous port. So go back to port 0.
        if (code === 'PLUGIN_FAILED') config = this.config
        this.#state = { name: 'restarting', obstacle: error }
        this.log.error({ err: error }, 'the node cannot start yet, and will try again')
      }
    }
    this.#finish()
  }

  /** Returns the network ports on which the built-in plugins of the current node listen, by the plugin's name. */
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
    this.#closed.resolve(this.#nodeLog.flush().then(() => this.result!))
  }
}

/**
 * Returns the config for the next node. Where a built-in plugin has `port: 0`, it gets the port that the system chose
 * for the previous node, because clients know that port.
 */
function withPorts(config: ResolvedConfig, ports: ReadonlyMap<string, number>): ResolvedConfig {
  const plugins = { ...config.plugins }
  for (const [name, port] of ports) {
    const options = plugins[name]
    if (options && options['port'] === 0) plugins[name] = { ...options, port }
  }
  return { ...config, plugins }
}
