/** What the methods in the caller's process and the operations on the node tell each other. */
import { MAX_CHANNEL_BYTES, MESSAGE_PREFIX } from '../../../core/base/message-keys.ts'
import {
  type CallOptions,
  ConcordError,
  type ErrorCode,
  invalidArgument,
  type Outcome,
  type Revision,
  type Store,
} from '../../../core/plugin.ts'

/** Most messages in one call of `pubsub.send`. */
export const MAX_BATCH = 256
/** The store remembers a publisher's last message for twice as long. */
export const MAX_RETRY_MS = 300_000

export type SentMessage = readonly [number: number, channel: string, message: unknown]

export interface SendFailure {
  readonly code: ErrorCode
  readonly message: string
  readonly outcome: Outcome
  readonly retryable: boolean
  readonly details: Readonly<Record<string, unknown>> | undefined
}

/** The revision of a message, or why it has none. Null: it was not applied, because the message before it was not. */
export type SendOutcome = Revision | SendFailure | null

/** Channels by their names, and by the beginnings of their names. */
export interface ChannelSet {
  readonly channels: readonly string[]
  readonly prefixes: readonly string[]
}

/** One record of a stream of messages. */
export interface MessageBatch {
  /** Position from which to resume with `after`. */
  readonly revision: Revision
  readonly messages: readonly {
    readonly channel: string
    readonly revision: Revision
    readonly message: unknown
  }[]
  /** The messages between the previous record and this one are no longer kept. */
  readonly isMissed?: true
  /** As in the batches of a watch. */
  readonly mark?: string | undefined
  readonly leaderlessMs?: number | undefined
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

/** These operations are not in the types of the store: applications call the methods. */
export const pubsubOf = (store: Store): Operations => (store as unknown as { pubsub: Operations }).pubsub

/** @throws `INVALID_ARGUMENT` */
export function checkChannel(call: string, field: 'channel' | 'prefix', found: unknown): string {
  const least = field === 'channel' ? 1 : 0
  const isText = typeof found === 'string' && found.isWellFormed()
  if (isText && found.length >= least && Buffer.byteLength(found) <= MAX_CHANNEL_BYTES) return found
  throw invalidArgument(field, found, `a string of ${least} to ${MAX_CHANNEL_BYTES} bytes`, { prefix: call })
}

const QUOTED_KEY = /(?:the )?(?:key )?"\\u0000message (?:[^"\\]|\\.)*"/g
/** Where a message is in the input of `pubsub.send`, or in the value of its key. */
const PATH = /^value(?:\.messages\[0\]\[2\]|\[0\])/

/** The error of a write, in the words of `publish`: with the channel instead of the key, and paths from the message on. */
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
