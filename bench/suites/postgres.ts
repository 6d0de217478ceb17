/** The store on PostgreSQL. Each part starts a server of its own. */
import { versionOfPostgres } from '../environment.ts'
import { skipped } from '../peers/peer.ts'
import { callsBesidePg } from '../postgres/calls.ts'
import { fleetCosts } from '../postgres/fleet.ts'
import { tableSize } from '../postgres/table-size.ts'
import { inSequence, type Suite } from '../suite.ts'

export const postgresSuite: Suite = (settings, say) => {
  const isPresent = versionOfPostgres() !== undefined
  if (!isPresent) skipped('PostgreSQL', 'postgres is not installed')
  return inSequence(isPresent ? [callsBesidePg, fleetCosts, tableSize] : [])(settings, say)
}
