/** The parts of a node that all calls of its stores share. Reads, writes and transactions are functions over them. */
import type { StatusReader } from '../../core/api/operations.ts'
import type { Status } from '../../core/api/status.ts'
import type { Clock } from '../../core/base/time.ts'
import { Writer } from '../../core/codec/bytes.ts'
import type { Budget } from '../../core/machine/index.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import type { AccessMonitor } from './access/access-monitor.ts'
import type { Admission } from './access/admission.ts'
import { PermissionsOrder } from './access/permissions-order.ts'
import { SharedHeaders } from './access/shared-headers.ts'
import type { Call } from './options/call-options.ts'
import type { KeyLocks } from './order/key-locks.ts'
import { PostponedWrites } from './order/postponed-writes.ts'
import { WriteHolds } from './order/write-holds.ts'

export interface Backend {
  readonly log: ReplicatedLog
  readonly clock: Clock
  readonly admission: Admission
  readonly writeState: WriteState
  readonly monitor: AccessMonitor
  /** The memory budget of the iterators of all stores on this node. */
  readonly iterators: Budget
  /** The queues of the transactions of all stores on this node. */
  readonly keyLocks: KeyLocks
  /** Identifies the caller in order/postponed-writes.ts. Undefined for a store that serves many callers. */
  readonly lane?: object | undefined
  /** See `urgentBackend`. */
  readonly isUrgent?: true | undefined
  readonly status: (reader: StatusReader) => Status
  /** See `Cluster.leave`. */
  readonly leave: (call: Call) => Promise<void>
}

/** What the writes of all stores on one node share. */
export class WriteState {
  /** Keeps the order of writes that cannot be proposed at once, for example because they wait for a `write` hook. */
  readonly postponedWrites: PostponedWrites
  /** Keeps later writes from overtaking a write that has to be authorized again because its permissions have changed. */
  readonly permissionsOrder: PermissionsOrder
  readonly holds: WriteHolds
  readonly sharedHeaders = new SharedHeaders()
  /** A buffer that is reused to encode commands. */
  readonly scratch = new Writer()

  /** @param limitBytes bounds the memory of the writes that wait in `postponedWrites`, and separately in `permissionsOrder`. */
  constructor(limitBytes: number, holds: WriteHolds = new WriteHolds()) {
    this.holds = holds
    this.postponedWrites = new PostponedWrites(limitBytes)
    this.permissionsOrder = new PermissionsOrder(limitBytes)
  }
}

/**
 * Returns a backend with a separate queue ("lane") for its postponed writes. A call that reads first gets one, because
 * `CallOrder` holds its keys until it has ended. A message follows every write in its caller's lane, so without this a
 * deletion that waits for a slow hook would hold up the messages of other requests.
 */
export const withOwnLane = (backend: Backend): Backend => ({ ...backend, lane: {} })

/**
 * Returns the backend for one call of an operation with `passes: 'all'`, such as the renewal of a lock. Its writes are
 * "urgent": they overtake all that still wait in this node, and keep their order only among themselves.
 */
export function urgentBackend(backend: Backend): Backend {
  const permissionsOrder = backend.writeState.permissionsOrder.another()
  const writeState = Object.assign({}, backend.writeState, { permissionsOrder })
  return { ...backend, lane: {}, writeState, isUrgent: true }
}
