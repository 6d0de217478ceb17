/** The verbs of the plugin `cache`. */
import assert from 'node:assert/strict'
import { family } from '../check.ts'
import { COUNT, LAST_KEY, USERS, inBatches } from '../data.ts'
import type { Project } from '../project.ts'

const { checks, withNode } = family({ cache: true }, (db) =>
  inBatches(USERS, (batch) =>
    Promise.all(
      batch.map(({ key, value }) => db.cache('users').set(key, value, { tags: [`team/${value.team}`] })),
    ),
  ),
)
export { checks }

/** Adds a check after which the cache must have `left` items. */
function withItems(
  verb: string,
  effect: string,
  left: number,
  body: (project: Project) => Promise<void>,
): void {
  withNode(verb, effect, async (project) => {
    await body(project)
    assert.equal((await (await project.node()).cache('users').keys()).length, left)
  })
}

withItems('cache get', 'prints an item', COUNT, async (project) => {
  assert.deepEqual((await project.json('users', LAST_KEY)).value, USERS.at(-1)!.value)
})

withItems('cache keys', 'prints the last page', COUNT, async (project) => {
  const keys = USERS.slice(-100).map(({ key }) => key)
  assert.deepEqual(await project.json('users', '--after', USERS.at(-101)!.key), { keys, next: null })
})

withItems('cache list', 'counts the items', COUNT, async (project) => {
  assert.partialDeepStrictEqual(await project.json(), { caches: [{ name: 'users', items: COUNT }] })
})

withItems('cache delete', 'deletes one item', COUNT - 1, async (project) => {
  await project.run('users', LAST_KEY, '--yes')
  assert.equal(await (await project.node()).cache('users').get(LAST_KEY), undefined)
})

withItems('cache invalidate', 'deletes the items of two tags', COUNT / 2, async (project) => {
  await project.run('users', 'team/0', 'team/1', '--yes')
})

withItems('cache clear', 'deletes all items', 0, async (project) => {
  await project.run('users', '--yes')
})
