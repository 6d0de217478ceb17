/**
 * Connects a `RequestedWrite` to the queue of postponed writes (postponed-writes.ts), which knows of a write only who
 * makes it and which keys it touches.
 */
import { channelOfWrites } from '../../helpers/message-keys.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { touchesOfCall, touchesOfCommand } from '../order/touches.ts'
import type { BareCommand, PendingCommand } from './bare-command.ts'
import type { PendingWrite } from './lane.ts'
import { asPromise } from './maybe-promise.ts'
import { HELD_CALL_BYTES } from './postponed-writes.ts'
import type { RequestedWrite } from './requested-write.ts'

/**
 * For the order of postponed writes, every message of `db.publish` counts as writing this one range. So a message waits
 * for the earlier messages of its caller, however long a hook function takes.
 */
const MESSAGES = [{ space: 'messages', prefix: '' }] as const

/** Describes a write for `PostponedWrites`, which decides from that which earlier writes it must follow. */
export function pendingOf<R>(call: Call, { writes, reads }: RequestedWrite<R>): PendingWrite {
  const isMessage = reads.length === 0 && channelOfWrites(writes) !== undefined
  const touches = () => touchesOfCall(isMessage ? MESSAGES : touchesOfCommand(writes, reads), call)
  return { call, isMessage, touches }
}

/** Whether the write must follow a postponed write of its caller. */
export function mustWait<R>(backend: Backend, call: Call, requested: RequestedWrite<R>): boolean {
  const { postponedWrites } = backend.writeState
  return !postponedWrites.isIdle && !postponedWrites.isTurnOf(backend, pendingOf(call, requested))
}

/** Postpones a write until its command is ready. Later writes of its caller that touch its keys wait for it. */
export function postponeUntilEncoded<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  { bytes, ready }: PendingCommand,
  propose: (bare: BareCommand) => Promise<R>,
): Promise<R> {
  const pending = pendingOf(call, requested)
  return asPromise(() =>
    backend.writeState.postponedWrites.inOrder(
      backend,
      pending,
      HELD_CALL_BYTES + bytes,
      () => ready,
      propose,
    ),
  )
}
