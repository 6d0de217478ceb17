// One episode of `npm run chaos -- postgres`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rounds } from '../../../support/repeats.ts'
import { runPostgresEpisode } from '../../chaos/postgres/episode.ts'
import { POSTGRES_FAULTS } from '../../chaos/postgres/faults.ts'

test(
  'histories are strictly serializable through faults, but for the commits that a failover has lost',
  { timeout: 600_000 },
  async (t) => {
    const plan = {
      seed: 1,
      faults: POSTGRES_FAULTS,
      isWeak: false,
      callsPercent: rounds(20, 100),
      tell: (line: string) => t.diagnostic(line),
    }
    const { problems, facts, dir } = await runPostgresEpisode(plan)
    t.diagnostic(JSON.stringify(facts))
    assert.deepEqual(problems.slice(0, 3), [], `all records are kept in ${dir}`)
  },
)
