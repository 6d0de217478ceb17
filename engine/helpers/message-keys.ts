/**
 * Builds and parses the keys that carry the messages of `db.publish`.
 *
 * A message must reach its subscribers, but must not remain among the store's keys. So it is written as one transaction
 * that puts a key and deletes the same key again. Both writes appear in the change log (the history of changes, from
 * which subscribers read), and no key is left behind.
 *
 * The key holds the message's channel and its `MessageId`. With that id, the plugin `event-stream` refuses a message
 * that is sent twice or arrives out of order. Core and other plugins use this file to tell messages from ordinary
 * writes.
 *
 * Keys are stored in the log, so their format must never change. NUL is the character 0, and SP is a space:
 *
 *   NUL `message` SP publisher SP number SP previous SP channel
 *
 * For example, `\0message 4711 8 7 news` is message 8 of publisher 4711, follows message 7, and goes to the channel
 * "news".
 */

/**
 * Says who published a message, and where it stands in that publisher's sequence. All three fields are 0 for a message
 * that belongs to no sequence, such as one that is published over HTTP.
 */
export interface MessageId {
  /** Random digits that identify the publisher. */
  readonly publisher: string
  /** Rises with each message of the publisher. */
  readonly number: number
  /** The number of the message that has to be applied before this one; 0 if there is none. */
  readonly previous: number
}

export const MESSAGE_PREFIX = '\0message '
/** The longest name of a channel. A key may have 1024 bytes, and the prefix and the id need some of them. */
export const MAX_CHANNEL_BYTES = 900

const ID = new RegExp(`${MESSAGE_PREFIX}\\d{1,20} \\d{1,15} \\d{1,15} `, 'y')
const SPACE = 32
const ZERO = 48

export const messageKey = ({ publisher, number, previous }: MessageId, channel: string): string =>
  `${MESSAGE_PREFIX}${publisher} ${number} ${previous} ${channel}`

/** Returns the id and the channel in a message's key, or undefined for any other key. */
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

/** Returns the channel in a message's key, or undefined for any other key. */
export function channelOfKey(key: string): string | undefined {
  ID.lastIndex = 0
  return key.charCodeAt(0) === 0 && ID.test(key) ? key.slice(ID.lastIndex) : undefined
}

/** Parses the digits from the position `from` up to the next space. */
function numberIn(key: string, from: number): number {
  let number = 0
  for (let at = from; key.charCodeAt(at) !== SPACE; at++) number = number * 10 + (key.charCodeAt(at) - ZERO)
  return number
}

/** Returns the channel if the writes are exactly the put and the delete of one message. Otherwise returns undefined. */
export function channelOfWrites(
  writes: readonly { readonly op: string; readonly key: string }[],
): string | undefined {
  const [put, removal] = writes
  const isPair =
    writes.length === 2 && put!.op === 'put' && removal!.op === 'delete' && put!.key === removal!.key
  return isPair ? channelOfKey(put!.key) : undefined
}
