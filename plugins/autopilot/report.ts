/** What the plugin reports in `status()` and `cluster.status()`. */
import type { StepKind } from './policy.ts'

/** A step that this node has taken as the leader. */
export interface AutopilotStep {
  /** When it ended, in ms since 1970. */
  readonly at: number
  /** `replace` moves votes from some members to others in one change; `transfer` moves the leadership. */
  readonly kind: StepKind
  /** The names of at most 10 members that it concerns; those that gain a vote come first. */
  readonly members: readonly string[]
  /** Why it was taken, as text for people. */
  readonly reason: string
  /** `ok`, the reason of a `CHANGE_REFUSED`, or the code of another error. */
  readonly result: string
}

/** `reports.autopilot` of a member of a cluster. */
export interface AutopilotReport {
  /**
   * How many more voters may fail at once while the cluster accepts writes. The leader counts the voters that answer it, another
   * member those that it is connected to. Null without a leader, and while the membership changes.
   */
  readonly failuresTolerated: number | null
  /** The number of voters that the plugin aims at with the members that stay. Null unless this node leads. */
  readonly wantedVoters: number | null
  /** At most 20, the latest first. Of a step that is refused again and again, only the last attempt is listed. */
  readonly steps: readonly AutopilotStep[]
  /** Voters first; empty unless this node leads. Members at the end are left out if the report would exceed 8,192 characters. */
  readonly members: readonly {
    readonly id: string
    readonly zone: string | null
    readonly isLeaving: boolean
    readonly isCaughtUp: boolean
  }[]
}

/** The limit of `ctx.reportsToMembers`. */
const MAX_CHARACTERS = 8192
const FEWEST_STEPS = 3

/** Leaves out the oldest steps, and then the last members, until other members accept the report. */
export function bounded(report: AutopilotReport): AutopilotReport {
  const cut = { ...report, steps: [...report.steps], members: [...report.members] }
  while (JSON.stringify(cut).length > MAX_CHARACTERS) {
    if (cut.steps.length > FEWEST_STEPS || cut.members.length === 0) cut.steps.pop()
    else cut.members.pop()
  }
  return cut
}
