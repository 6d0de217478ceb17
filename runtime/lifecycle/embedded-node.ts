/**
 * The object that represents a running node in the node's own thread. `Concord` is its public type, and `OpenNode`
 * implements it. open.ts builds the node's components, and passes them to the constructor. The application gets this
 * object from `open`, unless the node can be replaced or runs elsewhere. In those cases, `open` returns a handle.
 *
 * `OpenNode` inherits the store's methods, such as `get` and `put`, from `Kv`. It adds what concerns the node itself:
 * `ready`, events, the services of plugins, and `close`. It also assembles the result of `status()`. What Concord's own
 * code needs beyond that is in `NodeControl`, which a symbol hides from applications.
 *
 * The constructor creates a `Kv` for each of three kinds of caller: the application (the `OpenNode` itself), plugins,
 * and clients in other processes. All three use the same replicated log. They differ mainly in the caller that they
 * name, in how they order calls, and in whether they refuse calls once the node closes.
 *
 * This file also keeps a node whose config omits the plugin `auth` from serving a cluster that has access tokens. See
 * `#authRefusal`.
 *
 * Terms: the "host" runs the plugins. The "machine" is the replicated state machine, which holds the data. A "session"
 * is the node's side of a client's connection. A "handle" is an object that the application holds in place of the node,
 * so that the node can be replaced behind it.
 */
import type { Socket } from 'node:net'
import { IN_DOUBT } from './accept-loss.ts'
import { type CallRules, OPTIONS, checkCall } from '../../engine/calls/call-options.ts'
import { Listeners } from '../../engine/helpers/listeners.ts'
import { describe } from '../../core/base/arguments.ts'
import { type ResolvedConfig, describeStore, filesIn, postgresIn, unsafeSettings } from '../config/index.ts'
import { restartReasonOf } from '../config/storage.ts'
import { CallEvents } from '../../engine/calls/call-events.ts'
import { AccessMonitor } from '../../engine/calls/access-monitor.ts'
import { Admission } from '../../engine/calls/admission.ts'
import { holdingAnswers } from '../../engine/calls/write/held-answers.ts'
import { OrderWarnings } from '../../engine/plugin-host/operations/order-warnings.ts'
import { UnfinishedCalls } from '../../engine/calls/unfinished-calls.ts'
import { CallOrder } from '../../engine/calls/order/call-order.ts'
import { KeyLocks } from '../../engine/calls/txn/key-locks.ts'
import { ConcordError } from '../../core/errors.ts'
import type { NodeEvents } from '../../core/api/hook-events.ts'
import { Kv } from '../../engine/calls/kv.ts'
import { OperationCalls } from '../../engine/plugin-host/operations/operation-calls.ts'
import type { ReadBudget } from '../../engine/calls/read-budget.ts'
import { OpenReaders } from '../../engine/calls/scan/open-readers.ts'
import { CatchUpLog } from './replicated-log/catch-up-log.ts'
import { FirstStateLog } from './managed/first-state-log.ts'
import type { FirstState } from './managed/first-state.ts'
import {
  type Machine,
  activeSlice,
  createBudget,
  find,
  openAt,
  pluginSpace,
  stateHash,
} from '../../core/machine/index.ts'
import type { CallDeadline, StartableLog } from '../../engine/node/replicated-log.ts'
import { memoryQuotaWarning } from '../../engine/node/quota-reports.ts'
import type { NodeRun } from './node-run.ts'
import type { NodeStorage } from './node-storage.ts'
import { type BuiltParts, Shutdown } from './shutdown.ts'
import { memoryLimits, memoryOfProcess } from './memory-limits.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import type { DeclaredMetric, Log, Plugin, PluginName, ServiceOf, StatusReader } from '../../engine/plugin.ts'
import type { LocalReads, Store } from '../../engine/api/store.ts'
import type { Telemetry } from '../../core/telemetry.ts'
import type { CallOptions } from '../../core/api/types.ts'
import type { Closed, Status } from '../../core/api/status.ts'
import type { EndpointNode } from '../server/methods.ts'
import type { Endpoint } from '../server/socket-server.ts'
import type { Sessions } from '../server/sessions.ts'
import { VERSION } from '../../engine/helpers/version.ts'
import { CONTROL, FOR_ANOTHER_CALLER } from '../../engine/calls/internal.ts'

