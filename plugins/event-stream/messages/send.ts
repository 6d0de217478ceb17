/** The operations that write messages: `pubsub.send` for `db.publish`, and `pubsub.publish` for HTTP and the command line. */
import { isSliceActive } from '../../../core/base/private/active-slice.ts'
import {
  MESSAGE_PREFIX,
  type MessageId,
  messageKey,
  parseMessageKey,
} from '../../../core/base/message-keys.ts'
import {
  type Access,
  ConcordError,
  invalidArgument,
  operation,
  type OperationCall,
  type Revision,
} from '../../../core/plugin.ts'
import { type EventStream, watchingOf } from '../service.ts'
import { MAX_BATCH, type SendOutcome, type SentMessage, checkChannel, errorOfMessage } from './protocol.ts'
import { OUT_OF_ORDER, REPEATED, publisherKey } from './slice.ts'
import type { PublishResult } from '../methods.ts'

type Call = OperationCall<EventStream>

/** What every publish touches. It covers all channels, so that the messages of a caller keep their order across them. */
const MESSAGES = [{ space: 'messages', prefix: '' }] as const
const UNNUMBERED: MessageId = { publisher: '0', number: 0, previous: 0 }
/** The revisions that the first search for repeated messages reads. Each further one reads eight times as many. */
const FIRST_SEARCH = 512

const writeAccess = (channel: unknown): Access => ({
  permission: 'write',
  key: checkChannel('publish', 'channel', channel),
})

export const publishOne = operation({
  summary: 'send a message to the subscribers of a channel',
  input: {
    channel: { type: 'string', description: 'the name of the channel' },
    message: { type: 'value', description: 'any value' },
  },
  access: ({ channel }) => [writeAccess(channel)],
  effect: 'write',
  isStoreOnly: true,
  order: 'pipelined',
  touches: () => MESSAGES,
  isFallback: true,
  requestId: true,
  target: ['channel'],
  result: { type: 'object', required: ['revision'], properties: { revision: { type: 'integer' } } },
  verb: { name: 'publish' },
  route: {
    path: '/publish',
    tag: 'Messages',
    examples: [{ summary: 'an order', body: { channel: 'orders', message: { id: 7 } } }],
  },
  run: (call: Call, { channel, message }): Promise<PublishResult> =>
    whenActive(call, async () => {
      try {
        return { revision: await write(call, UNNUMBERED, channel, message) }
      } catch (error) {
        throw ConcordError.is(error) ? errorOfMessage(error, channel) : error
      }
    }),
})

export const send = operation({
  summary: 'commit the next messages of a publisher, each once',
  input: {
    publisher: { type: 'string', description: 'its random id, in digits' },
    previous: {
      type: 'integer',
      minimum: 0,
      description: 'the number of the message that must be applied first, or 0',
    },
    messages: { type: 'value', description: 'a list of [number, channel, message]' },
  },
  access: ({ publisher, messages }) => {
    if (!/^\d{1,20}$/.test(publisher)) throw invalidArgument('publisher', publisher, '1 to 20 digits')
    return [...new Set(checkMessages(messages).map(([, channel]) => channel))].map(writeAccess)
  },
  effect: 'write',
  isStoreOnly: true,
  order: 'pipelined',
  touches: () => MESSAGES,
  isFallback: true,
  verb: false,
  route: false,
  run: (call: Call, { publisher, previous, messages }) =>
    whenActive(call, () => writeAll(call, publisher, previous, messages as readonly SentMessage[])),
})

function checkMessages(found: unknown): readonly SentMessage[] {
  const isMessage = (item: unknown): boolean =>
    Array.isArray(item) && Number.isInteger(item[0]) && item[0] > 0 && item[0] < 1e15
  if (Array.isArray(found) && found.length > 0 && found.length <= MAX_BATCH && found.every(isMessage))
    return found
  throw invalidArgument('messages', found, `1 to ${MAX_BATCH} of [number, channel, message]`)
}

function whenActive<R>(call: Call, work: () => Promise<R>): Promise<R> {
  const { space } = watchingOf(call.service).node
  return isSliceActive(space) ? work() : activate(call).then(work)
}

async function activate(call: Call): Promise<void> {
  try {
    await call.propose(null, { requestId: undefined, freesMemory: true })
  } catch (error) {
    if (!ConcordError.is(error) || error.code !== 'SLICE_MISSING') throw error
    const text = `publish: every member needs a version of Concord with messages, and the plugin "event-stream"; ${error.message}`
    throw new ConcordError(error.code, text, {
      retryable: error.retryable,
      details: error.details,
      cause: error,
    })
  }
}

/** The message is in a list, so that no index of the application finds its fields. */
async function write(call: Call, id: MessageId, channel: string, message: unknown): Promise<Revision> {
  const key = messageKey(id, channel)
  const success = [
    { op: 'put', key, value: [message] },
    { op: 'delete', key },
  ] as const
  const { requestId } = call
  return (await call.store.txn({ success }, requestId === undefined ? undefined : { requestId })).revision
}

async function writeAll(
  call: Call,
  publisher: string,
  first: number,
  messages: readonly SentMessage[],
): Promise<SendOutcome[]> {
  const results = await Promise.allSettled(
    messages.map(([number, channel, message], at) =>
      write(call, { publisher, number, previous: messages[at - 1]?.[0] ?? first }, channel, message),
    ),
  )
  const { space } = watchingOf(call.service).node
  const lastRevision = space.local.revision(publisherKey(publisher))
  const firstRepeated = results.findIndex((result) => refusalOf(result) === REPEATED)
  const revisions =
    firstRepeated < 0
      ? undefined
      : await findRevisions(call, publisher, messages[firstRepeated]![0], lastRevision)
  return results.map((result, at) => {
    if (result.status === 'fulfilled') return result.value
    const [number, channel] = messages[at]!
    if (refusalOf(result) === REPEATED) return revisions!.get(number) ?? lastRevision
    if (refusalOf(result) === OUT_OF_ORDER) return null
    if (!ConcordError.is(result.reason)) throw result.reason
    const { code, message, outcome, retryable, details } = errorOfMessage(result.reason, channel)
    return { code, message, outcome, retryable, details }
  })
}

const refusalOf = (result: PromiseSettledResult<unknown>): unknown =>
  result.status === 'rejected' && ConcordError.is(result.reason) ? result.reason.details?.['why'] : undefined

/** The revisions of a publisher's messages by their numbers, from `lowest` to its last one, as far as the change log has them. */
async function findRevisions(
  { service, signal }: Call,
  publisher: string,
  lowest: number,
  lastRevision: Revision,
): Promise<Map<number, Revision>> {
  const { changes } = watchingOf(service)
  const found = new Map<number, Revision>()
  const prefix = `${MESSAGE_PREFIX}${publisher} `
  let through = lastRevision
  for (let span = FIRST_SEARCH; !found.has(lowest) && through > changes.range.oldest; span *= 8) {
    through = Math.max(changes.range.oldest, lastRevision - span)
    for await (const batch of changes.read({ after: through, prefix, needsPrefix: () => false, signal })) {
      found.set(parseMessageKey(batch.changes[0]!.key)?.number ?? 0, batch.revision)
      if (batch.revision >= lastRevision) break
    }
  }
  return found
}
