/**
 * Says what each kind of call requires of its route to a shared node. A call can go directly to a node in this thread, or
 * through the client, and writes must keep their order across both routes.
 */
import type { StoreOperation } from '../../engine/calls/operation.ts'
import { isOrdered } from '../client/plugin-calls.ts'
import type { OfferedOperation } from '../protocol/messages.ts'

export interface CallKind {
  /** It must not overtake an earlier call of a plugin's method whose code is still loading. */
  readonly followsMethods: boolean
  /** It uses the client even if the node runs in this thread. */
  readonly needsClient: boolean
  /** While it is in progress through the client, later calls use the client too, so that they cannot overtake it. */
  readonly blocksDirectCalls: boolean
}

export const READ: CallKind = { followsMethods: false, needsClient: false, blocksDirectCalls: false }
export const WRITE: CallKind = { followsMethods: true, needsClient: false, blocksDirectCalls: true }
/** A transaction with a function. The function may run for long, and has no place in the order of writes. */
const TRANSACTION: CallKind = { followsMethods: true, needsClient: false, blocksDirectCalls: false }
/** A write that is declared to overtake all waiting calls. */
const PASSING_WRITE: CallKind = { followsMethods: false, needsClient: false, blocksDirectCalls: true }
/** A stream or a long read, which the client continues at the next node. Also an operation that the node lacks. */
const CLIENT_ONLY: CallKind = { followsMethods: false, needsClient: true, blocksDirectCalls: false }

export function kindOfBuiltinCall(operation: StoreOperation, firstArgument: unknown): CallKind {
  if (operation.effect === 'read') return READ
  return typeof firstArgument === 'function' ? TRANSACTION : WRITE
}

export function kindOfPluginCall(offered: OfferedOperation | undefined): CallKind {
  if (offered === undefined || offered.isStream || isLongRead(offered)) return CLIENT_ONLY
  if (offered.effect !== 'write') return READ
  return isOrdered(offered) ? WRITE : PASSING_WRITE
}

/** A read operation with its own `timeoutMs` may wait for long. */
export const isLongRead = (offered: OfferedOperation | undefined): boolean =>
  offered?.effect === 'read' && offered.timeoutMs !== undefined