/** The events of `db.on`. */
export interface ConcordEvents extends Omit<NodeEvents, 'started'> {
  /** Emitted when the node becomes ready for the first time, that is, when `status().ready` becomes true. */
  ready: { readonly revision: number }
  /**
   * Emitted when the node has failed and is restarting. You keep using the same `db`, but you lose the locks that you
   * held. Calls wait for the restarted node, and reject with `NOT_READY` if their `timeoutMs` passes first.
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
   * this call.
   *
   * Some plugin options apply to the whole cluster. The call normally also waits until these options are in effect. It
   * may resolve earlier in two cases:
   *
   * - A member does not respond.
   * - The members' configs disagree on these options.
   *
   * @throws `NOT_READY` - The node did not become ready within `timeoutMs` (default 5000). You can try again.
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
   * 1. It ends what you have opened through plugins, such as mirrors and locks. A function that is running under a lock
   *    gets up to `shutdownMs` (an option of the config) to finish.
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
export interface NodeParts extends BuiltParts {
  readonly rules: CallRules
  readonly reads: ReadBudget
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

/** What the code that opens, shares or tests a node uses, and applications do not see. */
export interface NodeControl {
  /** The store for plugins. It still takes calls while the node closes, so that plugins can finish their work. */
  readonly forPlugins: Kv
  /**
   * The store for plugins that make calls on behalf of the application, with only its permissions. In the application's
   * own store, a write waits for the earlier calls of plugins' operations, so that it cannot overtake their writes. This
   * store keeps no such order, because it serves many unrelated callers.
   */
  readonly asApplication: Kv
  readonly orderWarnings: OrderWarnings
  /** The store for clients in other processes. */
  readonly forClients: EndpointNode
  /**
   * The error with which clients are refused because the config omits `auth`. It goes by the state that this node has
   * applied so far, and is undefined if that state gives no reason to refuse them.
   */
  readonly refusalOfClients: ConcordError | undefined
  /** The number of calls in progress. See `NodeFigures.calls.underWay` for which calls count. */
  readonly callsUnderWay: number
  /** The metrics of plugins. `testCluster` reads them here, because its nodes record them without an exporter. */
  readonly pluginMetrics: readonly DeclaredMetric[]
  /** The revision of the store, as applied on this node. */
  readonly appliedRevision: number
  /**
   * The revision after which a stream begins that is called now. Undefined while a restarted node replays its log,
   * because a stream from `appliedRevision` would then deliver old changes as new ones.
   */
  readonly streamRevision: number | undefined
  /** The socket at which other processes reach this node. */
  readonly socketPath: string | undefined
  readonly clusterId: string
  /** The defaults and rules by which the options of calls are checked. */
  readonly rules: CallRules
  readonly telemetry: Telemetry
  /** Whether the operation of a plugin is a stream that can continue after a revision. */
  isResumable(operation: string): boolean
  /**
   * Like `close`, but for a handle. Plugins add methods such as `db.lock` to a store, and a handle runs these in a
   * `MethodRunner` of its own, which outlives each node. That runner is closed together with the node's.
   */
  closeWith(methods: MethodRunner | undefined): Promise<void>
  /** Adds the sessions of clients, which close with the node. */
  attach(sessions: Sessions): void
  /** Adds the socket for other processes. It closes with the node, before the data directory is released. */
  attachSocket(endpoint: Endpoint | undefined): void
  /**
   * Serves the application over this socket, if the node runs on a worker thread. Hooks see the calls on the socket as
   * the application's, not as a client's.
   */
  acceptApplication(socket: Socket): void
  /** Tells the open iterators that a restore, or a snapshot from the leader, has replaced the state. */
  stateReplaced(): void
  emitLeader(event: ConcordEvents['leader']): void
  emitStall(event: ConcordEvents['stall']): void
  /** Stops the node for this reason. Never rejects, and may be called again. */
  stop(ending: Closed): Promise<void>
}

export class OpenNode extends Kv implements Concord {
  readonly closed: Promise<Closed>
  readonly #control: NodeControl
  readonly #parts: NodeParts
  /** The name of the plugin that holds the access tokens (`auth`), if the config turns it neither on nor off. */
  readonly #forgottenPlugin: string | undefined
  readonly #readers: OpenReaders
  readonly #events: CallEvents
  readonly #replicatedLog: StartableLog
  readonly #catchUpLog: CatchUpLog | undefined
  readonly #storage: NodeStorage
  readonly #listeners: Listeners<ConcordEvents>
  readonly #shutdown: Shutdown
  #hasLoggedRefusal = false

