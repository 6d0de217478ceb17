/** What a leader learns of its members over time, and one view does not show. */
import type { MembershipView } from '../../core/plugin.ts'
import type { ObservedMember, Situation } from './policy.ts'

/** The observations of one period of leadership. */
export class Observer {
  readonly #longestGapMs: number
  #members = new Map<string, ObservedMember>()
  #observedAtMs: number | undefined
  #leadsMs = 0

  /** @param longestGapMs more time than this between two observations means that this process was stalled, and is not counted. */
  constructor(longestGapMs: number) {
    this.#longestGapMs = longestGapMs
  }

  /** @param nowMs on the monotonic clock. */
  observe({ members, wantedVoters }: MembershipView, nowMs: number): Situation {
    const passedMs = Math.min(nowMs - (this.#observedAtMs ?? nowMs), this.#longestGapMs)
    this.#observedAtMs = nowMs
    this.#leadsMs += passedMs
    const observed = members.map((member): ObservedMember => {
      const before = this.#members.get(member.id)
      return {
        ...member,
        missedMs: before === undefined ? 0 : Math.min(member.silentMs, before.missedMs + passedMs),
        leavingMs: member.isLeaving && before?.isLeaving === true ? before.leavingMs + passedMs : 0,
      }
    })
    this.#members = new Map(observed.map((member) => [member.id, member]))
    return { members: observed, wantedVoters, leadsMs: this.#leadsMs }
  }
}
