/** The verbs of the plugin `event-stream`: watches, history and messages. */
import assert from 'node:assert/strict'
import { until } from '../../../support/until.ts'
import { family } from '../check.ts'
import { LAST_KEY, USERS, assertPairs, fill, inBatches } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const { checks, withNode } = family({ 'event-stream': true })
export { checks }

const FIRST = USERS[0]!

withNode('watch', 'prints all keys, and then all changes', async (project) => {
  const db = await project.node()
  const watch = await project.follow('--snapshot')
  await watch.recordsUntil('"snapshot":"end"')
  await fill(db)
  const last = { key: 'watched', value: true }
  await db.put(last.key, last.value)
  const batches = await watch.recordsUntil(last.key)
  assertPairs(
    batches.flatMap(({ changes }) => changes ?? []),
    [...USERS, ...USERS, last],
  )
  project.expected = [...USERS, last]
})

/** Writes a value to the first key, and then overwrites all keys. Returns the revision of that value. */
async function writeHistory(project: Project): Promise<number> {
  const db = await project.node()
  const { revision } = await db.put(FIRST.key, 'earlier')
  await fill(db)
  return revision
}

withNode('history', 'prints the values of a key', async (project) => {
  await writeHistory(project)
  const changes: Printed[] = (await project.json(FIRST.key, '--limit', '2')).changes
  assert.deepEqual(
    changes.map(({ value }) => value),
    [FIRST.value, 'earlier'],
  )
})

withNode('revert', 'writes an earlier value', async (project) => {
  await project.run(FIRST.key, String(await writeHistory(project)), '--yes')
  project.expected = [{ key: FIRST.key, value: 'earlier' }, ...USERS.slice(1)]
})

withNode('compact-history', 'deletes the earlier values', async (project) => {
  await writeHistory(project)
  await project.run('--yes')
  assert.deepEqual((await (await project.node()).history({ key: FIRST.key })).changes, [])
})

withNode('publish', 'reaches a subscriber', async (project) => {
  const received: unknown[] = []
  const subscription = await (await project.node()).subscribe('news', (message) => received.push(message))
  await project.run('news', JSON.stringify(FIRST))
  await until('the message arrives', () => received.length > 0)
  await subscription.close()
  assert.deepEqual(received, [FIRST])
})

withNode('subscribe', 'prints all messages', async (project) => {
  const db = await project.node()
  const subscriber = await project.follow('news', '--after', String((await db.status()).revision))
  await inBatches(USERS, (batch) => Promise.all(batch.map((user) => db.publish('news', user))))
  const batches = await subscriber.recordsUntil(LAST_KEY)
  assertPairs(
    batches.flatMap(({ messages }) => messages ?? []).map(({ message }) => message),
    USERS,
  )
})
