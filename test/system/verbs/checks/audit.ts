/** The verbs of the plugin `audit-log`. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, rmSync, statSync } from 'node:fs'
import type { Concord } from '../../../../runtime/index.ts'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import { until } from '../../../support/until.ts'
import { family } from '../check.ts'
import { COUNT, LAST_KEY, USERS, assertPairs, inBatches } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const { checks, withNode, bothWays } = family(
  {
    'audit-log': { plainKeys: true, sync: 'answers', retentionDays: 1, anchorMs: 100 },
  },
  logPuts,
)
export { checks }

const DAY_MS = 86_400_000
const PUTS = USERS.map(({ key }) => ({ key, value: 'put' }))
const callsIn = (entries: Printed[]): typeof PUTS =>
  entries.map(({ key, operation }) => ({ key, value: operation }))

/** Logs one entry for each key. */
async function logPuts(db: Concord): Promise<void> {
  await inBatches(USERS, (batch) => Promise.all(batch.map(({ key, value }) => db.put(key, value))))
}

const filesOf = (project: Project): string[] =>
  readdirSync(project.path('data/audit'))
    .filter((name) => name.endsWith('.jsonl'))
    .map((name) => `data/audit/${name}`)

const LAST_PUT = `"key":"${LAST_KEY}"`
const fileWithLastPut = (project: Project): string =>
  filesOf(project).find((file) => project.read(file).includes(LAST_PUT))!

bothWays('audit search', 'prints all entries, newest first', async (project) => {
  assertPairs(
    callsIn(await project.records('--operation', 'put', '--limit', String(COUNT))),
    PUTS.toReversed(),
  )
})

bothWays('audit tail', 'prints the newest entries', async (project) => {
  const newest = PUTS.slice(-COUNT / 4)
  assertPairs(callsIn(await project.records('--operation', 'put', '--limit', String(newest.length))), newest)
})

withNode('audit tail', 'follows new entries', async (project) => {
  const db = await project.node()
  const tail = await project.follow('--operation', 'put', '--limit', '1', '--follow')
  await tail.recordsUntil(LAST_PUT)
  await Promise.all(USERS.slice(0, 1000).map(({ key, value }) => db.put(key, value)))
  assertPairs(callsIn(await tail.recordsUntil('user/00999')).slice(1), PUTS.slice(0, 1000))
})

bothWays('audit export', 'prints all entries', async (project) => {
  assertPairs(callsIn(await project.records('--operation', 'put')), PUTS)
})

bothWays('audit verify', 'reads all entries, and finds an altered one at the end', async (project) => {
  const file = fileWithLastPut(project)
  const { result, entries } = await project.json()
  assert.ok(result === 'intact' && entries > COUNT, `${result}, ${entries} entries`)
  project.write(file, project.read(file).replace(LAST_PUT, '"key":"user/99999"'))
  assert.equal(JSON.parse((await project.exitsWith(9)).stdout).result, 'altered')
})

withNode('audit stats', 'prints the size of the files', async (project) => {
  const { bytes } = await project.json()
  assert.equal(
    bytes,
    filesOf(project).reduce((sum, file) => sum + statSync(project.path(file)).size, 0),
  )
})

withNode('audit rotate', 'continues the log in a new file', async (project) => {
  const db = await project.node()
  const before = await db.audit.stats()
  const { file } = await project.json()
  assert.notEqual(file, before.file)
  assert.ok(existsSync(project.path('data/audit', file)))
  assert.equal((await db.audit.verify()).result, 'intact')
})

withNode('audit cleanup', 'removes an expired file', async (project) => {
  const file = project.path(fileWithLastPut(project))
  const db = await project.node()
  // The days pass one by one, because retention does not count a jump of the date.
  let days = 0
  project.t.mock.method(systemPorts.clock, 'wallMs', () => Date.now() + days * DAY_MS)
  while (days < 2) {
    days++
    await db.audit.log({ operation: 'note' })
    await db.audit.rotate()
  }
  assert.ok(existsSync(file))
  await project.run('--yes')
  assert.ok(!existsSync(file))
})

bothWays('audit prune', 'removes files, and the rest verifies', async (project) => {
  const file = project.path(fileWithLastPut(project))
  await project.run('1000', '--yes')
  assert.ok(!existsSync(file))
  assert.equal((await (await project.node()).audit.verify()).result, 'intact')
})

withNode('audit accept', 'makes a log that was removed count as intact', async (project) => {
  const first = await project.node()
  await until(
    'the log is anchored',
    async () => ((await first.status()).reports['audit-log'] as { anchored: number | null }).anchored,
  )
  await project.stopNode()
  rmSync(project.path('data/audit'), { recursive: true })
  const db = await project.node()
  assert.equal((await db.audit.verify()).result, 'altered')
  await project.run('--yes')
  assert.equal((await db.audit.verify()).result, 'intact')
})
