/**
 * Tracks the calls and streams in progress of one handle (handle.ts), and of the stores that `with` derives from it.
 * `close` has to wait for the calls and end the streams, and a new call must not overtake an earlier write.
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

export interface HandleParts {
  readonly access: NodeAccess
  /** Runs the methods of plugins: functions, such as a lock with its callback, that run in the caller's process. */
  readonly methods: MethodRunner
  /** Called once, when `close` begins. The handle no longer needs `access` when `finished` has resolved. */
  readonly release: (finished: Promise<void>) => Promise<void>
}

export class SharedHandleState {
  readonly parts: HandleParts
  /** A client that refuses all calls. It replaces the real client once the handle is closed. */
  #closedClient: EndpointClient | undefined
  /** The number of writes in progress through the client. */
  #clientWrites = 0
  readonly #calls = new CallsInProgress()
  /**
   * The streams that `close` has to end. The references are weak, because a reader may drop a stream without ending it.
   */
  readonly #streams = new Set<WeakRef<OperationStream>>()
  readonly #dropped = new FinalizationRegistry<WeakRef<OperationStream>>((ref) => this.#streams.delete(ref))

  constructor(parts: HandleParts) {
    this.parts = parts
  }

  get client(): EndpointClient {
    return this.#closedClient ?? this.parts.access.client
  }

  get isClosed(): boolean {
    return this.#closedClient !== undefined
  }

  /**
   * The node, if calls may go to it directly now. Suppose that a put is still on its way through the client when this
   * process takes over. A second put must not overtake it, so calls stay with the client until no write is left there.
   */
  get directNode(): OpenNode | undefined {
    return this.isClosed || this.#clientWrites > 0 ? undefined : this.parts.access.node
  }

  /** Makes `finish` wait for a call. */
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
    this.parts.methods.abort(cause)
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
    const { access, methods } = this.parts
    const cleanup = methods.close()
    if (cleanup !== undefined) await cleanup
    this.#closedClient = new EndpointClient(dialerOf([], 0), systemPorts)
    void this.#closedClient.close()
    this.#endStreams(new ConcordError('STOPPED', 'the store has been closed'))
    if (this.#calls.size === 0) return
    await waitAtMost(access.client.clock, methods.shutdownLeftMs, this.#calls.idle())
  }
}