  constructor(parts: NodeParts, replicatedLog: StartableLog, storage: NodeStorage, id: string) {
    const { config, host, rules, firstState } = parts
    const { tokenPlugin } = config
    const isForgotten = tokenPlugin !== undefined && config.plugins[tokenPlugin] === undefined
    const events = new CallEvents(parts.telemetry, rules.nowMs)
    const orderWarnings = new OrderWarnings(parts.nodeLog.log)
    const operations = new OperationCalls(host.operations, events, parts.clock, parts.reads, orderWarnings)
    const unfinished = new UnfinishedCalls()
    const iterators = createBudget(config.limits.iteratorBytes)
    const isOnPostgres = postgresIn(config) !== undefined
    const hasOthers = config.cluster !== undefined || isOnPostgres
    const authRefusal = isForgotten && hasOthers ? () => this.#authRefusal() : undefined
    host.hooks.records.declare(config.records, (key) => storedValue(replicatedLog.machine, key))
    const admission = new Admission(
      host.hooks,
      () => replicatedLog.machine,
      config.limits.queueBytes,
      replicatedLog.replay,
      config.use,
      authRefusal && {
        refusal: authRefusal,
        catchUp: (deadline) => this.#catchUpLog?.catchUp(deadline),
        tryToCatchUp: (deadline) => this.#catchUpLog?.tryToCatchUp(deadline),
      },
    )
    const mayLackPlugin = authRefusal !== undefined || config.cluster !== undefined
    const { queueBytes } = config.limits
    const catchUpLog =
      (firstState && new FirstStateLog(firstState, replicatedLog, queueBytes, authRefusal)) ??
      (mayLackPlugin ? new CatchUpLog(replicatedLog, queueBytes, authRefusal, isOnPostgres) : undefined)
    if (storage.identity.formerClusterId !== undefined && storage.identity.clusterId === '')
      catchUpLog?.holdEventualReads()
    const shared = {
      log: catchUpLog ?? replicatedLog,
      clock: parts.clock,
      admission,
      monitor: new AccessMonitor(parts.clock, admission),
      rules,
      events,
      operations,
      methods: parts.methods,
      iterators,
      keyLocks: new KeyLocks(parts.clock),
      localRefusal: firstState && (() => firstState.refusal),
      stepRefusal: () => this.#authRefusal(),
      hold: holdingAnswers(host.holds),
      status: (reader: StatusReader) => this.#status(id, reader),
      leave: async (call: CallDeadline) => {
        const catchingUp = replicatedLog.autopilot && admission.gate?.tryToCatchUp(call)
        if (catchingUp !== undefined) await catchingUp
        return this.#shutdown.departure.leave(call)
      },
    }
    const reachLog = async (): Promise<unknown> =>
      replicatedLog.readPoint('strong', 0, { deadlineMs: rules.nowMs() + rules.timeoutMs })
    // Writes that wait for their turn may hold twice `queueBytes`, because their arguments take more memory than the
    // commands that are encoded from them.
    const order = new CallOrder(parts.clock, 2 * queueBytes, {
      reachLog,
      hasPostponedWrites: (lane) => admission.postponedWrites.hasWritesIn(lane),
    })
    super({ ...shared, unfinished, refusal: () => this.#refusal() }, order)
    const forPlugins = new Kv({
      ...shared,
      rules: { ...rules, caller: 'plugin' },
      refusal: () => this.#authRefusal(),
    })
    const forClients = new Kv(
      {
        ...shared,
        rules: { ...rules, caller: 'client' },
        unfinished,
        refusal: () => this.#refusal(),
      },
      order.another(),
    )
    this.#control = OpenNode.#controlOf(this, forPlugins, withVerbs(forClients, host), orderWarnings)
    const limits = memoryLimits(config, memoryOfProcess())
    this.#readers = new OpenReaders(parts.clock, iterators, () => replicatedLog.machine, limits)
    this.#parts = parts
    this.#listeners = nodeListeners(parts.nodeLog.log)
    this.#forgottenPlugin = isForgotten ? tokenPlugin : undefined
    this.#events = events
    this.#replicatedLog = replicatedLog
    this.#catchUpLog = catchUpLog
    this.#storage = storage
    this.#shutdown = new Shutdown({
      ...parts,
      replicatedLog,
      storage,
      operations,
      unfinished,
      onStopping: (ending) => {
        if (parts.run?.stopping(this, ending) !== true) return false
        // The node will be replaced. If several processes share it (the option `shared`), this event tells the handles.
        // Otherwise the class that restarts the node, `Restarter`, gives its handle an event of its own.
        const reason = restartReasonOf(config, ending.error)
        if (reason !== undefined) this.#listeners.emitLater('restart', { reason, error: ending.error! })
        return true
      },
      closeReaders: () => {
        this.#readers.close()
        shared.monitor.close()
      },
      onStopped: (ending) => this.#listeners.emit('stopped', ending),
    })
    this.closed = this.#shutdown.closed
    replicatedLog.readiness.owner = {
      awaitedState: () => firstState?.waitsFor ?? awaitedToken(config, host),
      onFirstReady: () => {
        this.#catchUpLog?.caughtUp()
        this.#listeners.emit('ready', { revision: replicatedLog.machine.revision })
      },
    }
  }

