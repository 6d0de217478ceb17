/**
 * Stops a node (one running instance of the store), after `close()` or after a failure. The node's parts depend on each
 * other, so this file fixes the order in which they stop, and limits how long the node waits. embedded-node.ts creates
 * one `Shutdown` for each node.
 *
 * `close` first does what needs a working node, and then calls `stop`. A failure goes straight to `stop`. `stop`
 * refuses new calls, "drains" the plugins and the log (lets them finish their work in progress), and closes the
 * plugins. Last, it releases the connections and the data directory.
 *
 * Terms:
 * - "Methods" are the functions that plugins add to `db` and that run in the caller's process. They can register
 *   cleanups for `close()`. "Operations" are the plugins' functions that run on the node.
 * - A "handle" is the `db` of a node that can be replaced by a new node after a failure. It runs methods of its own.
 * - "Sessions" are the connections of clients. When several processes share a node, one process runs it. The others are
 *   "standbys": clients that can take the node over. To "dismiss" them is to tell them that the node closes, and which
 *   of them takes over.
 * - In an autopilot cluster, a plugin adds and removes the members. A closing node tries to hand its vote to another
 *   member first, which is its "departure".
 */
import type { Closed, KeptVote } from '../../core/api/status.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { type MethodRunner, timeLeft } from '../../engine/plugin-host/client-methods.ts'
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import type { OperationCalls } from '../../engine/plugin-host/operations/operation-calls.ts'
import type { AutopilotParts } from './managed/autopilot-parts.ts'
import type { StartableLog } from '../../engine/node/replicated-log.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import type { Clock, Failure, Timer } from '../../engine/ports.ts'
import type { UnfinishedCalls } from '../../engine/calls/unfinished-calls.ts'
import type { ResolvedConfig } from '../config/index.ts'
import type { Sessions } from '../server/sessions.ts'
import type { Endpoint } from '../server/socket-server.ts'
import { Departure } from './managed/departure.ts'
import type { NodeLog } from './node-log.ts'
import type { Peers } from './node-peers.ts'
import type { NodeStorage } from './node-storage.ts'
import { detachError } from './kept-error.ts'

/** The components of a node that exist before its `OpenNode`, and that take part in stopping it. */
export interface BuiltParts {
  readonly config: ResolvedConfig
  readonly clock: Clock
  readonly host: PluginHost
  readonly methods: MethodRunner
  readonly nodeLog: NodeLog
  readonly autopilot?: AutopilotParts | undefined
  /** The connections to other nodes; undefined for a single node, and on PostgreSQL. */
  readonly peers: Pick<Peers, 'close' | 'remember'> | undefined
}

export interface ShutdownParts extends BuiltParts {
  readonly replicatedLog: StartableLog
  readonly storage: NodeStorage
  readonly operations: OperationCalls
  readonly unfinished: UnfinishedCalls
  /** Called when the node begins to stop. Returns true if the failure has been reported because a new node follows. */
  readonly onStopping: (ending: Closed) => boolean
  /** Ends the iterators and streams that are still open. */
  readonly closeReaders: () => void
  readonly onStopped: (ending: Closed) => void
}

export class Shutdown {
  sessions: Sessions | undefined
  endpoint: Endpoint | undefined
  /** The failure that stopped the node. Undefined while the node runs, and after a normal close. */
  failure: Failure | undefined
  readonly departure: Departure
  readonly #parts: ShutdownParts
  readonly #closed = Promise.withResolvers<Closed>()
  #closing: Promise<void> | undefined
  #stopping: Promise<void> | undefined
  #hasBegunToStop = false
  #lastError: Error | undefined
  /** Why the last voter of an autopilot cluster could not save the state while it closed. Reported in `closed`. */
  #unsaved: Error | undefined
  #beganAtMs: number | undefined
  /** A standby takes the node over. The node therefore stays in its cluster, and does not make the last save. */
  #isPassedOn = false
  #handleMethods: MethodRunner | undefined

  constructor(parts: ShutdownParts) {
    this.#parts = parts
    this.departure = new Departure({ ...parts, log: parts.nodeLog.log })
  }

  get closed(): Promise<Closed> {
    return this.#closed.promise
  }

