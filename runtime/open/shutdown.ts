/** The end of a node, by `close` or by a failure: the order in which its parts stop, and how long each may take. */
import type { Closed, KeptVote } from '../../core/api/types.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { type MethodRunner, timeLeft } from '../../core/host/client-methods.ts'
import type { PluginHost } from '../../core/host/host.ts'
import type { OperationCalls } from '../../core/host/operations/operation-calls.ts'
import type { ManagedParts } from './managed/managed-parts.ts'
import type { ManagedLog } from '../../core/node/replicated-log.ts'
import { stoppedError } from '../../core/node/state-errors.ts'
import type { Clock, Failure, Timer } from '../../core/ports.ts'
import type { UnfinishedCalls } from '../../core/store/unfinished-calls.ts'
import type { ResolvedConfig } from '../config/index.ts'
import type { Sessions } from '../server/sessions.ts'
import type { Endpoint } from '../server/socket-server.ts'
import { Departure } from './managed/departure.ts'
import type { NodeLog } from './node-log.ts'
import type { Peers } from './node-peers.ts'
import type { NodeStorage } from './node-storage.ts'
import { detachError } from '../../core/base/kept-error.ts'

export interface ShutdownParts {
  readonly config: ResolvedConfig
  readonly clock: Clock
  readonly host: PluginHost
  readonly methods: MethodRunner
  readonly nodeLog: NodeLog
  readonly peers: Pick<Peers, 'close' | 'remember'> | undefined
  readonly replicatedLog: ManagedLog
  readonly storage: NodeStorage
  readonly managed?: ManagedParts | undefined
  readonly operations: OperationCalls
  readonly unfinished: UnfinishedCalls
  /** See `NodeRun.stopping`. */
  readonly onStopping: (why: Closed) => boolean
  /** Ends the iterators and streams that are still open. */
  readonly closeReaders: () => void
  readonly onStopped: (why: Closed) => void
}

export class Shutdown {
  sessions: Sessions | undefined
  endpoint: Endpoint | undefined
  /** The failure that ended this run. */
  failure: Failure | undefined
  readonly departure: Departure
  readonly #parts: ShutdownParts
  readonly #closed = Promise.withResolvers<Closed>()
  #closing: Promise<void> | undefined
  #stopping: Promise<void> | undefined
  #lastError: Error | undefined
  #unsaved: Error | undefined
  #beganAtMs: number | undefined
  /** The node is shared, and another process runs it next: it stays in its cluster. */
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

  attach(sessions: Sessions): void {
    this.sessions = sessions
    void this.#stopping?.then(() => sessions.close())
  }

  attachSocket(endpoint: Endpoint | undefined): void {
    this.endpoint = endpoint
    void this.#stopping?.then(() => endpoint?.close())
  }

