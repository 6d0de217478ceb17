/**
 * Assembles a node from its config, and starts it. This is the only place that knows all components of a node. The
 * public `open` ends up here, in the thread and process that will run the node. So do the command line and the test
 * helpers.
 *
 * `NodeBuilder.open` takes these steps. If one fails, `abandon` closes what has been started.
 * 1. It opens the storage, which locks the data directory.
 * 2. It sets up the plugins in the "host", the object that runs them. After that, no hook can be added.
 * 3. In a cluster, it prepares the connections to the other nodes, the "peers".
 * 4. It recovers the state, and starts the replicated log, which is either Raft or a log in PostgreSQL.
 * 5. It creates the "sessions", which serve clients in other processes, and tells the plugins that the node runs.
 * 6. It opens the local socket for those clients, the "endpoint", and watches for the deletion of the node's files.
 *
 * "Ports" are not network ports here. They are the node's dependencies on the outside world, such as the clock and the
 * disk, which tests replace. `autopilot` holds the parts that are needed if a plugin such as `autopilot` adds and removes
 * the cluster's members. A "shared" node (`shared: true`) serves several processes. One of them runs it, and the
 * "succession" decides which one runs it next. A "slice" is a plugin's part of the replicated state machine.
 */
import { type StartAct, checkAct } from './accept-loss.ts'
import { idOf } from '../../engine/helpers/address.ts'
import { type ResolvedConfig, filesIn, postgresIn, storageKindOf } from '../config/index.ts'
import { withPackages } from '../config/packages/unmet.ts'
import { type Endpoint, type RepairableEndpoint, openEndpoint } from '../server/socket-server.ts'
import type { Sessions } from '../server/sessions.ts'
import { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import { ConcordError } from '../../core/errors.ts'
import { MethodRunner, methodsOfPlugins } from '../../engine/plugin-host/client-methods.ts'
import { valuePlugins } from '../../core/hooks/hooks.ts'
import type { Machine } from '../../core/machine/index.ts'
import { PluginHost } from '../../engine/plugin-host/host.ts'
import { type NodeLog, createLog } from './node-log.ts'
import type { StartableLog } from '../../engine/node/replicated-log.ts'
import { emitStatus, nodeListener } from './node-events.ts'
import {
  type OpenTransport,
  type PeerPorts,
  type Peers,
  keepCertificatesCurrent,
  listenAddress,
  openTransport,
  peersOf,
} from './node-peers.ts'
import { ReadRoom, memoryOfProcess } from './memory-limits.ts'
import type { NodeRun } from './node-run.ts'
import { sessionsOf } from './node-sessions.ts'
import { successionOf } from './node-succession.ts'
import { type NodeStorage, type OpenStorage, openStorage } from './node-storage.ts'
import { OpenNode } from './embedded-node.ts'
import { FirstStateLog } from './managed/first-state-log.ts'
import type { FirstState } from './managed/first-state.ts'
import { type AutopilotParts, autopilotPartsOf } from './managed/autopilot-parts.ts'
import { hostPortsOf, present } from './host-ports.ts'
import type { Clock, IdentityStore } from '../../engine/ports.ts'
import type { CallRules } from '../../engine/calls/call-options.ts'
import { memoryUse } from '../../core/machine/memory-use.ts'
import { ReadBudget } from '../../engine/calls/read-budget.ts'
import { addMethodsOfOffPlugins } from '../../engine/calls/store-methods.ts'
import { type Telemetry, createTelemetry } from '../../core/telemetry.ts'
import { CONTROL } from '../../engine/calls/internal.ts'
import type { LogParts, OpenedLog } from './replicated-log/log-parts.ts'
import { openRaftLog } from './replicated-log/raft-log.ts'
import { outside, systemPorts } from '../system/system-ports.ts'

/** All external dependencies of a node: time, randomness, storage, and the transport to its peers. */
export interface OpenPorts extends PeerPorts {
  readonly openStorage: OpenStorage
  readonly openTransport: OpenTransport
  /** Connects the node to the code that opens the next node when this one fails. Undefined if there is no such code. */
  readonly run?: NodeRun | undefined
  /** Opens the socket for other processes; undefined in a simulation, which has none. */
  readonly openEndpoint: typeof openEndpoint | undefined
  /** `storage.dir` is on a simulated disk, to which plugins cannot write. Default false. */
  readonly isDiskSimulated?: boolean | undefined
  /**
   * The clock for the time limits of plugins, by default `clock`. A simulation needs a separate one, because the files
   * and modules of plugins are real even if the time is simulated.
   */
  readonly stepClock?: Clock | undefined
  /** Closes a shared node, because another process has asked to run it. Without this, such requests are not granted. */
  readonly handOver?: (() => void) | undefined
  /** True if this node replaces a shared node, whose other processes are about to connect to it. Default false. */
  readonly isTakeover?: boolean | undefined
}

/** How long `open` waits for a node without peers to become ready. */
const READY_MS = 5000

const SYSTEM: OpenPorts = { ...systemPorts, openStorage, openTransport, openEndpoint }

/**
 * Opens a node right here, even if the config has `shared` or `thread`. The caller deals with those options.
 *
 * @param system replaces some of the real clock, storage, transport and so on.
 * @param act the options that apply only to this start.
 */
export async function openResolved(
  config: ResolvedConfig,
  system: Partial<OpenPorts> = {},
  act: StartAct = {},
): Promise<OpenNode> {
  checkAct(act)
  const node = new NodeBuilder(config, { ...SYSTEM, ...system }, act)
  try {
    return await outside(() => node.open())
  } catch (error) {
    await node.abandon()
    throw openError(error)
  }
}

/**
 * Returns the error with which a failed start rejects. A `STOPPED` is replaced by its cause, if it has one. A
 * `STORAGE_FAILED` gets the outcome `not-applied`, because no call was possible yet.
 */
function openError(error: unknown): unknown {
  const isStopped = ConcordError.is(error) && error.code === 'STOPPED' && error.cause !== undefined
  const failure = isStopped ? error.cause : error
  if (!ConcordError.is(failure) || failure.code !== 'STORAGE_FAILED') return failure
  const { code, message, retryable, details, cause } = failure
  return new ConcordError(code, message, { outcome: 'not-applied', retryable, details, cause })
}

/** Opens the replicated log. The code for PostgreSQL is imported on demand, so a node under Raft does not load it. */
async function openLog(parts: LogParts): Promise<OpenedLog> {
  const postgres = postgresIn(parts.config)
  if (postgres === undefined) return openRaftLog(parts)
  const { openPostgresLog } = await import('./replicated-log/postgres-log.ts')
  return openPostgresLog(parts, postgres)
}

/** A node that is being opened, with the components that have to be closed if that fails. */
class NodeBuilder {
  readonly config: ResolvedConfig
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly nodeLog: NodeLog
  readonly host: PluginHost
  readonly methods: MethodRunner
  readonly rules: CallRules
  readonly reads: ReadBudget
  readonly run: NodeRun | undefined
  readonly #readRoom: ReadRoom
  readonly #system: OpenPorts
  readonly #act: StartAct
  #stopRenewals: (() => void) | undefined
  storage: NodeStorage | undefined
  peers: Peers | undefined
  log: StartableLog | undefined
  firstState: FirstState | undefined
  autopilot: AutopilotParts | undefined
  logOfPlugins: FirstStateLog | undefined
  node: OpenNode | undefined
  sessions: Sessions | undefined
  changeLog: NodeChangeLog | undefined

  constructor(config: ResolvedConfig, system: OpenPorts, act: StartAct) {
    const { node, reads, timeoutMs, log, logger } = config
    this.config = config
    this.#system = system
    this.#act = act
    const { clock } = system
    this.clock = clock
    this.telemetry = createTelemetry(node.id)
    this.run = system.run
    this.nodeLog =
      system.run?.nodeLog ??
      createLog({
        node: node.id,
        level: log.level,
        format: log.format,
        logger,
        isSimulated: clock !== systemPorts.clock,
        about: () => this.telemetry.tracer?.logFields(),
      })
    const usedBytes = (): number => (this.log === undefined ? 0 : memoryUse(this.log.machine).bytes)
    this.#readRoom = new ReadRoom(config, memoryOfProcess(), usedBytes)
    this.reads = new ReadBudget(clock, () => {
      const isInMemory = this.storage?.changes.isVolatile === true
      return this.#readRoom.budgetBytes(isInMemory ? (this.changeLog?.sizeBytes ?? 0) : 0)
    })
    const pluginOptions = new Map<string, string>()
    let hasIgnoredToken = false
    this.rules = {
      nowMs: () => clock.monotonicMs(),
      timeoutMs,
      consistency: reads.consistency,
      pluginOptions,
      off: config.offPlugins,
      onIgnoredToken: () => {
        if (hasIgnoredToken) return
        hasIgnoredToken = true
        const plugin = JSON.stringify(config.tokenPlugin)
        this.nodeLog.log.warn(
          `a call has a token, but the plugin ${plugin} is off: tokens are ignored. To check them, turn it on: plugins: { ${plugin}: true }`,
        )
      },
    }
    const dataDir = (): string | undefined => this.#dataDir
    const incarnation = (): string | undefined => this.storage?.identity.incarnation
    const versions = new Map<string, number>()
    // Add the methods of plugins that are off before the host is created, so that the operations of plugins that are on
    // take precedence.
    addMethodsOfOffPlugins(config.offPlugins)
    this.host = new PluginHost({
      plugins: Object.entries(config.definitions).map(([name, definition]) => ({
        definition,
        options: config.plugins[name] as object,
      })),
      known: config.known,
      ports: hostPortsOf(
        this,
        {
          id: node.id,
          storage: storageKindOf(config),
          get dataDir() {
            return dataDir()
          },
          get incarnation() {
            return incarnation()
          },
          verifyDataDir: async () => this.storage?.verify?.(),
          isSimulated: system.isDiskSimulated === true,
          restarts: system.run?.restarts,
        },
        system.entropy,
        (plugin) => versions.get(plugin),
      ),
      log: this.nodeLog.log,
      telemetry: this.telemetry,
      stepTimeoutMs: config.pluginTimeoutMs,
      stepClock: system.stepClock,
    })
    this.methods = new MethodRunner(methodsOfPlugins(Object.values(config.definitions)), {
      clock,
      entropy: system.entropy,
      shutdownMs: config.shutdownMs,
      logOf: (plugin) => this.nodeLog.log.child({ plugin }),
    })
    for (const { name, version, baseVersion } of this.host.slices) versions.set(name, baseVersion ?? version)
    for (const [option, plugin] of this.host.callOptions) pluginOptions.set(option, plugin)
  }

  /**
   * The real path of the data directory, once the storage is open. Undefined if the node has no files that a command or
   * a plugin could use.
   */
  get #dataDir(): string | undefined {
    return this.#system.isDiskSimulated === true ? undefined : this.storage?.dir
  }

  async open(): Promise<OpenNode> {
    const { config, host, nodeLog, clock, telemetry } = this
    const { entropy } = this.#system
    for (const warning of config.warnings) nodeLog.log.warn(warning)
    const storage = (this.storage = await this.#system.openStorage(config, this.#system))
    const { identity, warning } = storage
    if (warning !== undefined) nodeLog.log.warn(warning)
    if (storage.unsafe !== undefined) nodeLog.log.warn(storage.unsafe)
    checkClusterName(identity, config)
    const autopilot = autopilotPartsOf({
      config,
      clock,
      stepClock: this.#system.stepClock ?? clock,
      logger: nodeLog.log,
      rules: this.rules,
      identity,
      deleteFormerData: () => storage.deleteFormerData?.(),
      log: () => present(this.log),
    })
    this.autopilot = autopilot
    const firstState = (this.firstState = autopilot.firstState)
    // Set up the plugins only now that the directory is locked. A plugin may write files from its setup on, and the
    // directory could have belonged to a running node.
    await withPackages(config, () => host.setup())
    const id = idOf(identity)
    const peers = (this.peers = await this.#openPeers(storage, autopilot))
    if (firstState?.hasKeepingPlugin === true)
      peers?.bootstrap.restrict({ obstacle: () => undefined, awaitsState: true })
    if (peers !== undefined) autopilot.endWatch?.restrict(peers.bootstrap)
    const retention = storage.changes.isVolatile ? this.#readRoom.bound(host.retention) : host.retention
    const changeLog = retention && new NodeChangeLog(retention, { clock, store: storage.changes })
    this.changeLog = changeLog
    const { handOver, isTakeover = false } = this.#system
    const machine = (): Machine => present(this.log).machine
    const succession = successionOf({ config, clock, host, machine, handOver, isTakeover })
    const opened = await openLog({
      id,
      config,
      act: this.#act,
      clock,
      entropy,
      telemetry,
      logger: nodeLog.log,
      storage,
      dataDir: this.#dataDir,
      peers,
      endWatch: autopilot.endWatch,
      changeLog,
      slices: host.slices,
      sliceSettings: host.sliceSettings,
      objectionOfStandbys: (slice) => succession.objectionTo(slice, this.sessions?.standbys ?? []),
      plugins: host.names,
      valuePlugins: valuePlugins(host.hooks),
      urls: host.urls,
      reports: host.memberReports,
      run: this.run,
      events: nodeListener({
        id,
        hooks: host.hooks,
        log: nodeLog.log,
        telemetry,
        peering: peers?.peering,
        configured: config.cluster?.members && Object.keys(config.cluster.members),
        hasElections: postgresIn(config) === undefined,
        node: () => this.node,
      }),
    })
    const log = (this.log = opened.log)
    this.logOfPlugins = firstState && new FirstStateLog(firstState, log, config.limits.queueBytes)
    const node = (this.node = new OpenNode(this, log, storage, id))
    this.run?.created(node)
    if (config.cluster !== undefined) recordClusterName(identity, config.cluster.name, node)
    await opened.listen?.()
    log.start()
    firstState?.start()
    void node.closed.then(this.#stopRenewals)
    emitStatus(log, clock, telemetry, node.closed)
    await this.#join(opened, node)
    host.hooks.started.call({
      appliedIndex: log.machine.appliedIndex,
      revision: log.machine.revision,
      ...(this.run?.after && { restartedAfter: this.run.after }),
    })
    const sessions = (this.sessions = sessionsOf({
      config,
      clock,
      host,
      methods: this.methods.owners,
      log: nodeLog.log,
      telemetry: this.telemetry,
      node,
      reads: this.reads,
      machine,
      contactMs: () => log.contactMs(),
      isReady: () => log.readiness.state === 'ready',
      clusterId: () => storage.identity.clusterId || undefined,
      firstState,
      succession,
    }))
    node[CONTROL].attach(sessions)
    await host.ready()
    if (peers === undefined) await this.#untilReady(log)
    const endpoint = await this.#openEndpoint(storage, sessions)
    node[CONTROL].attachSocket(endpoint ?? (await this.#openTemporaryEndpoint(sessions)))
    storage.watch?.(endpoint === undefined ? [] : [endpoint], (files, error) => {
      if (error === undefined)
        nodeLog.log.warn(`another process deleted ${files}; the node has created them again`)
      else
        nodeLog.log.error(
          { err: error },
          `another process deleted ${files}; the node cannot create them again`,
        )
    })
    return node
  }

  /**
   * Waits up to `READY_MS` for a node without peers to become ready. Its plugins, or PostgreSQL, may delay that. If it
   * takes longer, the start goes on, and the node's status says what it waits for.
   */
  async #untilReady(log: StartableLog): Promise<void> {
    try {
      await log.readiness.wait({ deadlineMs: log.nowMs() + READY_MS, signal: this.run?.signal })
    } catch (error) {
      this.run?.signal.throwIfAborted()
      if (!ConcordError.is(error) || error.code !== 'NOT_READY') throw error
    }
  }

  /**
   * Waits for the log's `join`, which may wait without a time limit. So if the signal of `run` aborts meanwhile, the
   * node is closed to end the wait.
   */
  async #join(opened: OpenedLog, node: OpenNode): Promise<void> {
    const signal = this.run?.signal
    const giveUp = (): void => void node.close()
    signal?.throwIfAborted()
    signal?.addEventListener('abort', giveUp)
    try {
      await opened.join()
    } finally {
      signal?.removeEventListener('abort', giveUp)
    }
    signal?.throwIfAborted()
  }

  async #openPeers(storage: NodeStorage, autopilot: AutopilotParts): Promise<Peers | undefined> {
    const { config, clock, telemetry } = this
    if (config.cluster === undefined) return undefined
    const { listen, warning } = await listenAddress(config.cluster, config.sources)
    if (warning !== undefined) this.nodeLog.log.warn(warning)
    const transport = await this.#system.openTransport({ ...config.cluster, listen }, this.#system)
    this.#stopRenewals = await keepCertificatesCurrent(config, transport, {
      clock,
      telemetry,
      log: this.nodeLog.log,
    })
    return peersOf(config.cluster, config, storage, transport, this.nodeLog.log, this.#system, autopilot)
  }

  /**
   * Opens the socket for other processes of this machine. They find its path in the data directory, so this does
   * nothing for a node without that directory.
   */
  async #openEndpoint(
    { dir, verify }: NodeStorage,
    sessions: Sessions,
  ): Promise<RepairableEndpoint | undefined> {
    const { file, mode } = this.config
    if (dir === undefined) return undefined
    return this.#system.openEndpoint?.({
      dir,
      verify,
      sessions,
      from: { config: file ?? null, mode: mode ?? null },
      log: this.nodeLog.log,
      clock: this.#system.clock,
    })
  }

  /** Opens the socket of a node on PostgreSQL, which has no data directory. The command line finds it by the config. */
  async #openTemporaryEndpoint(sessions: Sessions): Promise<Endpoint | undefined> {
    const postgres = postgresIn(this.config)
    if (postgres === undefined || this.#system.openEndpoint === undefined) return undefined
    const { openTemporaryEndpoint } = await import('./temporary-endpoint.ts')
    const { file = null, mode = null } = this.config
    const options = { sessions, from: { config: file, mode }, log: this.nodeLog.log }
    return openTemporaryEndpoint(postgres, options, this.clock)
  }

  /** Closes all components after a failed start. */
  async abandon(): Promise<void> {
    this.#stopRenewals?.()
    if (this.node !== undefined) return this.node.close()
    await this.host
      .close()
      .catch((error: unknown) => this.nodeLog.log.error({ err: error }, 'plugins failed to close'))
    await this.peers
      ?.close()
      .catch((error: unknown) => this.nodeLog.log.error({ err: error }, 'while closing'))
    await this.storage?.close(false)
    await this.nodeLog.flush()
  }
}

