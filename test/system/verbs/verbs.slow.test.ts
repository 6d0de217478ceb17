/**
 * Runs every verb as a process of its own on thousands of keys, and checks its effect. Most other tests of the command use a few keys
 * and share a process that stays alive, so they cannot see a verb that exits with 0 before it has finished.
 *
 * It uses 4,200 keys, or 20,000 before a release, with and without a running node. It also fails if a verb has no
 * check.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'
import type { Check } from './check.ts'
import { checks as audit } from './checks/audit.ts'
import { checks as auth } from './checks/auth.ts'
import { checks as backup } from './checks/backup.ts'
import { checks as cache } from './checks/cache.ts'
import { checks as cluster } from './checks/cluster.ts'
import { checks as coordination } from './checks/coordination.ts'
import { checks as events } from './checks/events.ts'
import { checks as keys } from './checks/keys.ts'
import { checks as limits } from './checks/limits.ts'
import { checks as node } from './checks/node.ts'
import { checks as query } from './checks/query.ts'
import { checks as setup } from './checks/setup.ts'
import { assertStore, fill } from './data.ts'
import { declaredVerbs } from './declared.ts'
import { Project } from './project.ts'

const CHECKS = [
  audit,
  auth,
  backup,
  cache,
  cluster,
  coordination,
  events,
  keys,
  limits,
  node,
  query,
  setup,
].flat()
const TITLE_ENDS = { running: ', with a node', stopped: ', without a node', own: '' }

const templates = new Map<Check['prepare'], string>()

after(() => {
  for (const dir of templates.values()) rmSync(dir, { recursive: true })
})

/** The data directory with which a check begins. Copying it is much faster than writing the keys again. */
async function templateFor({ plugins, prepare }: Check): Promise<string> {
  const known = templates.get(prepare)
  if (known !== undefined) return known
  const dir = mkdtempSync(join(tmpdir(), 'concord-test-'))
  templates.set(prepare, dir)
  const db = await open({ storage: { dir }, log: { level: 'silent' }, plugins: prepare ? plugins : {} })
  try {
    await fill(db)
    await prepare?.(db)
    await db.cluster.snapshot()
  } finally {
    await db.close()
  }
  return dir
}

test('every declared verb has a check, and one without a node if it runs locally', async () => {
  const unchecked = (await declaredVerbs()).filter(({ name, runsLocally }) => {
    const states = CHECKS.filter(({ verb }) => verb === name).map((check) => check.node)
    return runsLocally ? !states.includes('stopped') : states.length === 0
  })
  assert.deepEqual(unchecked, [])
})

for (const check of CHECKS) {
  test(`concord ${check.verb} ${check.effect}${TITLE_ENDS[check.node]}`, async (t) => {
    const project = new Project(t, check, await temporary(t), await templateFor(check))
    await check.body(project)
    assert.ok(project.hasRun, 'the check has not run its verb')
    if (check.node !== 'own') await assertStore(await project.store(), project.expected)
  })
}
