/**
 * The status reports of the members. They are polled in the background, so that a member that does not respond never
 * delays a scrape. Each node polls all members, so that each exports the same series, whichever node is the leader.
 */
import type { Context, MemberStatus, NodeFigures } from '../../engine/plugin.ts'

/** Maximum number of members with their own series, voters first. */
const MAX_MEMBERS = 100

export interface MemberMetrics {
  readonly name: string
  readonly role: 'voter' | 'learner' | 'process'
  readonly isReachable: boolean
  readonly lagEntries: number
  readonly roundTripMs: number
  readonly clockSkewMs: number
}

interface MemberReport {
  /** Lag at the time of the report; computing it later from `appliedIndex` would overstate it. */
  readonly lagEntries: number
  readonly appliedIndex: number
  readonly clockSkewMs: number
  readonly roundTripMs: number
}

export class MemberStates {
  readonly #ctx: Pick<Context, 'figures'>
  /** The last report of each member, by its id. */
  readonly #reports = new Map<string, MemberReport>()
  /** By id, for the members that the last reports include. */
  #reachable: ReadonlyMap<string, boolean> = new Map()

  constructor(ctx: Pick<Context, 'figures'>) {
    this.#ctx = ctx
  }

  /** Stores new reports of all members. */
  update(members: readonly MemberStatus[]): void {
    const { members: connections } = this.#ctx.figures()
    const roundTrips = new Map(connections.map(({ id, roundTripMs }) => [id, roundTripMs ?? 0]))
    const self = connections.find(({ isSelf }) => isSelf)?.id
    // All members were polled when this node made its own report.
    const askedAtMs = members.find(({ id }) => id === self)?.state?.wallMs
    for (const { id, state, lag } of members) {
      if (state === null) continue
      const { appliedIndex, wallMs } = state
      const roundTripMs = roundTrips.get(id) ?? 0
      const clockSkewMs = askedAtMs === undefined ? 0 : wallMs - askedAtMs - roundTripMs / 2
      this.#reports.set(id, {
        lagEntries: lag ?? 0,
        appliedIndex,
        clockSkewMs: id === self ? 0 : clockSkewMs,
        roundTripMs,
      })
    }
    for (const id of this.#reports.keys()) {
      if (!members.some((member) => member.id === id)) this.#reports.delete(id)
    }
    this.#reachable = new Map(members.map(({ id, reachable }) => [id, reachable]))
  }

  metrics({ members, raft }: NodeFigures): readonly MemberMetrics[] {
    const { commitIndex } = raft
    return members.map(({ id, name, role, isSelf, isConnected, roundTripMs }) => {
      const report = this.#reports.get(id)
      const isReachable = isSelf || (this.#reachable.get(id) ?? isConnected === true)
      const lagNow = commitIndex - (isSelf ? raft.appliedIndex : (report?.appliedIndex ?? commitIndex))
      return {
        name,
        role,
        isReachable,
        lagEntries: isReachable && !isSelf ? (report?.lagEntries ?? 0) : Math.max(0, lagNow),
        // Without a connection, the last one that was measured: 0 would look like the fastest member.
        roundTripMs: roundTripMs ?? report?.roundTripMs ?? 0,
        clockSkewMs: report?.clockSkewMs ?? 0,
      }
    })
  }
}

/**
 * One series per name: while a member is being replaced, two members have the same name, and the one that responds is
 * exported.
 */
export function onePerName(members: readonly MemberMetrics[]): readonly MemberMetrics[] {
  const byName = new Map<string, MemberMetrics>()
  for (const member of members) {
    if (!byName.has(member.name) || member.isReachable) byName.set(member.name, member)
  }
  return [...byName.values()].slice(0, MAX_MEMBERS)
}
