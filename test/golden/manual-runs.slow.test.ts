/** The manual runs in the schedules of an earlier node keep their outcomes. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { waitForRun } from '../../plugins/coordination/schedules/wait-for-run.ts'
import type { RunInfo } from '../../runtime/index.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { until } from '../support/until.ts'
import { LEAP_DAYS, PLUGINS } from './manual-runs-workload.ts'
import { reopen } from './reopen.ts'
import { PARTS } from './reserves-workload.ts'

test('a waiting request runs, and callers still find their earlier runs, in the snapshot and in the log', async (t) => {
  const db = await reopen(t, 'manual-runs', PLUGINS, 60_000)
  for (const name of PARTS) {
    const schedule = await db.schedule(name, LEAP_DAYS, () => {})
    await until('the request has run', async () => {
      const [info] = await db.schedules.list({ prefix: name })
      return info!.counts.ok === 3
    })
    await schedule.close()

    const runs = (await db.get<RunInfo[]>(`runs/${name}`))!
    assert.deepEqual(
      runs.map(({ outcome }) => outcome),
      ['failed', 'ok', 'ok'],
    )
    // `schedules.run` always adds a request, so this stands in for a caller who has waited through the upgrade.
    const caller = { store: db, clock: systemPorts.clock, signal: t.signal }
    for (const run of runs) assert.deepEqual(await waitForRun(caller, name, run.plannedMs), run)
  }
})
