/**
 * Holds what must outlive a node when the node is replaced: the calls that wait for the next node, and the running
 * methods that plugins add to `db`. A handle (restarting-handle.ts) shares this with the stores that `with` derives from it.
 *
 * | state of the `Restarter` | a new call                | the `STOPPED` of a node that was restarted becomes  |
 * |--------------------------|---------------------------|-----------------------------------------------------|
 * | running                  | goes to the node          | `NOT_READY`                                         |
 * | restarting               | joins `waiting`           | `NOT_READY`                                         |
 * | ended                    | fails at the stopped node | a `STOPPED` that says why no node has followed      |
 *
 * In every state it becomes `CONNECTION_LOST` instead if the call may have taken effect.
 *
 * Invariant: calls wait only during a restart. When it ends, all of them start at once, so no new call overtakes them.
 */
import type { StoreDefaults } from '../../../engine/api/store.ts'
import { ConcordError } from '../../../core/errors.ts'
import { NO_DEFAULTS } from '../../../engine/calls/options/call-options.ts'
import type { Kv } from '../../../engine/calls/store/kv.ts'
import { restartingError, stoppedError } from '../../../engine/node/state-errors.ts'
import { MethodRunner, methodsOfPlugins } from '../../../engine/plugin-host/client-methods.ts'
import { WaitingCalls } from '../../waiting-calls/waiting-calls.ts'
import { buffersOf } from '../memory-limits.ts'
import { runsInProduction } from '../../config/validate/modes.ts'
import type { Restarter } from './restarter.ts'

const MAX_WAITING = 65_536

export class RestartingHandleState {
  readonly restarter: Restarter
  readonly methods: MethodRunner
  readonly waiting: WaitingCalls
  /** The failures of nodes that have led to a restart. A `STOPPED` with any other cause is final. */
  readonly #restartedFailures = new WeakSet<Error>()
  /**
   * The cache of `nodeStoreFor`, which is replaced when the node changes. If each derived store had a field for this
   * instead, a derived store that is no longer called would keep a stopped node in memory.
   */
  #nodeStores = new WeakMap<object, Kv>()

  constructor(restarter: Restarter) {
    const { definitions, shutdownMs, mode } = restarter.config
    const { clock, entropy } = restarter.system
    this.restarter = restarter
    this.methods = new MethodRunner(methodsOfPlugins(Object.values(definitions)), {
      clock,
      entropy,
      shutdownMs,
      isProduction: () => runsInProduction(mode),
      logOf: (plugin) => restarter.log.child({ plugin }),
    })
    this.waiting = new WaitingCalls({
      clock,
      maxCalls: MAX_WAITING,
      maxBytes: buffersOf(restarter.config).queueBytes,
      overloaded: (calls, bytes) => {
        const text = `the node is starting again, and ${calls} calls with ${bytes} bytes wait for it (limits.queueBytes)`
        return new ConcordError('OVERLOADED', text)
      },
      // There is an obstacle throughout a restart, and calls wait only then.
      tooLate: () => restartingError(restarter.obstacle!),
    })
    restarter.onChange(() => this.#followRestarter())
    this.#followRestarter()
  }

  get isRestarting(): boolean {
    return this.restarter.state.name === 'restarting'
  }

  /** The current node's store with the defaults of `derivedStore`. During a restart, it is that of the stopped node. */
  nodeStoreFor(derivedStore: object, defaults: StoreDefaults): Kv {
    const { node } = this.restarter
    if (defaults === NO_DEFAULTS) return node
    const cachedStore = this.#nodeStores.get(derivedStore)
    if (cachedStore !== undefined) return cachedStore
    const store = node.with(defaults)
    this.#nodeStores.set(derivedStore, store)
    return store
  }

  #followRestarter(): void {
    const { state } = this.restarter
    this.#nodeStores = new WeakMap()
    if (state.name === 'restarting') {
      this.#restartedFailures.add(state.obstacle)
      return this.methods.restarting(state.obstacle)
    }
    if (state.name === 'ended') this.methods.abort(state.result.error)
    // The waiting calls now reach the next node, or fail at the stopped one.
    this.waiting.release()
  }

  /**
   * Rethrows the error of a call, but replaces a `STOPPED` that comes from a restart. `STOPPED` tells the caller to give
   * up, which is wrong while another node follows. It is bound, so that `call.catch(rethrow)` needs no closure.
   */
  readonly rethrow = (error: unknown): never => {
    throw isStopped(error) ? this.#replacementFor(error) : error
  }

  #replacementFor(stopped: ConcordError): Error {
    // A plugin's operation wraps the error of its store call in a second `STOPPED`.
    const { cause: failure } = isStopped(stopped.cause) ? stopped.cause : stopped
    if (!ConcordError.is(failure) || !this.#restartedFailures.has(failure)) return stopped
    const { state } = this.restarter
    if (stopped.outcome === 'unknown' || state.name !== 'ended') return restartingError(failure, stopped)
    // No node follows after all: a later node has failed or could not start, or `close` was called.
    if (state.result.error !== undefined) return stoppedError(state.result.error)
    return new ConcordError('STOPPED', 'this node is closed or closing')
  }
}

export const isStopped = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && error.code === 'STOPPED'
