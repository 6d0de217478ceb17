/** The calls with which `messages/` was written. README.md describes how. */
import { pubsubOf } from '../../plugins/event-stream/messages/protocol.ts'
import type { Concord, Value } from '../../runtime/index.ts'

/** The ids of two publishers, by the part that has their message. */
export const PUBLISHERS = { snapshot: '1', log: '2' }
export type Part = keyof typeof PUBLISHERS

export const messagesOf = (part: Part): Value[] => [part, { at: new Date(0), bytes: Buffer.from(part) }]

/** Sends a publisher's first message, as `publish` does at each attempt. */
export const sendFirst = (db: Concord, part: Part): Promise<unknown> =>
  pubsubOf(db).send({ publisher: PUBLISHERS[part], previous: 0, messages: [[1, `news/${part}`, 'once']] })

export async function writePart(db: Concord, part: Part): Promise<void> {
  for (const message of messagesOf(part)) await db.publish(`news/${part}`, message)
  await sendFirst(db, part)
}
