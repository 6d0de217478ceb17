/**
 * The object that represents a running node in the node's own thread. `Concord` is its public type, and `OpenNode`
 * implements it from the components that open.ts has built. The application gets this object from `open`, unless the
 * node can be replaced or runs elsewhere. In those cases, `open` returns a "handle", which forwards to the node.
 *
 * `OpenNode` inherits the store's methods, such as `get` and `put`, from `Kv`. It adds what concerns the node itself:
 * `ready`, events, the services of plugins, and `close`. What Concord's own code needs beyond that is in `NodeControl`,
 * which a symbol hides from applications.
 */
import { type CallRules, OPTIONS, checkCall } from '../../engine/calls/options/call-options.ts'
import { Listeners } from '../../engine/helpers/listeners.ts'
import { describe } from '../../core/base/arguments.ts'
import { type ResolvedConfig, postgresIn } from '../config/index.ts'
import { restartReasonOf } from '../config/storage.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { NodeEvents } from '../../core/api/hook-events.ts'
import { Kv } from '../../engine/calls/store/kv.ts'
import type { ReadBudget } from '../../engine/node/read-budget.ts'
import type { WriteHolds } from '../../engine/calls/order/write-holds.ts'
import type { FirstState } from './managed/first-state.ts'
import { NodeCalls, storePartsOf } from './node-calls.ts'
import { NodeControl } from './node-control.ts'
import type { NodeRun } from './node-run.ts'
import { Shutdown, type ShutdownParts } from './shutdown.ts'
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import type { Log, Plugin, PluginName, ServiceOf } from '../../engine/plugin.ts'
import type { LocalReads, Store } from '../../engine/api/store.ts'
import type { Telemetry } from '../../core/telemetry.ts'
import type { CallOptions } from '../../core/api/types.ts'
import type { Closed } from '../../core/api/status.ts'
import { CONTROL } from '../../engine/calls/store/internal.ts'
import { joinSignals } from '../../engine/helpers/joined-signal.ts'
import { untilReady } from '../waiting-calls/until-ready.ts'

/** The events of `db.on`. */
export interface ConcordEvents extends Omit<NodeEvents, 'started'> {
  /** Emitted when the node becomes ready for the first time, that is, when `status().ready` becomes true. */
  ready: { readonly revision: number }
  /**
   * Emitted when the node has failed and is restarting, in which case you lose your locks. You keep using the same
   * `db`. Calls wait for the restarted node, and reject with `NOT_READY` if their `timeoutMs` passes first.
   *
   * `reason` says why the node restarts:
   *
   * - `history-lost`: The node keeps its data in PostgreSQL, and that database has lost writes. `error` describes the
   *   loss. Your watches end.
   * - `removed`: The cluster removed this node while the node was unreachable. Your watches continue.
   * - `ended`: The cluster that this node belonged to was shut down cleanly, and a new cluster was started from its
   *   last backup. The node restarts to join the new cluster. Your watches end.
   */
  restart: { readonly reason: string; readonly error: Error }
}

