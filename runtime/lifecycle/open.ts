/**
 * Assembles a node from its config, and starts it. The public `open` ends up here, in the thread and process that will
 * run the node. So do the command line and the test helpers.
 *
 * `NodeBuilder.open` lists the steps in their order. If one fails, `abandon` closes what has been started.
 *
 * "Ports" are not network ports here. They are the node's dependencies on the outside world, such as the clock and the
 * disk, which tests replace.
 */
import { type StartAct, checkAct } from './accept-loss.ts'
import { idOf } from '../../engine/helpers/address.ts'
import { type ResolvedConfig, checkMayStart, filesIn, postgresIn } from '../config/index.ts'
import { withPackages } from '../config/packages/unmet.ts'
import {
  type Endpoint,
  type EndpointOptions,
  type RepairableEndpoint,
  openEndpoint,
} from '../server/socket-server.ts'
import type { Sessions } from '../server/sessions.ts'
import { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import { ConcordError } from '../../core/errors.ts'
import { valuePlugins } from '../../core/hooks/value-taps.ts'
import type { Machine } from '../../core/machine/index.ts'
import { type BaseParts, basePartsOf } from './base-parts.ts'
import type { Succession } from '../server/succession.ts'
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
import type { NodeRun } from './node-run.ts'
import { sessionsOf } from './node-sessions.ts'
import { successionOf } from './node-succession.ts'
import { type NodeStorage, type OpenStorage, openStorage } from './node-storage.ts'
import { OpenNode } from './embedded-node.ts'
import { type AutopilotParts, autopilotPartsOf } from './managed/autopilot-parts.ts'
import { type LateParts, present } from './host-ports.ts'
import type { Clock, IdentityStore } from '../../engine/ports.ts'
import { CONTROL } from '../../engine/calls/store/internal.ts'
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
 * @param system replaces some of the real clock, storage, transport and so on. That does not control all randomness,
 *   because some plugins take secrets, ids and random delays directly from Node.js.
 * @param act the options that apply only to this start.
 */
export async function openResolved(
  config: ResolvedConfig,
  system: Partial<OpenPorts> = {},
  act: StartAct = {},
): Promise<OpenNode> {
  checkAct(act)
  checkMayStart(config)
  const builder = new NodeBuilder(config, { ...SYSTEM, ...system }, act)
  try {
    return await outside(() => builder.open())
  } catch (error) {
    await builder.abandon()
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

/** What the steps before the replicated log have produced. */
interface Prepared {
  readonly id: string
  readonly storage: NodeStorage
  /** The parts that are needed if a plugin such as `autopilot` adds and removes the cluster's members. */
  readonly autopilot: AutopilotParts
  /** The connections to the other nodes. Undefined for a single node, and on PostgreSQL. */
  readonly peers: Peers | undefined
  /** The history of changes to keys. Undefined if no plugin has asked for one. */
  readonly changeLog: NodeChangeLog | undefined
  /** If several processes share the node, chooses which of them runs it next. */
  readonly succession: Succession
}

/** What both kinds of local socket need. */
type Serving = Pick<EndpointOptions, 'sessions' | 'from' | 'log'>

class NodeBuilder {
  readonly #system: OpenPorts
  readonly #act: StartAct
  readonly #base: BaseParts
  /**
   * Plugins are set up before most components exist, and find them here later. Only `open` and `#createNode` add to it.
   * The steps themselves get what earlier steps have built as arguments.
   */
  readonly #late: LateParts = {}
  /** Kept for `abandon`. */
  #peers: Peers | undefined
  /** Stops the renewal of the certificates for the connections to other nodes. */
  #stopRenewals: (() => void) | undefined

  constructor(config: ResolvedConfig, system: OpenPorts, act: StartAct) {
    this.#system = system
    this.#act = act
    this.#base = basePartsOf(config, system, this.#late)
  }

  async open(): Promise<OpenNode> {
    const { config, clock, host, telemetry } = this.#base
    const logger = this.#base.nodeLog.log
    const late = this.#late
    for (const warning of config.warnings) logger.warn(warning)

    // 1. Open the storage, which locks the data directory.
    const storage = await this.#system.openStorage(config, this.#system)
    late.storage = storage
    if (storage.warning !== undefined) logger.warn(storage.warning)
    checkClusterName(storage.identity, config)
    const autopilot = this.#createAutopilot(storage)
    late.firstState = autopilot.firstState

    // 2. Set up the plugins. A plugin may write files from its setup on, so the directory must be locked first.
    await withPackages(config, () => host.setup())

    // 3. Prepare the connections to the other nodes.
    const id = idOf(storage.identity)
    const peers = await this.#openPeers(storage, autopilot)

    // 4. Recover the state, and start the replicated log.
    const changeLog = this.#createChangeLog(storage)
    late.changeLog = changeLog
    const prepared = { id, storage, autopilot, peers, changeLog, succession: this.#createSuccession() }
    const opened = await openLog(this.#logParts(prepared))
    const replicatedLog = opened.log
    const node = this.#createNode(prepared, replicatedLog)
    await opened.listen?.()
    replicatedLog.start()
    autopilot.firstState?.start()
    void node.closed.then(this.#stopRenewals)
    emitStatus(replicatedLog, clock, telemetry, node.closed)
    await this.#join(opened, node)

    // 5. Tell the plugins that the node runs, and prepare to serve clients in other processes.
    this.#callStartedHook(replicatedLog)
    const sessions = this.#createSessions(prepared, replicatedLog, node)
    late.sessions = sessions
    node[CONTROL].shutdown.attach(sessions)
    await host.ready()
    if (peers === undefined) await this.#untilReady(replicatedLog)

    // 6. Open the local socket for those clients.
    const from = { config: config.file ?? null, mode: config.mode ?? null }
    const serving = { sessions, from, log: logger }
    const endpoint = await this.#openEndpoint(storage, serving)
    node[CONTROL].shutdown.attachSocket(endpoint ?? (await this.#openTemporaryEndpoint(serving)))
    this.#watchForDeletedFiles(storage, endpoint)
    return node
  }

  /**
   * Closes all components after a failed start. Once the node exists, it owns them, and closes them itself. Before that,
   * they close in the order of a normal stop: the plugins first, and last the storage, which locks the data directory.
   */
  async abandon(): Promise<void> {
    const { host, nodeLog } = this.#base
    this.#stopRenewals?.()
    if (this.#late.node !== undefined) return this.#late.node.close()
    await host.close().catch((error: unknown) => nodeLog.log.error({ err: error }, 'plugins failed to close'))
    await this.#peers?.close().catch((error: unknown) => nodeLog.log.error({ err: error }, 'while closing'))
    await this.#late.storage?.close(false)
    await nodeLog.flush()
  }

  #createAutopilot(storage: NodeStorage): AutopilotParts {
    const { config, clock, nodeLog, rules } = this.#base
    return autopilotPartsOf({
      config,
      clock,
      stepClock: this.#system.stepClock ?? clock,
      logger: nodeLog.log,
      rules,
      identity: storage.identity,
      deleteFormerData: () => storage.deleteFormerData?.(),
      log: () => present(this.#late.log),
    })
  }

  async #openPeers(storage: NodeStorage, autopilot: AutopilotParts): Promise<Peers | undefined> {
    const { config, clock, telemetry } = this.#base
    const { log } = this.#base.nodeLog
    if (config.cluster === undefined) return undefined
    const { listen, warning } = await listenAddress(config.cluster, config.sources)
    if (warning !== undefined) log.warn(warning)
    const transport = await this.#system.openTransport({ ...config.cluster, listen }, this.#system)
    this.#stopRenewals = await keepCertificatesCurrent(config, transport, { clock, telemetry, log })
    const peers = await peersOf(config.cluster, config, storage, transport, log, this.#system, autopilot)
    this.#peers = peers
    autopilot.restrictFounding(peers.bootstrap)
    return peers
  }

  /** Creates the history of changes to keys, if a plugin has asked for one. */
  #createChangeLog({ changes }: NodeStorage): NodeChangeLog | undefined {
    const { clock, host, readRoom } = this.#base
    const retention = changes.isVolatile ? readRoom.bound(host.retention) : host.retention
    return retention && new NodeChangeLog(retention, { clock, store: changes })
  }

  #createSuccession(): Succession {
    const { config, clock, host } = this.#base
    const { handOver, isTakeover = false } = this.#system
    const machine = (): Machine => present(this.#late.log).machine
    return successionOf({ config, clock, host, machine, handOver, isTakeover })
  }

  #logParts({ id, storage, autopilot, peers, changeLog, succession }: Prepared): LogParts {
    const { config, clock, telemetry, nodeLog, host, description } = this.#base
    return {
      id,
      config,
      act: this.#act,
      clock,
      entropy: this.#system.entropy,
      telemetry,
      logger: nodeLog.log,
      storage,
      dataDir: description.dataDir,
      peers,
      createEndWatch: autopilot.createEndWatch,
      changeLog,
      slices: host.slices,
      sliceSettings: host.sliceSettings,
      objectionOfStandbys: (slice) => succession.objectionTo(slice, this.#late.sessions?.standbys ?? []),
      plugins: host.names,
      valuePlugins: valuePlugins(host.hooks),
      urls: host.urls,
      reports: host.memberReports,
      run: this.#system.run,
      events: nodeListener({
        id,
        hooks: host.hooks,
        log: nodeLog.log,
        telemetry,
        peering: peers?.peering,
        configured: config.cluster?.members && Object.keys(config.cluster.members),
        hasElections: postgresIn(config) === undefined,
        node: () => this.#late.node,
      }),
    }
  }

  #createNode(prepared: Prepared, replicatedLog: StartableLog): OpenNode {
    const { storage, autopilot } = prepared
    const { config } = this.#base
    const { run } = this.#system
    const { firstState } = autopilot
    this.#late.log = replicatedLog
    this.#late.logOfPlugins = autopilot.firstStateLogOf(replicatedLog)
    const node = new OpenNode({ ...this.#base, ...prepared, firstState, replicatedLog, run })
    this.#late.node = node
    run?.created(node)
    if (config.cluster !== undefined) recordClusterName(storage.identity, config.cluster.name, node)
    return node
  }

  /**
   * Waits for the log's `join`, which may wait without a time limit. So if the signal of `run` aborts meanwhile, the
   * node is closed to end the wait.
   */
  async #join(opened: OpenedLog, node: OpenNode): Promise<void> {
    const signal = this.#system.run?.signal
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

  #callStartedHook({ machine }: StartableLog): void {
    const event = { appliedIndex: machine.appliedIndex, revision: machine.revision }
    const restartedAfter = this.#system.run?.after
    this.#base.host.hooks.started.call(restartedAfter === undefined ? event : { ...event, restartedAfter })
  }

  #createSessions(prepared: Prepared, replicatedLog: StartableLog, node: OpenNode): Sessions {
    const { storage, autopilot, succession } = prepared
    return sessionsOf({
      ...this.#base,
      methods: this.#base.methods.owners,
      log: this.#base.nodeLog.log,
      node,
      machine: () => replicatedLog.machine,
      contactMs: () => replicatedLog.contactMs(),
      isReady: () => replicatedLog.readiness.state === 'ready',
      clusterId: () => storage.identity.clusterId || undefined,
      firstState: autopilot.firstState,
      succession,
    })
  }

  /**
   * Waits up to `READY_MS` for a node without peers to become ready. Its plugins, or PostgreSQL, may delay that. If it
   * takes longer, the start goes on, and the node's status says what it waits for.
   */
  async #untilReady(replicatedLog: StartableLog): Promise<void> {
    const signal = this.#system.run?.signal
    try {
      await replicatedLog.readiness.wait({ deadlineMs: replicatedLog.nowMs() + READY_MS, signal })
    } catch (error) {
      signal?.throwIfAborted()
      if (!ConcordError.is(error) || error.code !== 'NOT_READY') throw error
    }
  }

  /**
   * Opens the socket for other processes of this machine. They find its path in the data directory, so this does
   * nothing for a node without that directory.
   */
  async #openEndpoint(
    { dir, verify }: NodeStorage,
    serving: Serving,
  ): Promise<RepairableEndpoint | undefined> {
    if (dir === undefined) return undefined
    return this.#system.openEndpoint?.({ ...serving, dir, verify, clock: this.#system.clock })
  }

  /** Opens the socket of a node on PostgreSQL, which has no data directory. The command line finds it by the config. */
  async #openTemporaryEndpoint(serving: Serving): Promise<Endpoint | undefined> {
    const postgres = postgresIn(this.#base.config)
    if (postgres === undefined || this.#system.openEndpoint === undefined) return undefined
    const { openTemporaryEndpoint } = await import('./temporary-endpoint.ts')
    return openTemporaryEndpoint(postgres, serving, this.#system.clock)
  }

  /** Has the storage create the node's files and its socket again, if another process deletes them. */
  #watchForDeletedFiles(storage: NodeStorage, endpoint: RepairableEndpoint | undefined): void {
    const logger = this.#base.nodeLog.log
    storage.watch?.(endpoint === undefined ? [] : [endpoint], (files, error) => {
      if (error === undefined)
        logger.warn(`another process deleted ${files}; the node has created them again`)
      else logger.error({ err: error }, `another process deleted ${files}; the node cannot create them again`)
    })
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
