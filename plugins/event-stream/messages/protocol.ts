/**
 * The types, limits and checks that both sides of `db.publish` and `db.subscribe` share.
 *
 * The methods run in the application's process (publisher.ts, subscribe.ts, feed.ts). They call the operations
 * `pubsub.*`, which run on the node (send.ts, receive.ts), possibly in another process.
 *
 * A "publisher" is the object that sends the messages of one node or client. It has a random id and numbers its
 * messages, so that the store can recognize a message that is sent twice. The node writes each message under a special
 * key, and deletes that key in the same transaction. The message's "revision" is the store's counter of writes at that
 * transaction.
 */
import { MAX_CHANNEL_BYTES, MESSAGE_PREFIX } from '../../../engine/helpers/message-keys.ts'
import {
  type CallOptions,
  ConcordError,
  invalidArgument,
  type Revision,
  type Store,
} from '../../../engine/plugin.ts'

/** Most messages in one call of `pubsub.send`. */
export const MAX_BATCH = 256
/**
 * The longest time for which a publisher retries a message. The store remembers the number of a publisher's last
 * message for twice as long, so that it still recognizes a late repetition.
 */
export const MAX_RETRY_MS = 300_000

export type SentMessage = readonly [number: number, channel: string, message: unknown]

/** The fields of a `ConcordError`, as plain data. */
export type SendFailure = Pick<ConcordError, 'code' | 'message' | 'outcome' | 'retryable' | 'details'>

/**
 * The result for one message of `pubsub.send`: its revision, or the error that it got. Null means that the message was
 * refused because the message before it has not been applied, so it has to be sent again.
 */
export type SendOutcome = Revision | SendFailure | null

/** The channels to read: those that are named in `channels`, and all whose names start with one of `prefixes`. */
export interface ChannelSet {
  readonly channels: readonly string[]
  readonly prefixes: readonly string[]
}

/**
 * One item (a "record") of a stream of messages. It may have no messages, and only report how far the stream has got.
 */
export interface MessageBatch {
  /** Position from which to resume with `after`. */
  readonly revision: Revision
  readonly messages: readonly {
    readonly channel: string
    readonly revision: Revision
    readonly message: unknown
  }[]
  /**
   * Messages between the previous record and this one may have been skipped, because they are no longer kept or a
   * plugin has refused to let them be read.
   */
  readonly isMissed?: true
  /** This field and the next three mean the same as in `WatchBatch`, the batch that `db.watch` delivers. */
  readonly mark?: string | undefined
  readonly leaderlessMs?: number | undefined
  readonly behindMs?: number | undefined
  readonly disconnectedMs?: number | undefined
}

interface Operations {
  send(input: {
    publisher: string
    previous: number
    messages: readonly SentMessage[]
  }): Promise<readonly SendOutcome[]>
  position(input: { channel?: string; prefix?: string; after: Revision | undefined }): Promise<Revision>
  receive(
    input: ChannelSet & CallOptions & { after?: Revision; afterMark?: string | undefined; marks?: boolean },
  ): AsyncIterableIterator<MessageBatch, undefined>
}

/**
 * Returns the operations of a store. This needs a cast, because the public types leave them out: applications call
 * `db.publish` and `db.subscribe` instead.
 */
export const pubsubOf = (store: Store): Operations => (store as unknown as { pubsub: Operations }).pubsub

/**
 * Returns `input` if it is a valid channel name or prefix. Only a prefix may be empty.
 *
 * @throws `INVALID_ARGUMENT`
 */
export function checkChannel(call: string, field: 'channel' | 'prefix', input: unknown): string {
  const least = field === 'channel' ? 1 : 0
  const isText = typeof input === 'string' && input.isWellFormed()
  if (isText && input.length >= least && Buffer.byteLength(input) <= MAX_CHANNEL_BYTES) return input
  throw invalidArgument(field, input, `a string of ${least} to ${MAX_CHANNEL_BYTES} bytes`, { prefix: call })
}

/** Matches a message's key as the text of an error quotes it. */
const QUOTED_KEY = /(?:the )?(?:key )?"\\u0000message (?:[^"\\]|\\.)*"/g
/**
 * Matches the path by which an error points to a message: in the input of `pubsub.send`, or in the value of its key.
 */
const PATH = /^value(?:\.messages\[0\]\[2\]|\[0\])/

/**
 * Rewords the error of a write for the caller of `db.publish`, who knows nothing of the key behind a message. The new
 * error names the channel instead of the key, and a path such as `value[0].id` becomes `message.id`.
 */
export function errorOfMessage(error: ConcordError, channel: string): ConcordError {
  const text = error.message
    .replace(PATH, 'message')
    .replace(QUOTED_KEY, () => `the channel ${JSON.stringify(channel)}`)
  if (text === error.message) return error
  const { code, outcome, retryable } = error
  const { key, path, index: _, ...others } = error.details ?? {}
  const isOwnKey = typeof key !== 'string' || key.startsWith(MESSAGE_PREFIX)
  const details = {
    ...others,
    channel,
    ...(!isOwnKey && { key }),
    ...(typeof path === 'string' && { path: path.replace(PATH, 'message') }),
  }
  return new ConcordError(code, text, { outcome, retryable, details })
}