/** A node that runs in this process. It has all methods of the store, and those below. */
export interface Concord extends Store, AsyncDisposable {
  /** Reads this node's own copy of the data synchronously. */
  readonly local: LocalReads
  /**
   * Waits until the node is ready (`status().ready` is true), and has applied every write that was committed before
   * this call. Without `timeoutMs`, the call waits as long as it takes.
   *
   * Some plugin options apply to the whole cluster. The call normally also waits until these options are in effect. It
   * may resolve earlier in two cases:
   *
   * - A member does not respond.
   * - The members' configs disagree on these options.
   *
   * Meanwhile, the log says what the node waits for.
   *
   * @throws `NOT_READY` - The node did not become ready within `timeoutMs`, or it is leaving its cluster.
   * @throws `STOPPED`, `AbortError` - The node has stopped, or the `signal` was aborted.
   */
  ready(options?: CallOptions): Promise<void>
  /**
   * Returns the API that a plugin offers on this node, which is the object that the plugin's `setup` returned. Pass the
   * plugin's name, as in `db.plugin('http')`, or the plugin itself.
   *
   * @throws `PLUGIN_NOT_ENABLED` - The plugin is turned off.
   * @throws `PLUGIN_UNKNOWN` - No plugin has that name. The message suggests a similar name.
   */
  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R>
  /**
   * Adds a listener for an event of the node, and returns a function that removes the listener. Concord calls `fn`
   * synchronously. If `fn` throws, or returns a promise that rejects, Concord logs the error.
   *
   * If you add a listener for `ready` when the node is already ready, the listener is still called, in a microtask.
   */
  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void
  /** Resolves when this node has stopped for any reason and will not restart. It never rejects. */
  readonly closed: Promise<Closed>
  /**
   * Stops the node cleanly. Later calls on the store reject with `STOPPED`, but it is safe to call `close` again. The
   * node takes these steps:
   *
   * 1. It ends what you have opened through plugins, such as mirrors and locks. A running job, such as a function under
   *    a lock or a handler of `subscribe`, gets up to `shutdownMs` (an option of the config) to finish. Meanwhile the
   *    store still accepts calls, but no new lock, schedule, election, subscription or mirror.
   * 2. If a plugin such as `autopilot` manages the cluster's members, the node hands its role as a voter over to
   *    another member. The plugin's option `leaveMs` limits how long this may take. If the handover fails, `db.closed`
   *    says why.
   * 3. It lets the calls in progress finish, in what remains of `shutdownMs`.
   * 4. It takes a snapshot, if that will make the next start faster.
   * 5. It closes the plugins in the reverse order of their setup, and records that it stopped cleanly.
   *
   * When the promise resolves, you can open the data directory again. The exception is a disk that has not responded
   * for 30 seconds. In that case `close` stops waiting, and the directory stays locked until the disk responds.
   */
  close(): Promise<void>
}

/** The components of a node, which open.ts has built. */
export interface NodeParts extends Omit<ShutdownParts, 'calls' | 'offerRestart' | 'onStopped'> {
  readonly id: string
  readonly rules: CallRules
  readonly reads: ReadBudget
  readonly writeHolds: WriteHolds
  readonly telemetry: Telemetry
  /** Connects the node to the code that opens the next node when this one fails. Undefined if there is no such code. */
  readonly run?: NodeRun | undefined
  /**
   * Holds calls back while a new cluster restores its backup. It exists if a plugin manages the members, or if the
   * cluster may still be waiting for that restore.
   */
  readonly firstState?: FirstState | undefined
}

const EVENTS: readonly (keyof ConcordEvents)[] = ['leader', 'ready', 'restart', 'stall', 'stopped']

/** Checks the arguments of `on`. */
export function checkListener(event: keyof ConcordEvents, fn: unknown): void {
  if (EVENTS.includes(event) && typeof fn === 'function') return
  throw new ConcordError(
    'INVALID_ARGUMENT',
    `db.on: found ${describe(event)} and ${describe(fn)}, expected one of ${EVENTS.join(', ')} and a function`,
  )
}

/** Creates the registry for the listeners of `db.on`, which logs their errors. */
export const nodeListeners = <Events>(log: Log): Listeners<Events> =>
  new Listeners((err, event) => log.error({ err, event }, 'a listener of db.on failed'))

export class OpenNode extends Kv implements Concord {
  readonly closed: Promise<Closed>
  readonly #parts: NodeParts
  readonly #shutdown: Shutdown
  readonly #listeners: Listeners<ConcordEvents>
  readonly #control: NodeControl
  #queryService: ServiceOf<'query'> | undefined

  constructor(parts: NodeParts) {
    const { config, host, replicatedLog, firstState } = parts
    // Each component uses only those above it: the path of calls, the shutdown that ends them, and then the stores.
    const listeners = nodeListeners<ConcordEvents>(parts.nodeLog.log)
    const calls = new NodeCalls(parts)
    const shutdown = new Shutdown({
      ...parts,
      calls,
      offerRestart: (ending) => this.#offerRestart(ending),
      onStopped: (ending) => listeners.emit('stopped', ending),
    })
    const storeParts = storePartsOf(parts, calls, shutdown)
    super(storeParts.application, calls.order)
    this.closed = shutdown.closed
    this.#parts = parts
    this.#shutdown = shutdown
    this.#listeners = listeners
    this.#control = new NodeControl({ ...parts, calls, shutdown, listeners }, this, storeParts)
    // The log exists before the node, and is started after it. So it cannot become ready before this line.
    replicatedLog.readiness.owner = {
      awaitedState: () => firstState?.waitsFor ?? awaitedToken(config, host),
      onCaughtUp: () => calls.caughtUp(),
      onFirstReady: () => listeners.emit('ready', { revision: replicatedLog.machine.revision }),
    }
  }

