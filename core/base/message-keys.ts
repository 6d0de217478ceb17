/**
 * In the log, a message of `db.publish` is a put and a delete of one key in one transaction, so it reaches the change log and is
 * never stored. The key names the message. This format is permanent:
 *
 *   NUL `message` SP publisher SP number SP previous SP channel
 */

/** A message's place among those of its publisher. All three are 0 for a message that is never repeated. */
export interface MessageId {
  /** Random digits. */
  readonly publisher: string
  /** Rises with each message of the publisher. */
  readonly number: number
  /** The number of the message that has to be applied before this one; 0 if there is none. */
  readonly previous: number
}

export const MESSAGE_PREFIX = '\0message '
/** Leaves room for the rest of the key. */
export const MAX_CHANNEL_BYTES = 900

const ID = new RegExp(`${MESSAGE_PREFIX}\\d{1,20} \\d{1,15} \\d{1,15} `, 'y')
const SPACE = 32
const ZERO = 48

export const messageKey = ({ publisher, number, previous }: MessageId, channel: string): string =>
  `${MESSAGE_PREFIX}${publisher} ${number} ${previous} ${channel}`

/** Undefined for any other key. */
export function parseMessageKey(key: string): (MessageId & { readonly channel: string }) | undefined {
  const channel = channelOfKey(key)
  if (channel === undefined) return undefined
  const numberAt = key.indexOf(' ', MESSAGE_PREFIX.length) + 1
  const previousAt = key.indexOf(' ', numberAt) + 1
  return {
    publisher: key.slice(MESSAGE_PREFIX.length, numberAt - 1),
    number: numberIn(key, numberAt),
    previous: numberIn(key, previousAt),
    channel,
  }
}

/** Undefined for a key that names no message. */
export function channelOfKey(key: string): string | undefined {
  ID.lastIndex = 0
  return key.charCodeAt(0) === 0 && ID.test(key) ? key.slice(ID.lastIndex) : undefined
}

/** The digits up to the next space. */
function numberIn(key: string, from: number): number {
  let number = 0
  for (let at = from; key.charCodeAt(at) !== SPACE; at++) number = number * 10 + (key.charCodeAt(at) - ZERO)
  return number
}

/** The channel, if these writes are one message. */
export function channelOfWrites(
  writes: readonly { readonly op: string; readonly key: string }[],
): string | undefined {
  const [put, removal] = writes
  const isPair =
    writes.length === 2 && put!.op === 'put' && removal!.op === 'delete' && put!.key === removal!.key
  return isPair ? channelOfKey(put!.key) : undefined
}
