/** Whether the store serves, and how many more voters it can lose. Without imports, so that it runs outside a browser. */

interface Member {
  readonly id: string
  readonly name: string
  readonly role: string
  readonly state: {
    readonly role: string
    readonly reports?: { readonly console?: { readonly voterSets?: readonly (readonly string[])[] } }
  } | null
}

interface Status {
  readonly node: string
  readonly waitsFor: string | null
  readonly cluster: { readonly leader: string | null }
  readonly storage: { readonly kind: string }
}

interface Quorum {
  readonly voters: number
  /** The names of the voters that do not respond, or have stopped. */
  readonly missing: readonly string[]
  /** Responding voters beyond a majority; negative without one. While the voters change, the smaller of two margins. */
  readonly spare: number
}

export function quorumOf(members: readonly Member[]): Quorum {
  const voters = members.filter(({ role }) => role === 'voter')
  const responds = ({ state }: Member): boolean => state !== null && state.role !== 'stopped'
  const missing = voters.flatMap((voter) => (responds(voter) ? [] : voter.name))
  const responding = new Set(members.filter(responds).map(({ id }) => id))
  const changing = members.flatMap(({ state }) => state?.reports?.console?.voterSets ?? [])
  const margins = (changing.length > 0 ? changing : [voters.map(({ id }) => id)]).map(
    (ids) => ids.filter((id) => responding.has(id)).length - (Math.floor(ids.length / 2) + 1),
  )
  return { voters: voters.length, missing, spare: Math.min(...margins) }
}

export interface Alarm {
  readonly tone: 'warn' | 'bad'
  readonly title: string
  readonly text: string
}

/**
 * Undefined if all is well. A cluster with one voter gets no warning: it never tolerates a failure.
 *
 * @param members empty until they are loaded.
 */
export function alarmOf(status: Status, members: readonly Member[]): Alarm | undefined {
  const { voters, missing, spare } = quorumOf(members)
  const silent = `${new Intl.ListFormat('en').format(missing)} ${missing.length === 1 ? 'does' : 'do'} not respond`
  if (status.cluster.leader === null) {
    const bad = (title: string, text: string): Alarm => ({ tone: 'bad', title, text })
    if (status.waitsFor !== null)
      return bad('No cluster yet.', `${status.node} waits for ${status.waitsFor}.`)
    const effect = 'Writes and consistent reads fail, and this page may be out of date.'
    if (status.storage.kind === 'postgres')
      return bad('The database is away.', `${status.node} has no contact with PostgreSQL. ${effect}`)
    if (voters > 0 && spare < 0) return bad('No quorum.', `Of ${voters} voters, ${silent}. ${effect}`)
    return bad('No leader.', `${status.node} reaches no quorum, or an election is in progress. ${effect}`)
  }
  if (voters < 2 || spare > 0) return undefined
  const allRespond =
    voters === 2
      ? 'It has two voters, and needs both for a quorum. Add a third.'
      : 'Its voters are changing, and it needs a majority of both the old and the new ones.'
  const text =
    missing.length === 0 ? allRespond : `Of ${voters} voters, ${silent}. Writes stop if another one fails.`
  return { tone: 'warn', title: 'The cluster tolerates no further failure.', text }
}
