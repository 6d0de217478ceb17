/** The verbs of the plugin `query`. */
import assert from 'node:assert/strict'
import { family } from '../check.ts'
import { COUNT, USERS, assertPairs } from '../data.ts'
import type { Project } from '../project.ts'

const { checks, withNode } = family({ query: true })
export { checks }

const where = { path: 'team', eq: 3 }
const WHERE = ['--where', JSON.stringify(where)]
const MATCHES = USERS.filter(({ value }) => value.team === 3)
const BY_SCAN = { index: null, keys: COUNT, matches: MATCHES.length }
const BY_INDEX = { index: 'team', keys: MATCHES.length, matches: MATCHES.length }

const createIndex = async (project: Project): Promise<unknown> =>
  (await project.node()).indexes.create({ name: 'team', path: 'team' })

const assertPlan = async (project: Project, plan: object): Promise<void> =>
  assert.partialDeepStrictEqual(await (await project.node()).explain({ where }), plan)

withNode('query', 'prints all matches', async (project) => {
  assertPairs(await project.records(...WHERE), MATCHES)
})

withNode('query-page', 'prints the last page', async (project) => {
  const offset = MATCHES.length - 500
  const { entries, more } = await project.json(...WHERE, '--offset', String(offset), '--limit', '500')
  assertPairs(entries, MATCHES.slice(offset))
  assert.equal(more, false)
})

withNode('count', 'counts all matches', async (project) => {
  assert.equal(await project.json(...WHERE), MATCHES.length)
})

withNode('explain', 'counts the keys that were read', async (project) => {
  assert.partialDeepStrictEqual(await project.json(...WHERE), BY_SCAN)
})

withNode('delete-where', 'deletes all matches, and none in a dry run', async (project) => {
  assert.match(await project.run('user/', ...WHERE, '--dry-run'), new RegExp(`:${MATCHES.length}\\b`))
  await assertPlan(project, BY_SCAN)
  await project.run('user/', ...WHERE, '--yes')
  project.expected = USERS.filter(({ value }) => value.team !== 3)
})

withNode('indexes create', 'indexes all keys', async (project) => {
  await project.run('team', '--path', 'team')
  await assertPlan(project, BY_INDEX)
})

withNode('indexes list', 'lists the indexes', async (project) => {
  await createIndex(project)
  assert.partialDeepStrictEqual(await project.json(), [{ name: 'team', paths: [['team']], isReady: true }])
})

withNode('indexes rebuild', 'commits the rebuild, and leaves a complete index', async (project) => {
  await createIndex(project)
  const db = await project.node()
  const { appliedIndex } = await db.status()
  assert.deepEqual(await project.json('team'), { rebuilt: true })
  assert.ok((await db.status()).appliedIndex > appliedIndex)
  await assertPlan(project, BY_INDEX)
})

withNode('indexes drop', 'makes queries read all keys', async (project) => {
  await createIndex(project)
  await project.run('team', '--yes')
  await assertPlan(project, BY_SCAN)
})
