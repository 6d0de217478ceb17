/** What one reading of the table of processes (processes.ts) says about the members of the store. */
import type { Member } from '../../core/api/status.ts'
import type { Place } from './process-report.ts'
import type { ListedProcess } from './process-summary.ts'

export interface Roster {
  readonly others: readonly ListedProcess[]
  /** All processes, including this one. */
  readonly members: readonly Member[]
  /** Whether this is the oldest live process. */
  readonly isFirst: boolean
}

/** @param listed the rows of the table, oldest first. This process's own row may be missing. */
export function rosterOf(listed: readonly ListedProcess[], ownId: string, ownPlace: Place): Roster {
  const others = listed.filter(({ id }) => id !== ownId)
  const members = listed.map(({ id, brief }) => memberOf(id, brief?.place))
  if (others.length === listed.length) members.push(memberOf(ownId, ownPlace))
  const oldest = listed.find(({ id, liveness }) => id === ownId || liveness === 'live')
  return { others, members, isFirst: oldest === undefined || oldest.id === ownId }
}

/** The configured `node.id` of a process. Several processes may share it. */
export const nameOf = (id: string): string => id.split('/')[0]!

const memberOf = (id: string, place: Place | undefined): Member => ({
  id,
  name: nameOf(id),
  address: place?.host ?? '',
  role: 'process',
  leader: false,
})
