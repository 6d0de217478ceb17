/** What a leader learns of its members over time, and one view does not show. */
import type { MembershipView } from '../../engine/plugin.ts'
import { ANSWERS_WITHIN_MS, type ObservedMember, type Situation } from './policy.ts'

interface Observation extends ObservedMember {
  /** Since this leader has last missed the member for a second, in ms; Infinity if it never has. */
  readonly answeringMs: number
}

/** The observations of one period of leadership. */
export class Observer {
  readonly #longestGapMs: number
  #members = new Map<string, Observation>()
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
    const observed = members.map((member): Observation => {
      const before = this.#members.get(member.id)
      const missedMs = before === undefined ? 0 : Math.min(member.silentMs, before.missedMs + passedMs)
      const wasMissed = Math.max(missedMs, before?.missedMs ?? 0) >= ANSWERS_WITHIN_MS
      const answeringMs = wasMissed ? 0 : (before?.answeringMs ?? Infinity) + passedMs
      return {
        ...member,
        missedMs,
        answeringMs,
        stableMs: Math.max(0, Math.min(member.readyMs, answeringMs) - member.silentMs),
        leavingMs: member.isLeaving && before?.isLeaving === true ? before.leavingMs + passedMs : 0,
      }
    })
    this.#members = new Map(observed.map((member) => [member.id, member]))
    return { members: observed, wantedVoters, leadsMs: this.#leadsMs }
  }
}
