/**
 * Answers a node that asks for its standing, that is, whether it is still a member. The asking side is
 * runtime/lifecycle/managed/removal-watch.ts.
 */
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { NodeId } from '../../../core/raft/index.ts'
import type { ConsensusView } from '../log-status.ts'
import { decodeMessage, encodeMessage } from '../peers/value-message.ts'
import type { RaftReader } from '../read.ts'

/** Between two questions, and the time for an answer. */
export const ASK_MS = 1000

/** Whether the asking node is a member. `removing`: its removal is in the log, but not complete. Null: unknown. */
type Standing = boolean | 'removing' | null

export interface WatchedNode {
  readonly leads: boolean
  readonly consensus: Pick<ConsensusView, 'membership' | 'isSettled'>
  readonly reader: Pick<RaftReader, 'routinePoint'>
  readonly autopilot: { noteQuestion(id: NodeId): void } | undefined
  readPoint: ReplicatedLog['readPoint']
  status(): { readonly leader: NodeId | null }
  nowMs(): number
  wasRemoved(): void
}

/**
 * Answers with the `Standing` of the asking node. Never rejects.
 *
 * A node has the cluster's id only after its admission was committed. If a linearizable read then finds it absent, it has been
 * removed, whether or not its tombstone is left.
 */
export async function answerStanding(
  node: WatchedNode,
  clusterId: string,
  from: NodeId,
  question: Uint8Array,
): Promise<Uint8Array> {
  const isListed = (): boolean => Object.hasOwn(node.consensus.membership.members, from)
  const standing = async (): Promise<Standing> => {
    if (clusterId === '' || decodeMessage('standing', question) !== clusterId) return null
    const deadline = { deadlineMs: node.nowMs() + ASK_MS }
    if (node.leads) {
      // This node may be a former leader that was paused together with the other. Unlike a read, this does not wait for its disk.
      await node.reader.routinePoint('leader', deadline)
      if (isListed()) {
        node.autopilot?.noteQuestion(from)
        return true
      }
      if (!node.consensus.isSettled) return 'removing'
    }
    await node.readPoint(isListed() ? 'leader' : 'strong', 0, deadline)
    return isListed() || (node.consensus.isSettled ? false : null)
  }
  return encodeMessage('standing', await standing().catch(() => null))
}
