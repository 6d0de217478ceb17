/** Describes what a call wants to write, and derives from that the permissions that it needs. */
import type { Access, Write } from '../../../core/api/hook-events.ts'
import { encodeDelete, encodeIncrement, encodePut, encodeTouch } from '../../../core/machine/index.ts'
import { channelOfWrites } from '../../helpers/message-keys.ts'
import type { Encode } from './bare-command.ts'
import type { MapResult } from './revocable-write.ts'

export const NO_ACCESS: readonly Access[] = []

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

/** Describes a call that makes one write, reads nothing, and has the name of that write. */
export function singleWrite<R>(keyWrite: Write): RequestedWrite<R> {
  return { operation: keyWrite.op, writes: [keyWrite], reads: NO_ACCESS, encode: encodeOne }
}

/** Encodes the command of a call that writes one key. */
export const encodeOne: Encode = (writer, header, [only], maxBytes) => {
  if (only === undefined) return
  if (only.op === 'put') encodePut(writer, header, only.key, only.value, only.ttlMs, maxBytes)
  else if (only.op === 'delete') encodeDelete(writer, header, only.key)
  else if (only.op === 'touch') encodeTouch(writer, header, only.key, only.ttlMs)
  else encodeIncrement(writer, header, only.key, only.by, only.ttlMs)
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
