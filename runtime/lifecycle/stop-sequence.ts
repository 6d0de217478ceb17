/**
 * Stops the components of a node. They depend on each other, so the order matters:
 *
 * 1. Tell everyone that the node stops, and end the streams of the application and of clients.
 * 2. "Drain" the plugins and the log, that is, let them finish their work in progress. A clean stop first waits for the
 *    calls in progress.
 * 3. Save the state, unless the node has failed.
 * 4. Close the plugins, and then the connections and the storage (release.ts).
 */
import type { Closed } from '../../core/api/status.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import type { Failure } from '../../engine/ports.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { detachError } from './kept-error.ts'
import type { AutopilotParts } from './managed/autopilot-parts.ts'
import type { NodeLog } from './node-log.ts'
import { type Resources, releaseResources } from './release.ts'
import type { StopBudget } from './stop-budget.ts'

const CLOSED_WHILE_READ =
  'the node was closed while this loop was reading from it. End the loop before close(), or catch this error'

export interface StopParts extends Resources {
  readonly config: ResolvedConfig
  readonly host: PluginHost
  readonly methods: MethodRunner
  readonly nodeLog: NodeLog
  readonly autopilot?: AutopilotParts | undefined
  /** Offers the stopping node to the code that restarts nodes. Returns true if that code takes the failure over. */
  readonly offerRestart: (ending: Closed) => boolean
  readonly onStopped: (ending: Closed) => void
}

export class StopSequence {
  readonly ending: Closed
  readonly #parts: StopParts
  /** Called only after step 1, in which a listener may call `close` and so change what is left. */
  readonly #remainingBudget: () => StopBudget
  /** Whether another process will run the node next. */
  readonly #hasSuccessor: () => boolean
  #failure: Failure | undefined
  /** Why the cluster's last voter could not save the state. */
  #unsaved: Error | undefined

  constructor(
    parts: StopParts,
    ending: Closed,
    remainingBudget: () => StopBudget,
    hasSuccessor: () => boolean,
  ) {
    this.#parts = parts
    this.ending = ending
    this.#remainingBudget = remainingBudget
    this.#hasSuccessor = hasSuccessor
  }

  get failure(): Failure | undefined {
    return this.#failure
  }

  /** Runs all steps, and resolves with the value for `db.closed`. Errors are logged. */
  async run(): Promise<Closed> {
    try {
      await this.#runSteps()
    } catch (stepError) {
      this.#parts.logError(stepError)
    }
    // The next node and the application keep these errors. Detach them, so that they do not keep this node in memory.
    detachError(this.ending.error)
    detachError(this.#unsaved)
    return this.#result()
  }

  async #runSteps(): Promise<void> {
    const { autopilot, calls, clock, host, logError, methods, nodeLog, replicatedLog } = this.#parts
    const { error } = this.ending
    const isClean = error === undefined

    // 1. Tell everyone. Plugins keep their own streams until they have drained.
    methods.abort(error)
    if (isClean) this.#announceClose()
    else this.#announceFailure(error)
    const stopped = stoppedError(error)
    calls.operations.close(isClean ? new ConcordError('STOPPED', CLOSED_WHILE_READ) : stopped, 'others')
    autopilot?.stop()

    // 2. Drain. The calls in progress come first, because an operation's further steps need the plugins.
    const budget = this.#remainingBudget()
    const callsInProgress = isClean ? calls.unfinished.finish(clock, budget.leftMs) : undefined
    if (callsInProgress !== undefined) await budget.spendOn(callsInProgress)
    await host.drain().catch(logError)
    await replicatedLog.yieldLeadership(budget.yieldMs).catch(logError)
    const snapshotDeadlineMs = clock.monotonicMs() + budget.snapshotMs
    await replicatedLog.drain(budget.leftMs).catch(logError)

    // 3. Save the state.
    if (isClean && this.#mayBeLastVoter()) this.#unsaved = await autopilot?.saveLast(budget.elapsedMs)
    if (isClean && this.#mayOpenAgain()) {
      await replicatedLog.snapshotBeforeClose(snapshotDeadlineMs - clock.monotonicMs())
      // If the snapshot has failed, only log that. The log is complete without it, so the stop still counts as clean.
      if (replicatedLog.stopCause !== undefined) logError(replicatedLog.stopCause)
    }

    // 4. Close everything.
    calls.operations.close(stopped, 'all')
    host.hooks.stopped.call(this.#result())
    await host.close().catch(logError)
    await releaseResources(this.#parts, error, this.#failure).catch(logError)
    this.#parts.onStopped(this.#result())
    await nodeLog.flush()
  }

  #announceClose(): void {
    this.#parts.calls.operations.noteCleanClose()
    // No restart follows a close, but the code that restarts nodes must learn that this one ends.
    this.#parts.offerRestart(this.ending)
    void this.#parts.clients.sessions?.dismissStandbys()
  }

  #announceFailure(error: Error): void {
    const { clients, clock, nodeLog } = this.#parts
    const code = ConcordError.is(error) ? error.code : error.name
    this.#failure = { code, message: messageOf(error), at: clock.wallMs() }
    const willRestart = this.#parts.offerRestart(this.ending)
    // Announce the restart before dismissing the standbys, because a dismissed standby leaves its connection.
    if (willRestart) clients.sessions?.announceRestart(error)
    void clients.sessions?.dismissStandbys()
    if (!willRestart) nodeLog.log.fatal({ err: error }, 'the node has failed and stops')
  }

  /**
   * A node that still leads after `yieldLeadership` has found no member to take over. In an autopilot cluster, it may
   * be the last voter, which saves the state outside the cluster before it ends.
   */
  #mayBeLastVoter(): boolean {
    return !this.#hasSuccessor() && this.#parts.replicatedLog.status().role === 'leader'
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
