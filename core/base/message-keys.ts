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

const ID = /^(\d{1,20}) (\d{1,15}) (\d{1,15}) $/

export const messageKey = ({ publisher, number, previous }: MessageId, channel: string): string =>
  `${MESSAGE_PREFIX}${publisher} ${number} ${previous} ${channel}`

/** Undefined for any other key. */
export function parseMessageKey(key: string): (MessageId & { readonly channel: string }) | undefined {
  if (key.charCodeAt(0) !== 0 || !key.startsWith(MESSAGE_PREFIX)) return undefined
  let channelAt = MESSAGE_PREFIX.length
  for (let field = 0; field < 3 && channelAt > 0; field++) channelAt = key.indexOf(' ', channelAt) + 1
  const id = ID.exec(key.slice(MESSAGE_PREFIX.length, channelAt))
  if (id === null) return undefined
  return { publisher: id[1]!, number: Number(id[2]), previous: Number(id[3]), channel: key.slice(channelAt) }
}

/** The channel, if these writes are one message. */
export function channelOfWrites(
  writes: readonly { readonly op: string; readonly key: string }[],
): string | undefined {
  const [put, removal] = writes
  const isPair =
    writes.length === 2 && put!.op === 'put' && removal!.op === 'delete' && put!.key === removal!.key
  return isPair ? parseMessageKey(put!.key)?.channel : undefined
}
