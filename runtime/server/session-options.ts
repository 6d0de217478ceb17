/** What the session of a client gets from its node. */
import type { CallOptions } from '../../core/api/types.ts'
import type { Clock } from '../../engine/ports.ts'
import type { ReadBudget } from '../../engine/node/read-budget.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import type { Tracer } from '../../core/tracing.ts'
import type { NodeCluster, NodeHello, NodeProgress } from '../protocol/messages.ts'
import type { Candidacy, NodeProfile } from '../protocol/standby.ts'
import type { IteratorLimit } from './iterator-limit.ts'
import type { EndpointNode } from './methods.ts'
import type { RequestLimit } from './request-limit.ts'

export interface ClientSessionOptions {
  readonly node: EndpointNode
  readonly clock: Clock
  readonly hello: NodeHello
  /** Completes `hello`. */
  readonly cluster?: (() => NodeCluster) | undefined
  readonly progress: () => NodeProgress
  /** `ready` of the node, for standbys. */
  readonly ready: ((options: CallOptions) => Promise<void>) | undefined
  readonly requestLimit: RequestLimit
  /** For the requests that keep or free something: see `ClientCalls.isUrgent`. */
  readonly urgentLimit: RequestLimit
  readonly iteratorLimit: IteratorLimit
  readonly reads: ReadBudget
  /** The client is the application of a node on a thread, and cannot connect again. */
  readonly isApplication: boolean
  /** From the plugin for tracing, if there is one. */
  readonly tracer?: Tracer | undefined
  readonly answered: TelemetryEvent<TelemetryEvents['request.answered']>
  /** The client came through the node's own socket. */
  readonly isLocal: boolean
  /** Records the candidacy of a standby. Returns what it gets in addition to `hello`, or why it cannot connect now. */
  readonly admitStandby: (candidacy: Candidacy) => NodeProfile | string
  readonly iteratorIdleMs?: number | undefined
  /**
   * From answered requests of all clients, for the next ones: creating a signal costs more than a read. Undefined if a hook
   * may keep a signal, or leave a listener on it.
   */
  readonly spareAborts: AbortController[] | undefined
  /** The failure of the node, if another node follows it. */
  readonly restartCause: () => Error | undefined
  /** Called once, when the session has ended; with a reason if the client has caused it. */
  readonly ended: (reason: string | undefined) => void
}
