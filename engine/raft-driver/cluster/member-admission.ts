/**
 * Admits nodes with an empty directory to the cluster: as learners, under a name that no other node uses. How
 * a node finds a cluster to join is in bootstrap.ts.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { Founding, NodeDescriptor } from '../../ports.ts'
import { addLearner, type Membership, type NodeId } from '../../../core/raft/index.ts'
import { idOf } from '../../helpers/address.ts'
import {
  decodeJoin,
  decodeNodeInfo,
  decodeConfirmation,
  encodeJoinRequest,
  type JoinRequest,
} from '../peers/join-messages.ts'
import type { ChangeRequest } from '../../node/admin.ts'
import type { Network } from '../../node/network.ts'
import type { PeeringNode, PeeringParts } from '../peers/peering.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'

/** How long a joining node waits for the leader. */
const JOIN_MS = 5000
/** A member that does not answer within this time counts as silent when a node of the same name joins. */
const NAMESAKE_MS = 500

export class MemberAdmission {
  readonly #parts: Pick<PeeringParts, 'identity' | 'replaceAfterMs' | 'report'>
  readonly #node: PeeringNode
  readonly #network: Pick<Network, 'call'>

  constructor(
    parts: Pick<PeeringParts, 'identity' | 'replaceAfterMs' | 'report'>,
    node: PeeringNode,
    network: Pick<Network, 'call'>,
  ) {
    this.#parts = parts
    this.#node = node
    this.#network = network
  }

  /** A node with an empty directory gets the log first; the policy decides whether it becomes a voter. */
  async admit(node: NodeDescriptor, passedOn: boolean): Promise<Founding> {
    const { founding, clusterId } = this.#parts.identity
    if (clusterId === '' || founding === null)
      throw new ConcordError('NOT_READY', 'this node belongs to no cluster')
    const deadline = { deadlineMs: this.#node.nowMs() + JOIN_MS }
    if (this.#node.leads) await this.#addLearner(node, deadline, this.#parts.replaceAfterMs)
    else if (!passedOn) await this.#forward(node, deadline)
    else throw new ConcordError('NOT_LEADER', 'the node that received the request is not the leader')
    return founding
  }

  /**
   * Adds an empty node that need not know where the cluster is. Asking again is safe: steps that are done are
   * recognized.
   *
   * @throws `CHANGE_REFUSED` - the node there is about to found a cluster. `CANNOT_CONNECT` - no node answers
   * there, or it is of another cluster. `IDENTITY_MISMATCH` - a member that answers has its name.
   */
  async invite(address: string, deadline: CallDeadline): Promise<NodeId> {
    const { founding, clusterId } = this.#parts.identity
    if (clusterId === '' || founding === null)
      throw new ConcordError('NOT_READY', 'this node belongs to no cluster')
    const ask = (request: JoinRequest): Promise<Uint8Array> =>
      this.#network.call({ address }, encodeJoinRequest(request), deadline)
    const info = decodeNodeInfo(await ask({ kind: 'who' }))
    if (info.clusterId === null && info.founding !== null) {
      const why = `${info.name} at ${address} has accepted to found another cluster`
      throw new ConcordError('CHANGE_REFUSED', why, { details: { reason: 'otherCluster' } })
    }
    await this.#addLearner(info, deadline, 0)
    if (info.clusterId === null) decodeConfirmation(await ask({ kind: 'welcome', founding }))
    return idOf(info)
  }

  /**
   * A member of the same name that answers a request sent after the new node's request is running at the
   * same time. So the new node is not its next incarnation, which can only start when the old one has ended,
   * but another node with that name. A member that does not answer may be restarting: a node at another
   * address waits until that member has been silent for `silentMs`.
   */
  async #addLearner(node: NodeDescriptor, deadline: CallDeadline, silentMs: number): Promise<void> {
    const { members } = this.#node.consensus.membership
    const namesakes = namesakesOf(node, members)
    if (!Object.hasOwn(members, idOf(node))) {
      const answers = await Promise.all(namesakes.map((other) => this.#answers(other)))
      const living = namesakes.find((_, at) => answers[at])
      if (living !== undefined) throw this.#nameTaken(node, living, members[living]!.address)
      for (const other of namesakes) this.#checkSilent(node, other, silentMs)
    }
    await this.#node.changes.change(requestToJoin(node, namesakes), deadline)
  }

  async #answers(id: NodeId): Promise<boolean> {
    if (id === idOf(this.#parts.identity)) return true
    const deadline = { deadlineMs: this.#node.nowMs() + NAMESAKE_MS }
    try {
      decodeNodeInfo(await this.#network.call(id, encodeJoinRequest({ kind: 'who' }), deadline))
      return true
    } catch {
      return false
    }
  }

  /**
   * @throws `NOT_READY` - a member of the same name at another address may return; a later request may
   * succeed.
   */
  #checkSilent(node: NodeDescriptor, member: NodeId, silentMs: number): void {
    const { consensus } = this.#node
    const address = consensus.membership.members[member]?.address
    if (address === undefined || address === node.address) return
    const nowMs = this.#node.nowMs()
    const leftMs = silentMs - (nowMs - (consensus.heardAtMs(member) ?? nowMs))
    if (leftMs <= 0) return
    // Rounded, because it is asked for, and reported, repeatedly.
    const left = `${Math.ceil(leftMs / 10_000) * 10} s`
    const message = `${idOf(node)} at ${node.address} cannot join yet: the name ${node.name} belongs to ${member} at ${address}, which may return. It is admitted when that member has been silent for another ${left} at most, or after \`npx concord-kv member add ${node.address}\` on the machine of a member`
    throw new ConcordError('NOT_READY', message)
  }

  #nameTaken(node: NodeDescriptor, living: NodeId, address: string): ConcordError {
    const message = `${idOf(node)} at ${node.address} cannot join: the name ${node.name} belongs to ${living} at ${address}, which is running. Give it a node.id of its own, or stop the other node and start it again`
    this.#parts.report({ kind: 'refused', message, address: node.address, peer: idOf(node) })
    return new ConcordError('IDENTITY_MISMATCH', message)
  }

  /** One hop, to the leader (H30). */
  async #forward(node: NodeDescriptor, deadline: CallDeadline): Promise<void> {
    const { leader } = this.#node.status()
    if (leader === null) throw new ConcordError('NO_LEADER', 'no leader is known')
    decodeJoin(
      await this.#network.call(leader, encodeJoinRequest({ kind: 'join', node, passedOn: true }), deadline),
    )
  }
}

const namesakesOf = ({ name }: NodeDescriptor, members: Membership['members']): NodeId[] =>
  Object.keys(members).filter((id) => members[id]!.name === name)

/**
 * @param replaceable the members of its name that it may replace.
 * @throws `NODE_REMOVED` - its id was a member once, and never is again. `NOT_READY` - another node of its
 * name has joined meanwhile; a retry is checked against that one.
 */
function requestToJoin(node: NodeDescriptor, replaceable: readonly NodeId[]): ChangeRequest {
  const id = idOf(node)
  return (current) => {
    const { members, removed } = current.membership
    if (Object.hasOwn(members, id)) return undefined
    const another = namesakesOf(node, members).find((other) => !replaceable.includes(other))
    if (another !== undefined) {
      throw new ConcordError('NOT_READY', `${id} cannot join yet: ${another} has just joined under its name`)
    }
    if (removed.includes(id)) {
      throw new ConcordError(
        'NODE_REMOVED',
        `${id} was removed from the cluster; start it on an empty directory`,
      )
    }
    const { name, incarnation, address } = node
    return addLearner(current, id, { name, incarnation, address })
  }
}
