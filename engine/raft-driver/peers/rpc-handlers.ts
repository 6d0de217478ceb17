/**
 * Answers the calls that other nodes make to this one, apart from Raft's own messages. For example, a follower asks the
 * leader to append its commands to the log (`place`), or to tell it which state a read must wait for (`read`). `serve`
 * decodes a call, passes it to the responsible part of the node, and encodes the result. peer-calls.ts describes each
 * kind of call.
 *
 * Any member answers questions about itself, and requests for its change log (the history that watches read). The other
 * calls need the leader. A node that does not lead refuses them with `NOT_LEADER`, and the calling node looks for the
 * leader itself. A call is not forwarded, so it cannot go round in circles.
 */
import type { NodeChangeLog } from '../../change-log/change-log.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { EntryId } from '../../../core/raft/index.ts'
import {
  encodeChanges,
  encodeFound,
  encodeLag,
  encodeObjection,
  encodeAdminResult,
  encodePlaced,
  encodePoint,
  encodePresenceAnswer,
  encodeRefusal,
  encodeState,
} from './peer-answers.ts'
import { decodeCall, type PeerCall } from './peer-calls.ts'
import type { Machine } from '../../../core/machine/index.ts'
import type { ForwardedCalls } from '../forwarded-calls.ts'
import type { RaftReader } from '../read.ts'
import type { ClusterChanges } from '../cluster/cluster-changes.ts'
import type { AutopilotMembers } from '../managed/autopilot-members.ts'
import type { MemberQueries } from '../../node/member-checks/member-queries.ts'
import type { Pacing } from '../../node/pacing.ts'
import type { Divergence } from '../divergence.ts'

/**
 * The timeout for serving a call. Calls carry no deadline, because the calling node enforces its users' deadlines
 * itself.
 */
const TIMEOUT_MS = 10_000
/**
 * The maximum number of change log bytes in one answer. A usual block fits. A larger block is sent in several pieces, so
 * that one answer does not occupy a narrow link for long.
 */
const PIECE_BYTES = 192 * 1024

/** The parts of the node that are needed to answer calls. */
export interface ServingNode {
  nowMs(): number
  readonly leads: boolean
  /**
   * Whether the next writes could get revisions (the numbers of writes) that were used before. For example, this
   * cluster restarts from old disks at revision 100, but a cluster that ran in its place has saved a backup at 500, the
   * "floor". The leader then refuses `place` and `read` until its revision has jumped past the floor.
   * See runtime/lifecycle/managed/revision-floor.ts.
   */
  readonly isBelowFloor?: boolean
  /** Appends entries of commands to the log, and returns the id of the first. If it throws, none has been appended. */
  append(datas: readonly Uint8Array[]): EntryId
  readonly forwardedCalls: ForwardedCalls
  readonly pacing: Pick<Pacing, 'ownLag'>
  readonly machine: Pick<Machine, 'appliedIndex'>
  clusterTimeNow(): number
  readonly reader: Pick<RaftReader, 'pointForPeer' | 'expireHere'>
  readonly changes: Pick<ClusterChanges, 'operateHere'>
  /** Absent unless a plugin manages the members. */
  readonly autopilot?: Pick<AutopilotMembers, 'judge' | 'answerPresenceRequest'> | undefined
  /** Absent if no plugin reads the change log. */
  readonly changeLog?: Pick<NodeChangeLog, 'blockWith'> | undefined
  readonly memberQueries: Pick<MemberQueries, 'state' | 'objectionTo'>
  readonly divergence: Pick<Divergence, 'reported'>
}

/** Answers one encoded call. Never rejects, because an error is encoded as a refusal and returned as the answer. */
export async function serve(node: ServingNode, request: Uint8Array): Promise<Uint8Array> {
  try {
    return await answer(node, decodeCall(request))
  } catch (error) {
    return encodeRefusal(error)
  }
}

async function answer(node: ServingNode, call: PeerCall): Promise<Uint8Array> {
  const deadline = { deadlineMs: node.nowMs() + TIMEOUT_MS }
  const { memberQueries } = node
  if (call.kind === 'state') return encodeState(memberQueries.state)
  if (
    call.kind === 'settings' ||
    call.kind === 'slice' ||
    call.kind === 'sliceSettings' ||
    call.kind === 'retired'
  )
    return encodeObjection(memberQueries.objectionTo(call))
  if (call.kind === 'changes') return changes(node, call)
  if (call.kind === 'askPresence')
    return encodePresenceAnswer(autopilotOf(node).answerPresenceRequest(call.chosen))
  if (!node.leads)
    throw new ConcordError('NOT_LEADER', 'the node that received the request is not the leader')
  if (node.isBelowFloor === true && (call.kind === 'place' || call.kind === 'read'))
    throw new ConcordError('NOT_LEADER', 'the leader has yet to reach the highest revision of the backups')
  switch (call.kind) {
    case 'place': {
      const append = (): EntryId => node.append(call.datas)
      // `forwardedCalls` remembers a call that has an id. If the answer is lost, the follower can then ask with
      // `findPlaced` whether its entries were appended.
      return encodePlaced(call.id === undefined ? append() : node.forwardedCalls.place(call.id, append))
    }
    case 'findPlaced':
      return encodeFound(node.forwardedCalls.find(call.id))
    case 'lag':
      return encodeLag(node.pacing.ownLag)
    case 'read':
      return encodePoint(await node.reader.pointForPeer(call.level, deadline))
    case 'expire':
      await node.reader.expireHere(call.keys, deadline)
      return encodePoint({ index: node.machine.appliedIndex, clusterTime: node.clusterTimeNow() })
    case 'operate':
      return encodeAdminResult(
        await node.changes.operateHere(call.operation, { ...deadline, permissions: call.permissions }),
      )
    case 'presence':
      return encodePresenceAnswer(autopilotOf(node).judge(call.presence))
    case 'hash':
      node.divergence.reported(call.member, call.index, call.hash)
      // This call has no result, so the answer is an empty text.
      return encodeObjection('')
  }
}

function autopilotOf({ autopilot }: ServingNode): NonNullable<ServingNode['autopilot']> {
  if (autopilot === undefined) throw new ConcordError('UNSUPPORTED', 'no plugin manages the members here')
  return autopilot
}

/**
 * Answers a member that fetches changes which its own change log lacks. Finds the block with the last change up to the
 * revision `through`, and returns at most `PIECE_BYTES` of that block, from the byte `offset` on.
 */
async function changes(
  { changeLog }: ServingNode,
  { through, offset }: PeerCall & { readonly kind: 'changes' },
): Promise<Uint8Array> {
  if (changeLog === undefined) throw new ConcordError('PLUGIN_NOT_ENABLED', 'no change log is kept here')
  const { block, bytes } = await changeLog.blockWith(through)
  const piece = bytes.subarray(offset, offset + PIECE_BYTES)
  return encodeChanges({ ...block, piece })
}
