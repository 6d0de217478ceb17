/**
 * Ends a node exactly once, whether the application closes it, it fails, or both happen at the same time.
 *
 * `close` first does what needs a working node, and then calls `stop`. A failure goes straight to `stop`, which refuses
 * new calls and runs the steps in stop-sequence.ts.
 *
 * Both abort signals before they return, and a listener of such a signal may call `close`. So both can be entered again
 * while their first call is still on the stack.
 */
import type { Closed } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import type { Failure } from '../../engine/ports.ts'
import type { Sessions } from '../server/sessions.ts'
import type { Endpoint } from '../server/socket-server.ts'
import { Departure } from './managed/departure.ts'
import type { Clients } from './release.ts'
import { type StopParts, StopSequence } from './stop-sequence.ts'

export type ShutdownParts = Omit<StopParts, 'clients' | 'logError'>

type Stage =
  | { readonly name: 'running' }
  /** The first call of `stop` has not returned yet. The listeners that it triggers can still make calls. */
  | { readonly name: 'notifying'; readonly sequence: StopSequence }
  /** New calls are refused. The node stays in this stage after `finished` has resolved. */
  | { readonly name: 'stopping'; readonly sequence: StopSequence; readonly finished: Promise<void> }

export class Shutdown {
  /** Hands the node's vote to another member, if a plugin such as `autopilot` manages the members. */
  readonly departure: Departure
  readonly #parts: StopParts
  readonly #clients: Clients = {}
  readonly #closed = Promise.withResolvers<Closed>()
  #stage: Stage = { name: 'running' }
  /** What the first call of `close` has returned. */
  #closing: Promise<void> | undefined
  /** When `close` or `stop` was first called. */
  #beganAtMs: number | undefined
  #handleMethods: MethodRunner | undefined
  /** Several processes share the node, and `close` has found a standby process that will run it next. */
  #hasSuccessor = false

  constructor(parts: ShutdownParts) {
    const logError = (error: unknown): void => parts.nodeLog.log.error({ err: error }, 'while stopping')
    this.#parts = { ...parts, clients: this.#clients, logError }
    this.departure = new Departure({ ...parts, log: parts.nodeLog.log })
  }

  get closed(): Promise<Closed> {
    return this.#closed.promise
  }

  /** The error for new calls, once the node has begun to stop. */
  get refusal(): Error | undefined {
    if (this.#stage.name !== 'stopping') return undefined
    const { error } = this.#stage.sequence.ending
    if (error !== undefined) return stoppedError(error)
    return new ConcordError('STOPPED', 'this node is closed or closing')
  }

  /** The failure that stopped the node. Undefined while the node runs, and after a normal close. */
  get failure(): Failure | undefined {
    return this.#stage.name === 'running' ? undefined : this.#stage.sequence.failure
  }

  get clients(): Readonly<Clients> {
    return this.#clients
  }

  /** Registers the clients' connections. If the node is already stopping, they are closed once it has stopped. */
  attach(sessions: Sessions): void {
    this.#clients.sessions = sessions
    if (this.#stage.name === 'stopping') void this.#stage.finished.then(() => sessions.close())
  }

  /** Like `attach`, for the socket at which clients connect. */
  attachSocket(endpoint: Endpoint | undefined): void {
    this.#clients.endpoint = endpoint
    if (this.#stage.name === 'stopping') void this.#stage.finished.then(() => endpoint?.close())
  }

  /**
   * Closes the node in an orderly way. A second call returns the same promise.
   *
   * @param handleMethods runs the plugins' methods, such as `db.lock`, for a `db` that outlives restarts of its node.
   *   These are closed together with the node's own methods.
   */
  close(handleMethods?: MethodRunner): Promise<void> {
    this.#handleMethods ??= handleMethods
    if (this.#closing !== undefined) return this.#closing
    this.#beganAtMs ??= this.#parts.clock.monotonicMs()
    const cleanups = [handleMethods?.close(), this.#parts.methods.close()].filter(
      (cleanup) => cleanup !== undefined,
    )
    // Closing the methods has aborted their signals. If a listener has called `close`, `#closing` is set already.
    this.#closing ??= this.#leaveAndStop(cleanups)
    return this.#closing
  }

  /** Awaits a step only if it has work to do. An idle node thus refuses new calls as soon as `close` returns. */
  async #leaveAndStop(cleanups: readonly Promise<void>[]): Promise<void> {
    if (cleanups.length > 0) await Promise.all(cleanups)

    // A node that another process takes over stays in its cluster.
    this.#hasSuccessor = this.#clients.sessions?.hasSuccessor === true
    const voteHandover = this.#hasSuccessor ? undefined : this.departure.beforeClose()
    const keptVote = voteHandover === undefined ? undefined : await voteHandover

    // Tell the standbys that the node closes, and let their writes finish before `stop` refuses new calls. A plugin's
    // operation may consist of several calls, and would otherwise fail halfway.
    const standbyWrites = this.#clients.sessions?.dismissStandbys()
    if (standbyWrites !== undefined) await standbyWrites

    await this.stop(keptVote === undefined ? { reason: 'closed' } : { reason: 'closed', keptVote })
  }

  /** Stops the node. Never rejects. A later call only waits, so a `close` cannot turn a failure into a normal end. */
  stop(ending: Closed): Promise<void> {
    if (this.#stage.name !== 'running') return this.closed.then(() => undefined)
    this.#beganAtMs ??= this.#parts.clock.monotonicMs()
    const sequence = new StopSequence(this.#parts, ending, {
      beganAtMs: this.#beganAtMs,
      budgetMs: this.#timeLeftAfterCleanupsMs(),
      hasSuccessor: () => this.#hasSuccessor,
    })
    this.#stage = { name: 'notifying', sequence }
    const finished = sequence.run().then(this.#closed.resolve)
    this.#stage = { name: 'stopping', sequence, finished }
    return finished
  }

  #timeLeftAfterCleanupsMs(): number {
    const { methods } = this.#parts
    if (this.#handleMethods === undefined) return methods.shutdownLeftMs
    return Math.min(methods.shutdownLeftMs, this.#handleMethods.shutdownLeftMs)
  }
}
