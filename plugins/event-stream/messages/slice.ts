/**
 * Applies the messages of each publisher once and in order, however often they are sent: the slice keeps the number of the last
 * one, and refuses every message but the next. So no subscriber sees a repetition, wherever it starts.
 *
 * The slice becomes active with the first message of a cluster, when every member has confirmed that it has the code. Members
 * without it would show messages in their watches.
 */
import { MESSAGE_PREFIX, parseMessageKey } from '../../../core/base/message-keys.ts'
import type { Slice } from '../../../core/plugin.ts'
import { MAX_RETRY_MS } from './protocol.ts'

/** The reasons for a refusal. */
export const REPEATED = 'the message has been applied already'
export const OUT_OF_ORDER = 'the message before it has not been applied'

export const publisherKey = (publisher: string): string => `publishers/${publisher}`

export const slice: Slice<null, undefined> = {
  version: 1,
  applyVersion: 6,
  prefix: MESSAGE_PREFIX,
  storedValues: true,
  // The only command is that which activates the slice.
  apply: () => undefined,
  change(space, { type, key }) {
    const id = type === 'put' ? parseMessageKey(key) : undefined
    if (id === undefined || id.number === 0) return undefined
    const last = space.get<number>(publisherKey(id.publisher)) ?? 0
    if (id.number <= last) return REPEATED
    if (id.previous > last) return OUT_OF_ORDER
    space.put(publisherKey(id.publisher), id.number, { ttlMs: 2 * MAX_RETRY_MS })
    return undefined
  },
}