  async ready(options?: CallOptions): Promise<void> {
    const { rules, replicatedLog, clock, nodeLog } = this.#parts
    const call = checkCall(rules, {}, options, OPTIONS.call)
    const { closesUnready } = this.#shutdown
    const signal = joinSignals(closesUnready, call.signal)
    await untilReady({ ...call, signal }, { clock, log: () => nodeLog.log }, async (deadline) => {
      try {
        await replicatedLog.readPoint('strong', 0, deadline)
      } catch (error) {
        throw asNotReady(error, this.#parts)
      }
      await replicatedLog.readiness.wait(deadline)
    }).catch((error: unknown) => {
      throw closesUnready.aborted && error instanceof AbortError ? this.#shutdown.refusal : error
    })
    const deadlineMs =
      call.options.timeoutMs === undefined ? rules.nowMs() + rules.timeoutMs : call.deadlineMs
    // Wait until the plugins' cluster-wide options are in effect, but ignore a failure. The node works without these
    // options, the reason is logged, and the leader tries again.
    await replicatedLog.configureSlices({ deadlineMs, signal: call.signal }).catch(() => undefined)
  }

  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R> {
    const service = this.#parts.host.service(ref)
    const isQuery = (typeof ref === 'string' ? ref : ref.name) === 'query'
    if (!isQuery) return service as ServiceOf<R>
    // A plugin's calls keep no order with the application's, so its deletion could remove what a later put has written.
    this.#queryService ??= Object.freeze<ServiceOf<'query'>>({
      ...(service as ServiceOf<'query'>),
      deleteWhere: async (selection) => (await this.deleteWhere(selection)).deleted,
    })
    return this.#queryService as ServiceOf<R>
  }

  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const missed =
      event === 'ready' && this.#parts.replicatedLog.readiness.wasReady
        ? { revision: this.#control.appliedRevision }
        : undefined
    return this.#listeners.add(event, fn, missed as ConcordEvents[E] | undefined)
  }

  close(): Promise<void> {
    return this.#shutdown.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get [CONTROL](): NodeControl {
    return this.#control
  }

  /** Tells the code that restarts nodes that this one stops. Returns true if a new node follows. */
  #offerRestart(ending: Closed): boolean {
    const { config, run } = this.#parts
    if (run?.stopping(this, ending) !== true) return false
    // If several processes share the node (the option `shared`), this event tells the handles. Otherwise the class that
    // restarts the node, `Restarter`, gives its handle an event of its own.
    const { error } = ending
    const reason = restartReasonOf(config, error)
    if (reason !== undefined && error !== undefined) this.#listeners.emitLater('restart', { reason, error })
    return true
  }
}

/** Turns a timeout or a missing leader into the `NOT_READY` of `ready()`. Returns any other error as it is. */
function asNotReady(error: unknown, { config, replicatedLog, storage }: NodeParts): unknown {
  if (!ConcordError.is(error)) return error
  if (error.code === 'TIMEOUT') return replicatedLog.readiness.notReady(error)
  if (error.code !== 'NO_LEADER') return error
  if (postgresIn(config) !== undefined) return new ConcordError('NOT_READY', error.message, { cause: error })
  const { waitsFor } = replicatedLog.status()
  const standing = storage.identity.clusterId === '' ? 'belongs to no cluster yet, and ' : ''
  const detail = waitsFor === null ? '' : `: this node ${standing}waits for ${waitsFor}`
  return new ConcordError('NOT_READY', `no leader is known in time${detail}`, { cause: error })
}

/**
 * Returns the text for `waitsFor` while the first access token, which the config supplies, is still being created. The
 * node is not ready until then, because calls with that token would be refused.
 */
function awaitedToken({ tokenPlugin, plugins }: ResolvedConfig, host: PluginHost): string | undefined {
  if (tokenPlugin === undefined || typeof plugins[tokenPlugin] !== 'object') return undefined
  const service = host.service(tokenPlugin) as Pick<ServiceOf<'auth'>, 'awaitsFirstToken'>
  return service.awaitsFirstToken()
    ? `the first token, from plugins.${tokenPlugin}.bootstrapToken`
    : undefined
}
