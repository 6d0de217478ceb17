/** The messages of an earlier node are still delivered, and only once. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../support/until.ts'
import { messagesOf, sendFirst } from './messages-workload.ts'
import { reopen } from './reopen.ts'

for (const part of ['snapshot', 'log'] as const) {
  test(`a subscriber gets the messages of the ${part}, and no repetition of one`, async (t) => {
    const db = await reopen(t, 'messages', { 'event-stream': true }, 1000)
    const received: unknown[] = []
    await db.subscribe(`news/${part}`, (message) => void received.push(message), { after: 0 })
    await sendFirst(db, part)
    await db.publish(`news/${part}`, 'new')
    await until('the new message', () => received.includes('new'))
    assert.deepEqual(received, [...messagesOf(part), 'once', 'new'])
  })
}
