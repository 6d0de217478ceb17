/**
 * `members()` and `close()` wait a second for the table of processes, and then go on without it. These
 * helpers are for tests whose subject is the table, not that second.
 */
import assert from 'node:assert/strict'
import type { Clock } from '../../../../engine/ports.ts'
import type { Concord } from '../../../../runtime/index.ts'
import { Processes } from '../../../../runtime/postgres/processes.ts'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import type { PostgresServer } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

/** A call that has ended sooner has not given up its wait. */
const BRIEF_MS = 900
/** Only a test that fails waits this long. */
const PATIENT_MS = 60_000

/** The members according to the table, never those last seen. */
export function currentMembers(db: Concord): ReturnType<Concord['cluster']['members']> {
  return until('the table of processes is read in time', async () => {
    const startedMs = performance.now()
    const members = await db.cluster.members()
    return performance.now() - startedMs < BRIEF_MS && members
  })
}

const leave = Reflect.get(Processes.prototype, 'leave')
/** The number of calls of `withPatientLeave` in progress. */
let closing = 0

/** `leave` arms its timer before it returns. Meanwhile the clock stands still, and each timer gets `PATIENT_MS`. */
function leavePatiently(this: Processes): Promise<void> {
  const { clock } = systemPorts
  const real = { ...clock }
  const nowMs = real.monotonicMs()
  const patient: Partial<Clock> = {
    monotonicMs: () => nowMs,
    after: (_delayMs, run, options) => real.after(PATIENT_MS, run, options),
  }
  Object.assign(clock, patient)
  try {
    return leave.call(this)
  } finally {
    Object.assign(clock, real)
  }
}

/** Runs `work`, in which a process that closes, or fails to start, waits until its row is deleted. */
export async function withPatientLeave<T>(work: () => Promise<T>): Promise<T> {
  if (closing++ === 0) Processes.prototype.leave = leavePatiently
  try {
    return await work()
  } finally {
    if (--closing === 0) Processes.prototype.leave = leave
  }
}

/** Closes a process of the schema `concord`, and asserts that it has deleted its row, however slow the server is. */
export async function closeAndLeave(server: PostgresServer, db: Concord): Promise<void> {
  const { id } = (await db.status()).node
  await withPatientLeave(() => db.close())
  const rows = await server.query('select id from concord.processes where id = $1', [id])
  assert.deepEqual(rows, [], `close() has left the row of ${id}`)
}
