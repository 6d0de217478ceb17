/**
 * The status of all members, requested from each directly, all at the same time: for operators and monitoring. A
 * member that does not answer is listed all the same.
 */
import type { NodeId } from '../../raft/index.ts'
import type { Member, MemberState, MemberStatus } from '../../api/types.ts'
import type { Network } from '../peers/network.ts'
import { decodeState } from '../peers/peer-answers.ts'
import { encodeCall } from '../peers/peer-calls.ts'
import type { CallDeadline } from '../replicated-log.ts'

/** A member that does not answer within this time is reported as not reached. */
const ANSWER_MS = 1000

export interface QueryingNode {
  readonly self: NodeId
  readonly state: MemberState
  nowMs(): number
}

export async function memberStates(
  asker: QueryingNode,
  members: readonly Member[],
  network: Network,
  deadline: CallDeadline,
): Promise<MemberStatus[]> {
  const deadlineMs = Math.min(deadline.deadlineMs, asker.nowMs() + ANSWER_MS)
  const request = encodeCall({ kind: 'state' })
  const states = await Promise.all(
    members.map(async ({ id }) =>
      id === asker.self
        ? asker.state
        : network.call(id, request, { ...deadline, deadlineMs }).then(decodeState, () => null),
    ),
  )
  const commitIndex = Math.max(...states.map((state) => state?.commitIndex ?? 0))
  return members.map((member, at) => {
    const state = states[at] ?? null
    const lag = state === null ? null : Math.max(0, commitIndex - state.appliedIndex)
    return { ...member, reachable: state !== null, lag, state }
  })
}
