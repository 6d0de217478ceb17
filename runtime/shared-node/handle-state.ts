/**
 * Holds what one handle (handle.ts) shares with the stores that `with` derives from it: the calls and streams in
 * progress. From these it decides the route of each new call, and what `close` has to wait for.
 *
 * A call goes directly to a node in this thread, or through the client. The invariant is that no write overtakes an
 * earlier one. If this process has just taken over, an earlier write may still be on its way through the client. Calls
 * then stay with the client until no write is left there.
 */
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { CallsInProgress } from '../../engine/helpers/calls-in-progress.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { OperationStream } from '../../engine/plugin-host/operations/operation-stream.ts'
import { EndpointClient } from '../client/client.ts'
import { dialerOf } from '../client/dialer.ts'
import type { OpenNode } from '../lifecycle/embedded-node.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { NodeAccess } from './handle.ts'

export class SharedHandleState {
  readonly access: NodeAccess
  /** Runs the methods of plugins: functions, such as a lock with its callback, that run in the caller's process. */
  readonly methods: MethodRunner
  /** The client of `access`, which other handles use too. So `finish` does not close it, but puts a closed one here. */
  client: EndpointClient
  /** Set by `finish`, and never reset. */
  isClosed = false
  /** The number of writes in progress through the client. */
  #clientWrites = 0
  readonly #calls = new CallsInProgress()
  /**
   * The streams that `close` has to end. The references are weak, because a reader may drop a stream without ending it.
   */
  readonly #streams = new Set<WeakRef<OperationStream>>()
  readonly #dropped = new FinalizationRegistry<WeakRef<OperationStream>>((ref) => this.#streams.delete(ref))

  constructor(access: NodeAccess, methods: MethodRunner) {
    this.access = access
    this.methods = methods
    this.client = access.client
  }

  /** The node, if the order of writes allows a direct call. Once the handle is closed, `client` refuses calls. */
  get directNode(): OpenNode | undefined {
    return this.isClosed || this.#clientWrites > 0 ? undefined : this.access.directNode
  }

  /**
   * Makes `finish` wait for a call.
   *
   * @param blocksDirectCalls true for a write through the client, which later calls must not overtake.
   */
  async trackCall<R>(call: Promise<R>, blocksDirectCalls: boolean): Promise<R> {
    this.#calls.begin()
    if (blocksDirectCalls) this.#clientWrites++
    try {
      return await call
    } finally {
      if (blocksDirectCalls) this.#clientWrites--
      this.#calls.end()
    }
  }

  /** Makes `finish` and `abort` end a stream. */
  trackStream(stream: OperationStream): OperationStream {
    const ref = new WeakRef(stream)
    this.#streams.add(ref)
    this.#dropped.register(stream, ref)
    return stream
  }

  /**
   * Ends the methods of plugins and the streams, after the node has failed for good. They would otherwise wait for a
   * next node. Calls are left to the client, which reports their outcomes.
   */
  abort(cause: Error | undefined): void {
    this.methods.abort(cause)
    this.#endStreams(stoppedError(cause))
  }

  #endStreams(error: ConcordError): void {
    for (const ref of this.#streams) ref.deref()?.end(error)
  }

  /**
   * Closes the handle: ends the methods of plugins, refuses new calls, ends the streams, and waits for the calls in
   * progress for as long as `shutdownMs` allows.
   */
  async finish(): Promise<void> {
    const { access, methods } = this
    const cleanup = methods.close()
    if (cleanup !== undefined) await cleanup
    this.isClosed = true
    this.client = new EndpointClient(dialerOf([], 0), systemPorts)
    void this.client.close()
    this.#endStreams(new ConcordError('STOPPED', 'the store has been closed'))
    if (this.#calls.size === 0) return
    await waitAtMost(access.client.clock, methods.shutdownLeftMs, this.#calls.idle())
  }
}