  /** @param handleMethods those of a handle, which close together with the node's own. */
  close(handleMethods?: MethodRunner): Promise<void> {
    this.#handleMethods ??= handleMethods
    if (this.#closing !== undefined) return this.#closing
    this.#beganAtMs ??= this.#parts.clock.monotonicMs()
    const dismiss = (keptVote?: KeptVote): Promise<void> => {
      const stop = (): Promise<void> =>
        this.stop({ reason: 'closed', ...(keptVote !== undefined && { keptVote }) })
      // Before the node refuses calls: an operation of a plugin may consist of several.
      return this.sessions?.dismissStandbys()?.then(stop) ?? stop()
    }
    const leave = (): Promise<void> => {
      this.#isPassedOn = this.sessions?.hasSuccessor === true
      const leaving = this.#isPassedOn ? undefined : this.departure.beforeClose()
      return leaving?.then(dismiss) ?? dismiss()
    }
    const cleanups = [handleMethods?.close(), this.#parts.methods.close()].filter((one) => one !== undefined)
    return (this.#closing = cleanups.length === 0 ? leave() : Promise.all(cleanups).then(leave))
  }

  /**
   * Refuses new calls, finishes those in progress, closes the plugins in reverse order, then the files. Never
   * rejects. May be called again.
   */
  stop(why: Closed): Promise<void> {
    return (this.#stopping ??= this.#stop(why))
  }

  async #stop(why: Closed): Promise<void> {
    try {
      await this.#shutDown(why)
    } catch (error) {
      this.#report(error)
    } finally {
      // The next node and the application keep the error.
      detachError(why.error)
      detachError(this.#unsaved)
      this.#closed.resolve(this.#resultOf(why))
    }
  }

  #resultOf(why: Closed): Closed {
    return this.#unsaved === undefined ? why : { ...why, unsaved: this.#unsaved }
  }

  readonly #report = (error: unknown): void => this.#parts.nodeLog.log.error({ err: error }, 'while stopping')

  async #shutDown(why: Closed): Promise<void> {
    const { host, nodeLog, methods, clock, operations, replicatedLog } = this.#parts
    const report = this.#report
    this.#lastError = why.error
    this.#beganAtMs ??= clock.monotonicMs()
    methods.abort(why.error)
    if (why.error !== undefined) {
      this.failure = { code: codeOf(why.error), message: messageOf(why.error), at: clock.wallMs() }
    }
    const isReported = this.#parts.onStopping(why)
    // First, because a standby leaves its connection when it is dismissed.
    if (why.error !== undefined && isReported) this.sessions?.announceRestart(why.error)
    void this.sessions?.dismissStandbys()
    if (why.error !== undefined && !isReported)
      nodeLog.log.fatal({ err: why.error }, 'the node has failed and stops')
    const stopped = stoppedError(this.#lastError)
    const ended = why.error === undefined ? new ConcordError('STOPPED', CLOSED_WHILE_READ) : stopped
    operations.close(ended, 'others')
    this.#parts.managed?.stop()
    let leftMs = Math.min(methods.shutdownLeftMs, this.#handleMethods?.shutdownLeftMs ?? Infinity)
    // Before the plugins drain: the further steps of an operation need them.
    const finishing = why.error === undefined ? this.#parts.unfinished.finish(clock, leftMs) : undefined
    if (finishing !== undefined) {
      const fromMs = clock.monotonicMs()
      await finishing
      // A short rest is what a job has left already, and is not granted in full a second time.
      leftMs = Math.max(
        leftMs - Math.floor(clock.monotonicMs() - fromMs),
        timeLeft(Math.floor(leftMs / 4), leftMs),
      )
    }
    await host.drain().catch(report)
    await replicatedLog.yieldLeadership(leftMs / 2).catch(report)
    // Give up the snapshot after a quarter of the time, unless its last fsyncs have begun: calls may wait for the next owner.
    const snapshotByMs = clock.monotonicMs() + leftMs / 4
    await replicatedLog.drain(leftMs).catch(report)
    // It still leads only if it has found no successor.
    if (why.error === undefined && !this.#isPassedOn && replicatedLog.status().role === 'leader')
      this.#unsaved = await this.#parts.managed?.saveLast(clock.monotonicMs() - this.#beganAtMs)
    if (why.error === undefined && this.#mayOpenAgain) {
      await replicatedLog.snapshotBeforeClose(snapshotByMs - clock.monotonicMs())
      // The log is complete without the snapshot, so the stop is still a clean one.
      if (replicatedLog.stopCause !== undefined) report(replicatedLog.stopCause)
    }
    operations.close(stopped, 'all')
    host.hooks.stopped.call(this.#resultOf(why))
    await host.close().catch(report)
    await withStepTimeout(clock, (stepDone) => this.#release(why.error === undefined, stepDone)).catch(report)
    this.#parts.onStopped(this.#resultOf(why))
    nodeLog.flush()
  }

  /** False if the data ends with this run: it is in memory, or the node leaves its cluster. */
  get #mayOpenAgain(): boolean {
    const { config, replicatedLog } = this.#parts
    return config.storage !== 'memory' && replicatedLog.readiness.state !== 'leaving'
  }

  /** Releases the directory last, when nothing uses it any more, even if another step fails. */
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
    // On a full volume, the remaining space is reserved for the mark of a clean stop.
    if (clean && !replicatedLog.isFull) await peers?.remember().catch(report)
    await this.#recordFailure().catch(report)
    stepDone()
    await storage.close(clean)
  }

  /**
   * Stores the failure for `status()` after the next start, and prevents another start on a state that differs from that
   * of the other members. Nothing is written after a failure of the disk.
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

/** Time limit of each step: a disk may be slow under load, but one that hangs must not keep a node from closing. */
const SILENCE_MS = 30_000
const HANGS = `the disk has not responded for ${SILENCE_MS} ms; the directory stays locked until it does`

/** @param work calls `stepDone` after each of its steps. */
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
