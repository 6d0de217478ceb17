// One episode of `npm run chaos -- postgres`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runPostgresEpisode } from '../../chaos/postgres/episode.ts'
import { POSTGRES_FAULTS, postgresFaultsNamed } from '../../chaos/postgres/faults.ts'
import { IS_FULL_RUN } from '../../packaging/shell.ts'

const IN_GATE = ['kill', 'resets', 'lost-replies', 'crash', 'failover', 'password', 'async-failover']

test(
  'histories are strictly serializable through faults, but for the commits that a failover has lost',
  { timeout: 600_000 },
  async (t) => {
    const faults = IS_FULL_RUN ? POSTGRES_FAULTS : postgresFaultsNamed(IN_GATE)
    const plan = { seed: 1, faults, isWeak: false, tell: (line: string) => t.diagnostic(line) }
    const { problems, facts, dir } = await runPostgresEpisode(plan)
    t.diagnostic(JSON.stringify(facts))
    assert.deepEqual(problems.slice(0, 3), [], `all records are kept in ${dir}`)
  },
)
