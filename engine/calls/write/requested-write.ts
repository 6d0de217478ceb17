/** Describes what a call wants to write, and derives from that the permissions it needs and the keys it touches. */
import type { Access, Write } from '../../../core/api/hook-events.ts'
import { channelOfWrites } from '../../helpers/message-keys.ts'
import type { Call } from '../call-options.ts'
import { touchesOfCall, touchesOfCommand } from '../order/touches.ts'
import type { Encode } from './bare-command.ts'
import type { PendingWrite } from './lane.ts'
import type { MapResult } from './revocable-write.ts'

export const NO_ACCESS: readonly Access[] = []

/**
 * For the order of postponed writes, every message of `db.publish` counts as writing this one range. So a message waits
 * for the earlier messages of its caller, however long a hook function takes.
 */
const MESSAGES = [{ space: 'messages', prefix: '' }] as const

/** The writes of one call, and how to turn them into a command. */
export interface RequestedWrite<R> {
  readonly operation: string
  readonly writes: readonly Write[]
  /** The permissions to read the keys that the call compares or returns. */
  readonly reads: readonly Access[]
  readonly encode: Encode
  /** Converts the state machine's result into the result for the caller. */
  readonly map?: MapResult<R> | undefined
  /**
   * Throws or rejects if the call exceeds a limit. The caller leaves this check to `write` for the sake of retries: if
   * the first attempt with a request id was applied, a retry must get that result, even if the limit has been lowered.
   */
  readonly checkLimits?: (() => Promise<never> | undefined) | undefined
}

export const writeAccess = ({ op, key }: Write): Access => ({
  permission: op === 'delete' ? 'delete' : 'write',
  key,
})

/** Returns the permissions that a call needs for its writes and reads. */
export function accessOf(writes: readonly Write[], reads: readonly Access[]): readonly Access[] {
  const firstWrite = writes[0]
  if (firstWrite !== undefined && writes.length === 1 && reads.length === 0) return [writeAccess(firstWrite)]
  const channel = channelOfWrites(writes)
  if (channel === undefined) return [...writes.map(writeAccess), ...reads]
  // A message is written as a put and a delete of an internal key. The caller needs the permission for the name of the
  // message's channel, not for that key.
  return [{ permission: 'write', key: channel }, ...reads]
}

/** Describes a write for `PostponedWrites`, which decides from that which earlier writes it must follow. */
export function pendingOf<R>(
  call: Call,
  { writes, reads }: RequestedWrite<R>,
  awaitsHooks?: () => boolean,
): PendingWrite {
  const isMessage = reads.length === 0 && channelOfWrites(writes) !== undefined
  return {
    call,
    isMessage,
    awaitsHooks,
    touches: () => touchesOfCall(isMessage ? MESSAGES : touchesOfCommand(writes, reads), call),
  }
}
