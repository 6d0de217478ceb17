/**
 * Stops the components of a node. They depend on each other, so the order matters:
 *
 * 1. Tell everyone that the node stops, and end the streams of the application and of clients.
 * 2. "Drain" the plugins and the log, that is, let them finish their work in progress. A clean stop first waits for the
 *    calls in progress, and afterwards saves the state. A failed node does neither.
 * 3. Close the plugins, and then the connections and the storage (release.ts).
 */
import type { Closed } from '../../core/api/status.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import { type MethodRunner, timeLeft } from '../../engine/plugin-host/client-methods.ts'
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import type { Failure } from '../../engine/ports.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { detachError } from './kept-error.ts'
import type { AutopilotParts } from './managed/autopilot-parts.ts'
import type { NodeLog } from './node-log.ts'
import { type Resources, releaseResources } from './release.ts'

/** The share of the remaining time in which another member may take over the leadership. */
const YIELD_SHARE = 1 / 2
/**
 * The share of the remaining time after which the closing snapshot is given up, unless its last fsyncs have begun.
 * Calls may be waiting for the process that runs the node next, so the snapshot must not hold them up for long.
 */
const SNAPSHOT_SHARE = 1 / 4
/**
 * The share of the budget that remains however long the calls in progress take. `timeLeft` caps it at 2 s. A larger
 * reserve could overrun `shutdownMs` by too much, because the budget may itself be the 2 s that the node grants after a
 * slow cleanup has used up `shutdownMs`.
 */
const RESERVE_SHARE = 1 / 4

const CLOSED_WHILE_READ =
  'the node was closed while this loop was reading from it. End the loop before close(), or catch this error'

export interface StopParts extends Resources {
  readonly config: ResolvedConfig
  readonly host: PluginHost
  readonly methods: MethodRunner
  readonly nodeLog: NodeLog
  readonly autopilot?: AutopilotParts | undefined
  /** Called when the node begins to stop. Returns true if the failure has been reported because a new node follows. */
  readonly onStopping: (ending: Closed) => boolean
  readonly onStopped: (ending: Closed) => void
}

interface Circumstances {
  /** When the node began to close. */
  readonly beganAtMs: number
  /** What the cleanups of `close` have left of the option `shutdownMs`. */
  readonly budgetMs: number
  /** Whether another process will run the node next. */
  readonly hasSuccessor: () => boolean
}

export class StopSequence {
  readonly ending: Closed
  readonly #parts: StopParts
  readonly #circumstances: Circumstances
  #failure: Failure | undefined
  /** Why the cluster's last voter could not save the state. */
  #unsaved: Error | undefined

  constructor(parts: StopParts, ending: Closed, circumstances: Circumstances) {
    this.#parts = parts
    this.ending = ending
    this.#circumstances = circumstances
  }

  get failure(): Failure | undefined {
    return this.#failure
  }