  async ready(options?: CallOptions): Promise<void> {
    const call = checkCall(this.#parts.rules, {}, options, OPTIONS.call)
    try {
      await this.#replicatedLog.readPoint('strong', 0, call)
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'TIMEOUT')
        throw this.#replicatedLog.readiness.notReady(error)
      if (!ConcordError.is(error) || error.code !== 'NO_LEADER') throw error
      if (postgresIn(this.#parts.config) !== undefined)
        throw new ConcordError('NOT_READY', error.message, { cause: error })
      const { waitsFor } = this.#replicatedLog.status()
      const standing = this.#storage.identity.clusterId === '' ? 'belongs to no cluster yet, and ' : ''
      const detail = waitsFor === null ? '' : `: this node ${standing}waits for ${waitsFor}`
      throw new ConcordError('NOT_READY', `no leader is known in time${detail}`, { cause: error })
    }
    await this.#replicatedLog.readiness.wait(call)
    // Wait until the plugins' cluster-wide options are in effect, but ignore a failure. The node works without these
    // options, the reason is logged, and the leader tries again.
    await this.#replicatedLog.configureSlices(call).catch(() => undefined)
  }

  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R> {
    return this.#parts.host.service(ref) as ServiceOf<R>
  }

  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const missed =
      event === 'ready' && this.#replicatedLog.readiness.wasReady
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

  static #controlOf(
    node: OpenNode,
    forPlugins: Kv,
    forClients: EndpointNode,
    orderWarnings: OrderWarnings,
  ): NodeControl {
    return {
      orderWarnings,
      forPlugins,
      asApplication: node[FOR_ANOTHER_CALLER](false),
      forClients,
      get refusalOfClients() {
        return node.#authRefusal()
      },
      get callsUnderWay() {
        return node.#events.underWay
      },
      get pluginMetrics() {
        return node.#parts.host.metrics.all
      },
      get appliedRevision() {
        return node.#replicatedLog.machine.revision
      },
      get streamRevision() {
        return node.#replicatedLog.replay?.isOver === false ? undefined : this.appliedRevision
      },
      get socketPath() {
        return node.#shutdown.endpoint?.path
      },
      get clusterId() {
        return node.#storage.identity.clusterId
      },
      get rules() {
        return node.#parts.rules
      },
      get telemetry() {
        return node.#parts.telemetry
      },
      isResumable: (name) => node.#parts.host.operations.get(name)?.operation.resumable === true,
      closeWith: (methods) => node.#shutdown.close(methods),
      attach: (sessions) => node.#shutdown.attach(sessions),
      attachSocket: (endpoint) => node.#shutdown.attachSocket(endpoint),
      acceptApplication(socket) {
        node.#shutdown.sessions!.accept(socket, true, withVerbs(node.with({}), node.#parts.host))
      },
      stateReplaced: () => node.#readers.replaced(),
      emitLeader: (event) => node.#emitLeader(event),
      emitStall(event) {
        node.#parts.host.hooks.stall.call(event)
        node.#listeners.emit('stall', event)
      },
      stop: (ending) => node.#shutdown.stop(ending),
    }
  }

  #emitLeader(event: ConcordEvents['leader']): void {
    this.#parts.host.hooks.leader.call(event)
    this.#listeners.emit('leader', event)
  }

  #refusal(): Error | undefined {
    return this.#shutdown.refusal ?? this.#authRefusal()
  }

