/**
 * `members()` and `close()` wait a second for the table of processes, and then go on without it. These
 * helpers make up for that only if a call has taken so long: a faster one has to be right by itself.
 */
import type { Concord } from '../../../../runtime/index.ts'
import type { PostgresServer } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

/** A call that has ended sooner has not given up its wait. */
const BRIEF_MS = 900

/** The members according to the table, never those last seen. */
export function currentMembers(db: Concord): ReturnType<Concord['cluster']['members']> {
  return until('the table of processes is read in time', async () => {
    const startedMs = performance.now()
    const members = await db.cluster.members()
    return performance.now() - startedMs < BRIEF_MS && members
  })
}

/** Closes a process of the schema `concord`, and deletes its row if it may have given up on that. */
export async function closeAndLeave(server: PostgresServer, db: Concord): Promise<void> {
  const { id } = (await db.status()).node
  const startedMs = performance.now()
  await db.close()
  if (performance.now() - startedMs >= BRIEF_MS)
    await server.query('delete from concord.processes where id = $1', [id])
}
