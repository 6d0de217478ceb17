// One episode of `npm run chaos -- postgres`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runPostgresEpisode } from '../../chaos/postgres/episode.ts'
import { postgresFaultsNamed } from '../../chaos/postgres/faults.ts'

test('histories are strictly serializable through a kill, lost connections, a crash and a failover', async (t) => {
  const faults = postgresFaultsNamed(['kill', 'resets', 'lost-replies', 'crash', 'failover'])
  const plan = { seed: 1, faults, isWeak: false, tell: (line: string) => t.diagnostic(line) }
  const { problems, facts, dir } = await runPostgresEpisode(plan)
  t.diagnostic(JSON.stringify(facts))
  assert.deepEqual(problems.slice(0, 3), [], `all records are kept in ${dir}`)
})
