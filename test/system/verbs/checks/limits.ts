/** The verbs for rate limits. Each check begins with one counted call for each user. */
import assert from 'node:assert/strict'
import { family } from '../check.ts'
import { COUNT, LAST_KEY, USERS, inBatches } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const { checks, withNode } = family({ coordination: true }, (db) =>
  inBatches(USERS, (batch) =>
    Promise.all(batch.map(({ key }) => db.limit(key, { limit: 10, window: 3600 }))),
  ),
)
export { checks }

/** The sum of all counters. */
async function counted(project: Project): Promise<number> {
  const db = await project.node()
  let sum = 0
  let after: string | undefined
  do {
    const { counters, next } = await db.limits.list({ after, limit: 1000 })
    for (const { used } of counters) sum += used
    after = next ?? undefined
  } while (after !== undefined)
  return sum
}

withNode('limit take', 'counts a call', async (project) => {
  assert.equal((await project.json(LAST_KEY, '10', '1h', '--cost', '3')).remaining, 6)
  assert.equal(await counted(project), COUNT + 3)
})

withNode('limit count', 'raises a counter', async (project) => {
  await project.run('visits', '--by', '7', '--ttl', '1h')
  assert.equal(await counted(project), COUNT + 7)
})

withNode('limit list', 'prints the last page', async (project) => {
  const prefix = LAST_KEY.slice(0, -2)
  const counters: Printed[] = (await project.json('--prefix', prefix, '--limit', '1000')).counters
  assert.deepEqual(
    counters.map(({ key, used }) => [key, used]),
    USERS.slice(-100).map(({ key }) => [key, 1]),
  )
})

withNode('limit reset', 'forgets one counter', async (project) => {
  await project.run(LAST_KEY, '--yes')
  assert.equal(await counted(project), COUNT - 1)
})

withNode('limit reset-prefix', 'forgets all counters of a prefix', async (project) => {
  await project.run('user/1', '--yes')
  assert.equal(await counted(project), COUNT / 2)
})