/**
 * Checks `cluster.name` against the name that is stored with the data. Nodes with different cluster names cannot talk
 * to each other, so a node with a wrong name would wait forever.
 *
 * @throws `IDENTITY_MISMATCH` - the data belongs to a cluster with another name.
 */
function checkClusterName({ clusterName }: IdentityStore, config: ResolvedConfig): void {
  const { cluster } = config
  if (cluster === undefined || clusterName === undefined || clusterName === cluster.name) return
  const [configuredName, expected] = [cluster.name, clusterName]
  const dir = filesIn(config)?.dir ?? 'the data'
  const message = `cluster.name: found "${configuredName}", expected "${expected}", the cluster that ${dir} belongs to`
  throw new ConcordError('IDENTITY_MISMATCH', message, {
    details: { field: 'cluster.name', found: configuredName, expected },
  })
}

/**
 * Stores the cluster's name for `checkClusterName`, once the node is ready. The node then knows a leader, which proves
 * that the name is right. COMPAT(data, b806cff): this also adds the name to data of a version that did not record one.
 */
function recordClusterName(identity: IdentityStore, name: string, node: OpenNode): void {
  if (identity.clusterName !== undefined) return
  node.on('ready', () => {
    identity
      .update({ clusterName: name }, { mayDefer: true })
      .catch((error: Error) => node[CONTROL].stop({ reason: 'failed', error }))
  })
}