  /**
   * Returns the error with which calls are refused if the cluster has access tokens, but this node's config omits their
   * plugin. The node would otherwise serve the protected data to anyone. It still votes and applies the log.
   */
  #authRefusal(): ConcordError | undefined {
    const plugin = this.#forgottenPlugin
    if (plugin === undefined || !this.#hasTokens(plugin)) return undefined
    const message = `this cluster has tokens, but plugins.${plugin} is not on here, so this node refuses its clients: turn it on, or set plugins: { ${plugin}: false } to serve clients without tokens`
    if (!this.#hasLoggedRefusal) this.#parts.nodeLog.log.error(message)
    this.#hasLoggedRefusal = true
    return new ConcordError('UNSUPPORTED', message)
  }

  #hasTokens(plugin: string): boolean {
    return (pluginSpace(this.#replicatedLog.machine, plugin)?.count ?? 0) > 0
  }

  /**
   * Returns the line of `status().unsafe` for a node that has explicitly turned `auth` off in a cluster with tokens.
   */
  #unauthenticatedClients(): string[] {
    const { plugins, tokenPlugin } = this.#parts.config
    if (tokenPlugin === undefined || plugins[tokenPlugin] !== false || !this.#hasTokens(tokenPlugin))
      return []
    return [`plugins.${tokenPlugin}: false: this cluster has tokens, but clients of this node need none`]
  }

  #status(id: string, reader: StatusReader): Status {
    const { config, host } = this.#parts
    const { name, incarnation, clusterId } = this.#storage.identity
    const { machine } = this.#replicatedLog
    const { firstState } = this.#parts
    const log = this.#replicatedLog.status()
    return {
      ...log,
      node: { id, name, incarnation },
      clusterId,
      version: VERSION,
      clusterTime: machine.clusterTime,
      revision: machine.revision,
      keys: machine.users.count,
      settings: { ...machine.settings },
      stateHash: { hash: stateHash(machine), index: machine.appliedIndex },
      unsafe: [
        ...unsafeSettings(config),
        ...(this.#storage.unsafe === undefined ? [] : [this.#storage.unsafe]),
        ...(this.#replicatedLog.unsafe ?? []),
        ...host.unsafe.flatMap((line) => line() ?? []),
        ...(firstState?.unsafe ?? []),
        ...this.#unauthenticatedClients(),
        ...(log.ready ? inactivePlugins(config, machine) : []),
        ...currentProblems(this.#replicatedLog, this.#storage.log.isOutOfFiles === true),
        ...[memoryQuotaWarning(log.memory) ?? []].flat(),
      ],
      plugins: host.names,
      reports: Object.fromEntries([...host.reports].map(([plugin, report]) => [plugin, report(reader)])),
      lastError: this.#shutdown.failure ?? this.#storage.identity.failure ?? null,
      storage: storageStatus(config),
    }
  }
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

/**
 * Adds the methods that list and run the plugins' commands of the command line ("verbs"). It modifies `store`, so pass
 * a store that only sessions use.
 */
const withVerbs = (store: Kv, host: PluginHost): EndpointNode =>
  Object.assign<Kv, Omit<EndpointNode, keyof Kv>>(store, {
    runCommand: (name, call) => host.runCommand(name, call),
    describeVerbs: () => host.describeVerbs(),
  })

const FULL = 'the volume of storage.dir is full: new writes are refused until there is space for the log'
const OUT_OF_FILES = 'too many files are open (ulimit -n): new writes are refused until some are closed'

/** Returns the lines of `status().unsafe` for problems with the log's storage that may go away again. */
const currentProblems = ({ isFull, isTailInDoubt }: StartableLog, isOutOfFiles: boolean): string[] => [
  ...(isFull ? [isOutOfFiles ? OUT_OF_FILES : FULL] : []),
  ...(isTailInDoubt ? [IN_DOUBT] : []),
]

function storedValue({ users }: Machine, key: string): unknown {
  const slot = find(users, key)
  return slot === -1 ? undefined : openAt(users, slot)
}

/** Returns a line of `status().unsafe` for each plugin that every member must run, but that is not active. */
const inactivePlugins = ({ definitions }: ResolvedConfig, machine: Machine): string[] =>
  Object.values(definitions)
    .filter(({ name, everyMember }) => everyMember === true && activeSlice(machine, name) === undefined)
    .map(
      ({ name }) =>
        `plugins.${name}: it is not active and changes no writes, because not every member runs it yet, or it was retired`,
    )

function storageStatus(config: ResolvedConfig): Status['storage'] {
  const postgres = postgresIn(config)
  if (postgres !== undefined)
    return { kind: 'postgres', dir: null, fsync: 'always', location: describeStore(postgres) }
  const files = filesIn(config)
  return files === undefined
    ? { kind: 'memory', dir: null, fsync: 'never' }
    : { kind: 'file', dir: files.dir, fsync: files.fsync }
}
