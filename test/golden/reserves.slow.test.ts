/** The reserved permits and the paused schedules of an earlier node stay in effect. README.md describes how they were made. */
import { test } from 'node:test'
import { reopen } from './reopen.ts'
import { assertPermitsCount, assertRetryWaitsForResume } from './reserves-checks.ts'
import { PARTS } from './reserves-workload.ts'

const DAY_MS = 86_400_000

test('permits that a killed process had reserved still count, in the snapshot and in the log', async (t) => {
  const db = await reopen(t, 'reserves', { coordination: true }, DAY_MS)
  for (const part of PARTS) await assertPermitsCount(db, part)
})

test('schedules stay paused, and run their retries after the resume, in the snapshot and in the log', async (t) => {
  const db = await reopen(t, 'reserves', { coordination: true }, DAY_MS)
  for (const part of PARTS) await assertRetryWaitsForResume(db, part)
})
