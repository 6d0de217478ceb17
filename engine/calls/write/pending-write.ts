/**
 * Connects a `RequestedWrite` to the postponed writes (order/postponed-writes.ts), which know of a write only who makes
 * it and which keys it touches.
 */
import { channelOfWrites } from '../../helpers/message-keys.ts'
import type { Call } from '../options/call-options.ts'
import type { Backend } from '../backend.ts'
import type { Touches } from '../order/overlaps.ts'
import { releasesRecord, touchesOfCall, withUniqueValues } from '../order/touches.ts'
import type { BareCommand, PendingCommand } from './bare-command.ts'
import { asPromise } from '../../helpers/maybe-promise.ts'
import { HELD_CALL_BYTES, type PendingWrite } from '../order/postponed-writes.ts'
import type { RequestedWrite } from './requested-write.ts'

/** Every message of `db.publish` counts as writing this one range, so that messages keep their order. */
const MESSAGES = [{ space: 'messages', prefix: '' }] as const

/** Describes a write for `PostponedWrites`. */
export function pendingOf<R>(
  backend: Backend,
  call: Call,
  { writes, reads }: RequestedWrite<R>,
): PendingWrite {
  const isMessage = reads.length === 0 && channelOfWrites(writes) !== undefined
  // Hook functions write through a plugin's store. Such a write must not wait for the write that waits for the hook.
  const mayComeFromHook = backend.lane === undefined && backend.admission.values.hasWriteHooks
  const holds = (): Touches => {
    if (isMessage) return touchesOfCall(MESSAGES, call)
    const readKeys = reads.map(({ key }) => ({ key: key!, isRead: true }))
    const touches = touchesOfCall([...writes.map(({ key }) => key), ...readKeys], call)
    if (mayComeFromHook) return touches
    return withUniqueValues(touches, backend.log.machine, writes)
  }
  const follows = (): Touches => {
    const isHandOver = isMessage || releasesRecord(backend.admission, writes)
    // A hand-over (order/call-order.ts) follows the postponed writes to all keys.
    return isHandOver && !mayComeFromHook ? undefined : holds()
  }
  return { call, holds, follows }
}

/** Whether the write must follow a postponed write of its caller. */
export function mustWait<R>(backend: Backend, call: Call, requested: RequestedWrite<R>): boolean {
  const { postponedWrites } = backend.writeState
  return !postponedWrites.isIdle && postponedWrites.mustWait(backend, pendingOf(backend, call, requested))
}

/** Postpones a write until its command is ready. Later writes of its caller that touch its keys wait for it. */
export function postponeUntilEncoded<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  { bytes, ready }: PendingCommand,
  propose: (bare: BareCommand) => Promise<R>,
): Promise<R> {
  const { postponedWrites } = backend.writeState
  const pending = pendingOf(backend, call, requested)
  return asPromise(() =>
    postponedWrites.inOrder(backend, pending, HELD_CALL_BYTES + bytes, () => ready, propose),
  )
}
