/**
 * Provides the metrics about each member of the cluster: whether it is reachable, how far it lags behind, the
 * round-trip time to it, and how far its clock differs from this node's.
 *
 * Most of this comes from status reports, for which the members must be asked. A member that does not respond must not
 * delay Prometheus when it fetches the metrics. So the exporter polls the members in the background and passes their
 * reports to `update`, and `metrics` answers from the stored reports. Every node polls all members, so every node
 * exports the same series, whichever node is the leader.
 *
 * The lag is counted in entries of the replicated log. If 100 entries are committed and a member has applied 97 of them
 * to its data, its lag is 3.
 */
import type { Context, MemberStatus, NodeFigures } from '../../engine/plugin.ts'

/** Maximum number of members with their own series. Voting members are listed first, so they are dropped last. */
const MAX_MEMBERS = 100

export interface MemberMetrics {
  readonly id: string
  readonly name: string
  /** A learner gets the log but has no vote. A `process` is a member of a store that keeps its log in PostgreSQL. */
  readonly role: 'voter' | 'learner' | 'process'
  readonly isReachable: boolean
  readonly lagEntries: number
  readonly roundTripMs: number
  readonly clockSkewMs: number
}

/** What is kept from a member's last response. */
interface MemberReport {
  /** The lag at the time of the report. */
  readonly lagEntries: number
  /** The index of the last log entry that the member had applied. */
  readonly appliedIndex: number
  readonly clockSkewMs: number
  readonly roundTripMs: number
}

export class MemberStates {
  readonly #ctx: Pick<Context, 'figures'>
  /** The last report of each member, by its id. */
  readonly #reports = new Map<string, MemberReport>()
  /** Whether each member responded to the last poll, by its id. */
  #reachable: ReadonlyMap<string, boolean> = new Map()

  constructor(ctx: Pick<Context, 'figures'>) {
    this.#ctx = ctx
  }

  /** Stores the result of a poll. A member that did not respond keeps its previous report. */
  update(members: readonly MemberStatus[]): void {
    const { members: connections } = this.#ctx.figures()
    const roundTrips = new Map(connections.map(({ id, roundTripMs }) => [id, roundTripMs ?? 0]))
    const self = connections.find(({ isSelf }) => isSelf)?.id
    // The poll includes a report from this node itself. Its timestamp tells when the requests were sent.
    const askedAtMs = members.find(({ id }) => id === self)?.state?.wallMs
    for (const { id, state, lag } of members) {
      if (state === null) continue
      const { appliedIndex, wallMs } = state
      const roundTripMs = roundTrips.get(id) ?? 0
      // The request took about half a round trip to arrive. Any further difference is put down to the member's clock.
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

  /** Combines the stored reports with the node's present view of its members and its log. */
  metrics({ members, raft }: NodeFigures): readonly MemberMetrics[] {
    const { commitIndex } = raft
    return members.map(({ id, name, role, isSelf, isConnected, roundTripMs }) => {
      const report = this.#reports.get(id)
      const isReachable = isSelf || (this.#reachable.get(id) ?? isConnected === true)
      const lagNow = commitIndex - (isSelf ? raft.appliedIndex : (report?.appliedIndex ?? commitIndex))
      return {
        id,
        name,
        role,
        isReachable,
        // - Another member that responds: use the lag from the last poll. `lagNow` would be too high, because the
        //   member has applied more entries since.
        // - A member that does not respond: assume that it has stopped, so `lagNow` grows with each commit.
        // - This node: `lagNow` is exact.
        lagEntries: isReachable && !isSelf ? (report?.lagEntries ?? 0) : Math.max(0, lagNow),
        // Without a connection, use the last round trip that was measured. A 0 would look like the fastest member.
        roundTripMs: roundTripMs ?? report?.roundTripMs ?? 0,
        clockSkewMs: report?.clockSkewMs ?? 0,
      }
    })
  }
}

/**
 * Keeps one member for each name, because the name is the label of the series. While a member is being replaced, the
 * old and the new member have the same name. The one that responds is then exported.
 */
export function onePerName(members: readonly MemberMetrics[]): readonly MemberMetrics[] {
  const byName = new Map<string, MemberMetrics>()
  for (const member of members) {
    if (!byName.has(member.name) || member.isReachable) byName.set(member.name, member)
  }
  return [...byName.values()].slice(0, MAX_MEMBERS)
}
