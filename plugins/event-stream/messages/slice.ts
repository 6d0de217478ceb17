/**
 * Makes sure that each message of `db.publish` is applied once and in order, however often it is sent. A repetition is
 * refused before it gets into the store, so no subscriber sees it, wherever it starts to read.
 *
 * This is the plugin's "slice": its part of the replicated state machine, which runs on every member as writes are
 * applied. A message is written as a put of a special key. That key holds the id of the "publisher" (the sender in one
 * node or client), the message's number, and the number of the message that must come before it.
 *
 * For each publisher, the slice keeps the number of the last applied message in `space`, the plugin's own keys. Suppose
 * that this number is 7. Message 7 is then refused as a repetition, and message 9 is refused if it names 8 as its
 * predecessor. Message 8 is accepted. send.ts turns the refusals into answers for the publisher. The number expires
 * when the publisher has had no message applied for twice `MAX_RETRY_MS`, the longest time for which it retries.
 *
 * The slice becomes active with the first message of a cluster, once every member has confirmed that it has this code.
 * A member without the code would show messages in its watches, like ordinary writes.
 */
import { MESSAGE_PREFIX, parseMessageKey } from '../../../engine/helpers/message-keys.ts'
import type { Slice } from '../../../engine/plugin.ts'
import { MAX_RETRY_MS } from './protocol.ts'

/** The two reasons for which the slice refuses a message. send.ts recognizes them by their text. */
export const REPEATED = 'the message has been applied already'
export const OUT_OF_ORDER = 'the message before it has not been applied'

/** The key in `space` that holds the number of a publisher's last applied message. */
export const publisherKey = (publisher: string): string => `publishers/${publisher}`

export const slice: Slice<null, undefined> = {
  version: 1,
  applyVersion: 6,
  prefix: MESSAGE_PREFIX,
  storedValues: true,
  // The slice has only one command. It serves to activate the slice, and does nothing else.
  apply: () => undefined,
  change(space, { type, key }) {
    const id = type === 'put' ? parseMessageKey(key) : undefined
    // Only the put of a numbered message is checked. HTTP and the command line publish with the number 0.
    if (id === undefined || id.number === 0) return undefined
    const last = space.get<number>(publisherKey(id.publisher)) ?? 0
    if (id.number <= last) return REPEATED
    if (id.previous > last) return OUT_OF_ORDER
    space.put(publisherKey(id.publisher), id.number, { ttlMs: 2 * MAX_RETRY_MS })
    return undefined
  },
}
