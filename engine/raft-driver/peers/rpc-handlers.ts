/**
 * Answers the calls of peers. Most of them need the leader; any other node refuses them, and the calling node
 * looks for the leader itself (one hop, so that no call goes in circles).
 */
import type { NodeChangeLog } from '../../change-log/change-log.ts'
import { storedBlock } from '../../change-log/restores.ts'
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
import type { ManagedMembers } from '../managed/managed-members.ts'
import type { MemberQueries } from '../../node/member-checks/member-queries.ts'
import type { Pacing } from '../../node/pacing.ts'
import type { Divergence } from '../divergence.ts'

/** The asking node does not send its own deadline: its callers time out by themselves. */
const TIMEOUT_MS = 10_000
/** Most bytes of a block of the change log in one answer. */
const PIECE_BYTES = 1024 * 1024
/** The calling node repeats a read after a second (read.ts): it waits here no longer than that. */
const READ_TIMEOUT_MS = 1000

export interface ServingNode {
  nowMs(): number
  readonly leads: boolean
  /** See `Network.isBelowFloor`. */
  readonly isBelowFloor?: boolean
  /**
   * Appends entries of commands; throws the reason when that is not possible, and then none of them is
   * appended.
   */
  append(datas: readonly Uint8Array[]): EntryId
  readonly forwardedCalls: ForwardedCalls
  readonly pacing: Pick<Pacing, 'ownLag'>
  readonly machine: Pick<Machine, 'appliedIndex'>
  clusterTimeNow(): number
  readonly reader: Pick<RaftReader, 'pointForPeer' | 'expireHere'>
  readonly changes: Pick<ClusterChanges, 'operateHere'>
  /** Absent unless a plugin manages the members. */
  readonly managed?: Pick<ManagedMembers, 'judge' | 'answerPresenceRequest'> | undefined
  /** Absent when no plugin reads it. */
  readonly changeLog?: Pick<NodeChangeLog, 'blockWith'> | undefined
  readonly memberQueries: Pick<MemberQueries, 'state' | 'objectionTo'>
  readonly divergence: Pick<Divergence, 'reported'>
}

/** Never rejects: a refusal is an answer, too. */
export async function serve(node: ServingNode, request: Uint8Array): Promise<Uint8Array> {
  try {
    return await answer(node, decodeCall(request))
  } catch (error) {
    return encodeRefusal(error)
  }
}

async function answer(node: ServingNode, call: PeerCall): Promise<Uint8Array> {
  const timeoutMs = call.kind === 'read' ? READ_TIMEOUT_MS : TIMEOUT_MS
  const deadline = { deadlineMs: node.nowMs() + timeoutMs }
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
    return encodePresenceAnswer(managedOf(node).answerPresenceRequest(call.chosen))
  if (!node.leads)
    throw new ConcordError('NOT_LEADER', 'the node that received the request is not the leader')
  if (node.isBelowFloor === true && (call.kind === 'place' || call.kind === 'read'))
    throw new ConcordError('NOT_LEADER', 'the leader has yet to reach the highest revision of the backups')
  switch (call.kind) {
    case 'place': {
      const append = (): EntryId => node.append(call.datas)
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
        await node.changes.operateHere(call.operation, { ...deadline, rights: call.rights }),
      )
    case 'presence':
      return encodePresenceAnswer(managedOf(node).judge(call.presence))
    case 'hash':
      node.divergence.reported(call.member, call.index, call.hash)
      return encodeObjection('')
  }
}

function managedOf({ managed }: ServingNode): NonNullable<ServingNode['managed']> {
  if (managed === undefined) throw new ConcordError('UNSUPPORTED', 'no plugin manages the members here')
  return managed
}

async function changes(
  { changeLog }: ServingNode,
  { through, offset }: PeerCall & { readonly kind: 'changes' },
): Promise<Uint8Array> {
  if (changeLog === undefined) throw new ConcordError('PLUGIN_NOT_ENABLED', 'no change log is kept here')
  const { block, bytes } = await changeLog.blockWith(through)
  const piece = bytes.subarray(offset, offset + PIECE_BYTES)
  return encodeChanges({ ...storedBlock(block, bytes), piece })
}