  /** The error for new calls, once the node has begun to stop. */
  get refusal(): Error | undefined {
    if (this.#stopping === undefined) return undefined
    if (this.#lastError !== undefined) return stoppedError(this.#lastError)
    return new ConcordError('STOPPED', 'this node is closed or closing')
  }

  /** Registers the sessions for closing. If the node is already stopping, they are closed once it has stopped. */
  attach(sessions: Sessions): void {
    this.sessions = sessions
    void this.#stopping?.then(() => sessions.close())
  }

  attachSocket(endpoint: Endpoint | undefined): void {
    this.endpoint = endpoint
    void this.#stopping?.then(() => endpoint?.close())
  }

  /**
   * Closes the node in an orderly way. It runs the cleanups of methods, makes its departure from an autopilot cluster
   * unless a standby takes over, dismisses the standbys, and then calls `stop`. A second call returns the same promise.
   *
   * @param handleMethods the methods of the node's handle, which are closed together with the node's own methods.
   */
  close(handleMethods?: MethodRunner): Promise<void> {
    this.#handleMethods ??= handleMethods
    if (this.#closing !== undefined) return this.#closing
    this.#beganAtMs ??= this.#parts.clock.monotonicMs()
    const dismiss = (keptVote?: KeptVote): Promise<void> => {
      const stop = (): Promise<void> =>
        this.stop({ reason: 'closed', ...(keptVote !== undefined && { keptVote }) })
      // Let the standbys' writes finish before `stop` refuses new calls. A plugin's operation may consist of several
      // calls, and would otherwise fail halfway.
      return this.sessions?.dismissStandbys()?.then(stop) ?? stop()
    }
    const leave = (): Promise<void> => {
      this.#isPassedOn = this.sessions?.hasSuccessor === true
      const leaving = this.#isPassedOn ? undefined : this.departure.beforeClose()
      return leaving?.then(dismiss) ?? dismiss()
    }
    const cleanups = [handleMethods?.close(), this.#parts.methods.close()].filter(
      (cleanup) => cleanup !== undefined,
    )
    // Closing the methods has aborted their signals. If a listener has called `close`, `#closing` is set by now.
    return (this.#closing ??= cleanups.length === 0 ? leave() : Promise.all(cleanups).then(leave))
  }

  /**
   * Refuses new calls, finishes those in progress, closes the plugins in reverse order, then the files. Never
   * rejects. May be called again.
   */
  stop(ending: Closed): Promise<void> {
    // `#stop` aborts signals before it returns, and a listener may call `close`. That must not begin a second stop, which
    // would report a failure as a normal close.
    if (this.#hasBegunToStop) return this.closed.then(() => undefined)
    this.#hasBegunToStop = true
    return (this.#stopping = this.#stop(ending))
  }

  async #stop(ending: Closed): Promise<void> {
    try {
      await this.#shutDown(ending)
    } catch (error) {
      this.#report(error)
    } finally {
      // The next node and the application keep these errors. Detach them, so that they do not keep this node in memory.
      detachError(ending.error)
      detachError(this.#unsaved)
      this.#closed.resolve(this.#resultOf(ending))
    }
  }

  #resultOf(ending: Closed): Closed {
    return this.#unsaved === undefined ? ending : { ...ending, unsaved: this.#unsaved }
  }

  readonly #report = (error: unknown): void => this.#parts.nodeLog.log.error({ err: error }, 'while stopping')

  async #shutDown(ending: Closed): Promise<void> {
    const { host, nodeLog, methods, clock, operations, replicatedLog } = this.#parts
    const report = this.#report
    this.#lastError = ending.error
    this.#beganAtMs ??= clock.monotonicMs()
    methods.abort(ending.error)
    if (ending.error !== undefined) {
      this.failure = { code: codeOf(ending.error), message: messageOf(ending.error), at: clock.wallMs() }
    }
    const isReported = this.#parts.onStopping(ending)
    // Announce the restart before dismissing the standbys, because a dismissed standby leaves its connection.
    if (ending.error !== undefined && isReported) this.sessions?.announceRestart(ending.error)
    void this.sessions?.dismissStandbys()
    if (ending.error !== undefined && !isReported)
      nodeLog.log.fatal({ err: ending.error }, 'the node has failed and stops')
    const stopped = stoppedError(this.#lastError)
    const ended = ending.error === undefined ? new ConcordError('STOPPED', CLOSED_WHILE_READ) : stopped
    // End the streams of the application and of clients. Plugins keep their streams until they have drained.
    operations.close(ended, 'others')
    this.#parts.autopilot?.stop()
    let leftMs = Math.min(methods.shutdownLeftMs, this.#handleMethods?.shutdownLeftMs ?? Infinity)
    // Finish the calls in progress before the plugins drain, because an operation's further steps need the plugins.
    const finishing = ending.error === undefined ? this.#parts.unfinished.finish(clock, leftMs) : undefined
    if (finishing !== undefined) {
      const fromMs = clock.monotonicMs()
      await finishing
      // Subtract the time used, but keep a reserve for the next steps: a quarter of `leftMs`, which `timeLeft` caps at
      // 2 s. A larger reserve could overrun `shutdownMs` by too much, because `leftMs` may itself be the 2 s that the
      // node grants after a slow cleanup has used up `shutdownMs`.
      leftMs = Math.max(
        leftMs - Math.floor(clock.monotonicMs() - fromMs),
        timeLeft(Math.floor(leftMs / 4), leftMs),
      )
    }
    await host.drain().catch(report)
    await replicatedLog.yieldLeadership(leftMs / 2).catch(report)
    // The closing snapshot below is given up after a quarter of the time, unless its last fsyncs have begun. Calls may
    // be waiting for the process that runs the node next, so the snapshot must not hold them up for long.
    const snapshotByMs = clock.monotonicMs() + leftMs / 4
    await replicatedLog.drain(leftMs).catch(report)
    // A node that still leads here has found no member to take over. In an autopilot cluster, it may be the last voter,
    // which saves the state outside the cluster before it ends.
    if (ending.error === undefined && !this.#isPassedOn && replicatedLog.status().role === 'leader')
      this.#unsaved = await this.#parts.autopilot?.saveLast(clock.monotonicMs() - this.#beganAtMs)
    if (ending.error === undefined && this.#mayOpenAgain) {
      await replicatedLog.snapshotBeforeClose(snapshotByMs - clock.monotonicMs())
      // If the snapshot has failed, only log that. The log is complete without it, so the stop still counts as clean.
      if (replicatedLog.stopCause !== undefined) report(replicatedLog.stopCause)
    }
    operations.close(stopped, 'all')
    host.hooks.stopped.call(this.#resultOf(ending))
    await host.close().catch(report)
    await withStepTimeout(clock, (stepDone) => this.#release(ending.error === undefined, stepDone)).catch(
      report,
    )
    this.#parts.onStopped(this.#resultOf(ending))
    await nodeLog.flush()
  }

  /** Whether a node may start from this data again. False if the data is in memory, or the node leaves its cluster. */
  get #mayOpenAgain(): boolean {
    const { config, replicatedLog } = this.#parts
    return config.storage !== 'memory' && replicatedLog.readiness.state !== 'leaving'
  }

  /**
   * Stops the log, and closes the connections and the storage. The storage, which locks the data directory, is closed
   * last, when nothing uses it any more. It is closed even if an earlier step has failed.
   */
  async #release(clean: boolean, stepDone: () => void): Promise<void> {
    const { replicatedLog, peers, storage } = this.#parts
    const report = this.#report
    await replicatedLog.stop(this.#lastError).catch(report)
    this.#parts.closeReaders()
    stepDone()
    await this.sessions?.close().catch(report)
    await this.endpoint?.close().catch(report)
    await peers?.close().catch(report)
    stepDone()
    // Store what is known about the peers, unless the disk is full. The remaining space is then needed to record that
    // the node has stopped cleanly.
    if (clean && !replicatedLog.isFull) await peers?.remember().catch(report)
    await this.#recordFailure().catch(report)
    stepDone()
    await storage.close(clean)
  }

  /**
   * Stores the failure, so that `status()` can show it after the next start. After `DIVERGED`, which means that this
   * node's state differs from the other members' state, it also stores a `quarantine` that prevents a start from this
   * data. Nothing is written if the failure is that of the disk itself, such as a full disk.
   */
  async #recordFailure(): Promise<void> {
    const { failure } = this
    if (failure === undefined || failure.code.startsWith('STORAGE_')) return
    const { code, message } = failure
    await this.#parts.storage.identity.update({
      failure,
      ...(code === 'DIVERGED' ? { quarantine: message } : {}),
    })
  }
}

/**
 * The time limit for each step of `#release`. It is long, because a disk may be slow under load. But a disk that hangs
 * must not keep the node from closing.
 */
const SILENCE_MS = 30_000
const HANGS = `the disk has not responded for ${SILENCE_MS} ms; the directory stays locked until it does`

/**
 * Runs `work`, and rejects if one of its steps takes longer than `SILENCE_MS`. The work itself is not canceled.
 *
 * @param work calls `stepDone` after each of its steps, which restarts the timer.
 */
async function withStepTimeout(clock: Clock, work: (stepDone: () => void) => Promise<void>): Promise<void> {
  const silence = Promise.withResolvers<never>()
  let timer: Timer
  const wait = (): void => {
    clock.cancel(timer)
    timer = clock.after(SILENCE_MS, () => silence.reject(new ConcordError('STORAGE_FAILED', HANGS)), {
      keepAlive: true,
    })
  }
  wait()
  await Promise.race([work(wait), silence.promise]).finally(() => clock.cancel(timer))
}

const CLOSED_WHILE_READ =
  'the node was closed while this loop was reading from it. End the loop before close(), or catch this error'

const codeOf = (error: Error): string => (ConcordError.is(error) ? error.code : error.name)