  /** Runs all steps, and resolves with the value for `db.closed`. Errors are logged. */
  async run(): Promise<Closed> {
    const { error } = this.ending
    try {
      if (error === undefined) await this.#stopCleanly()
      else await this.#stopAfterFailure(error)
    } catch (stepError) {
      this.#parts.logError(stepError)
    }
    // The next node and the application keep these errors. Detach them, so that they do not keep this node in memory.
    detachError(error)
    detachError(this.#unsaved)
    return this.#result()
  }

  async #stopCleanly(): Promise<void> {
    const { autopilot, calls, clients, clock, host, logError, methods, replicatedLog } = this.#parts
    const { beganAtMs, budgetMs } = this.#circumstances
    methods.abort()
    this.#parts.onStopping(this.ending)
    void clients.sessions?.dismissStandbys()
    // Plugins keep their own streams until they have drained.
    calls.operations.close(new ConcordError('STOPPED', CLOSED_WHILE_READ), 'others')
    autopilot?.stop()

    // Finish the calls in progress before the plugins drain, because an operation's further steps need the plugins.
    const callsInProgress = calls.unfinished.finish(clock, budgetMs)
    const remainingMs = callsInProgress === undefined ? budgetMs : await this.#timeLeftAfter(callsInProgress)
    await host.drain().catch(logError)
    await replicatedLog.yieldLeadership(remainingMs * YIELD_SHARE).catch(logError)
    const snapshotDeadlineMs = clock.monotonicMs() + remainingMs * SNAPSHOT_SHARE
    await replicatedLog.drain(remainingMs).catch(logError)

    if (this.#mayBeLastVoter()) this.#unsaved = await autopilot?.saveLast(clock.monotonicMs() - beganAtMs)
    if (this.#mayOpenAgain()) {
      await replicatedLog.snapshotBeforeClose(snapshotDeadlineMs - clock.monotonicMs())
      // If the snapshot has failed, only log that. The log is complete without it, so the stop still counts as clean.
      if (replicatedLog.stopCause !== undefined) logError(replicatedLog.stopCause)
    }
    await this.#closeComponents(stoppedError(undefined))
  }

  async #stopAfterFailure(error: Error): Promise<void> {
    const { autopilot, calls, clients, clock, host, logError, methods, nodeLog, replicatedLog } = this.#parts
    const { budgetMs } = this.#circumstances
    methods.abort(error)
    const code = ConcordError.is(error) ? error.code : error.name
    this.#failure = { code, message: messageOf(error), at: clock.wallMs() }
    const willRestart = this.#parts.onStopping(this.ending)
    // Announce the restart before dismissing the standbys, because a dismissed standby leaves its connection.
    if (willRestart) clients.sessions?.announceRestart(error)
    void clients.sessions?.dismissStandbys()
    if (!willRestart) nodeLog.log.fatal({ err: error }, 'the node has failed and stops')
    const errorForCalls = stoppedError(error)
    calls.operations.close(errorForCalls, 'others')
    autopilot?.stop()

    await host.drain().catch(logError)
    await replicatedLog.yieldLeadership(budgetMs * YIELD_SHARE).catch(logError)
    await replicatedLog.drain(budgetMs).catch(logError)
    await this.#closeComponents(errorForCalls)
  }

  async #closeComponents(errorForCalls: ConcordError): Promise<void> {
    const { calls, host, logError, nodeLog } = this.#parts
    calls.operations.close(errorForCalls, 'all')
    host.hooks.stopped.call(this.#result())
    await host.close().catch(logError)
    await releaseResources(this.#parts, this.ending.error, this.#failure).catch(logError)
    this.#parts.onStopped(this.#result())
    await nodeLog.flush()
  }

  /** Waits for `work`, and resolves with the ms that it has left of the budget. */
  async #timeLeftAfter(work: Promise<unknown>): Promise<number> {
    const { clock } = this.#parts
    const { budgetMs } = this.#circumstances
    const startedMs = clock.monotonicMs()
    await work
    const spentMs = Math.floor(clock.monotonicMs() - startedMs)
    const reserveMs = timeLeft(Math.floor(budgetMs * RESERVE_SHARE), budgetMs)
    return Math.max(budgetMs - spentMs, reserveMs)
  }

  /**
   * A node that still leads after `yieldLeadership` has found no member to take over. In an autopilot cluster, it may
   * be the last voter, which saves the state outside the cluster before it ends.
   */
  #mayBeLastVoter(): boolean {
    return !this.#circumstances.hasSuccessor() && this.#parts.replicatedLog.status().role === 'leader'
  }

  /** Whether a node may start from this data again. False if the data is in memory, or the node leaves its cluster. */
  #mayOpenAgain(): boolean {
    const { config, replicatedLog } = this.#parts
    return config.storage !== 'memory' && replicatedLog.readiness.state !== 'leaving'
  }

  #result(): Closed {
    return this.#unsaved === undefined ? this.ending : { ...this.ending, unsaved: this.#unsaved }
  }
}
