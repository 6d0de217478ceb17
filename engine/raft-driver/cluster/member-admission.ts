/**
 * Adds a new node, one with an empty data directory, to an existing cluster. Either the node asks to join (`admit`), or
 * an operator names its address (`invite`). The node becomes a "learner", a member that receives the log but has no
 * vote. It is given the cluster's "founding", the record of the cluster's id and first voters. bootstrap.ts is the new
 * node's side of this.
 *
 * The difficulty is that the node's name may be in use. A node's id consists of its name and its "incarnation", which
 * is generated with its data directory. A "namesake" is a member with the same name as the new node. Suppose that n2/b
 * asks to join while n2/a is a member. Perhaps n2 has lost its disk, and n2/b should replace n2/a. Or two nodes were
 * given the same name by mistake. To tell these cases apart, the leader calls n2/a:
 *
 * - If n2/a answers, both nodes are running, so n2/b is refused.
 * - If n2/a is silent and has the same address as n2/b, then n2/b is admitted at once.
 * - If n2/a is silent and has another address, it may only be restarting. So n2/b is refused until n2/a has been silent
 *   for `replaceAfterMs`. An invitation skips this wait.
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
/** How long a namesake has to answer before it counts as silent. */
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

  /**
   * Handles a node's request to join, and resolves with the cluster's founding once the node is a member. A member that
   * does not lead passes the request on to the leader. Whether the node later gets a vote is decided elsewhere.
   *
   * @param passedOn whether another member has passed the request on already. It is then not passed on again.
   */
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
   * Adds the empty node at `address`, and then tells it that it is a member. So the node need not know where the
   * cluster is. It is safe to repeat an invitation, because steps that are done already are skipped.
   *
   * @throws `CHANGE_REFUSED` - the node at that address is about to found a cluster. `CANNOT_CONNECT` - no node answers
   *   there, or the node belongs to another cluster. `IDENTITY_MISMATCH` - a running member has the node's name.
   */
  async invite(address: string, deadline: CallDeadline): Promise<NodeId> {
    const { founding, clusterId } = this.#parts.identity
    if (clusterId === '' || founding === null)
      throw new ConcordError('NOT_READY', 'this node belongs to no cluster')
    const ask = (request: JoinRequest): Promise<Uint8Array> =>
      this.#network.call({ address }, encodeJoinRequest(request), deadline)
    const info = decodeNodeInfo(await ask({ kind: 'who' }))
    if (info.clusterId === null && info.founding !== null) {
      const message = `${info.name} at ${address} has accepted to found another cluster`
      throw new ConcordError('CHANGE_REFUSED', message, { details: { reason: 'otherCluster' } })
    }
    await this.#addLearner(info, deadline, 0)
    if (info.clusterId === null) decodeConfirmation(await ask({ kind: 'welcome', founding }))
    return idOf(info)
  }

  /**
   * Checks the node's namesakes, and then adds the node as a learner. The checks are skipped if the node is a member
   * already.
   *
   * An answer from a namesake proves that two nodes share the name. The new node was heard from before the call, so
   * both nodes are running at once. If the new node were the namesake restarted on an empty directory, the namesake's
   * process would have ended already.
   *
   * @param silentMs how long a namesake at another address must have been silent.
   */
  async #addLearner(node: NodeDescriptor, deadline: CallDeadline, silentMs: number): Promise<void> {
    const { members } = this.#node.consensus.membership
    const namesakes = namesakesOf(node, members)
    if (!Object.hasOwn(members, idOf(node))) {
      const answers = await Promise.all(namesakes.map((namesake) => this.#answers(namesake)))
      const living = namesakes.find((_, at) => answers[at])
      if (living !== undefined) throw this.#nameTaken(node, living, members[living]!.address)
      for (const namesake of namesakes) this.#checkSilent(node, namesake, silentMs)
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
   * Checks that the namesake `member` has the new node's address, or has been silent for `silentMs`.
   *
   * @throws `NOT_READY` - the namesake may still return. A later request may succeed.
   */
  #checkSilent(node: NodeDescriptor, member: NodeId, silentMs: number): void {
    const { consensus } = this.#node
    const address = consensus.membership.members[member]?.address
    if (address === undefined || address === node.address) return
    const nowMs = this.#node.nowMs()
    const leftMs = silentMs - (nowMs - (consensus.heardAtMs(member) ?? nowMs))
    if (leftMs <= 0) return
    // Round up to a multiple of 10 s, so that the message seldom changes. The joining node asks repeatedly, and reports
    // the message whenever it differs from the last one.
    const left = `${Math.ceil(leftMs / 10_000) * 10} s`
    const message = `${idOf(node)} at ${node.address} cannot join yet: the name ${node.name} belongs to ${member} at ${address}, which may return. It is admitted when that member has been silent for another ${left} at most, or after \`npx --no-install concord-kv member add ${node.address}\` on the machine of a member`
    throw new ConcordError('NOT_READY', message)
  }

  #nameTaken(node: NodeDescriptor, living: NodeId, address: string): ConcordError {
    const message = `${idOf(node)} at ${node.address} cannot join: the name ${node.name} belongs to ${living} at ${address}, which is running. Give it a node.id of its own, or stop the other node and start it again`
    this.#parts.report({ kind: 'refused', message, address: node.address, peer: idOf(node) })
    return new ConcordError('IDENTITY_MISMATCH', message)
  }

  /**
   * Passes a request to join on to the leader. `passedOn` keeps the request from going in circles (H30 in
   * docs/internals/hazards.md).
   */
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
 * Builds the request that adds the node as a learner. The request runs later, when the membership may have changed, so
 * it makes its own checks. It changes nothing if the node is a member by then.
 *
 * @param replaceable the namesakes that have been checked, and that the node may replace.
 * @throws `NODE_REMOVED` - the node's id was removed from the cluster, and a removed id is never used again.
 *   `NOT_READY` - another namesake has joined meanwhile. The node's next request is checked against that namesake.
 */
function requestToJoin(node: NodeDescriptor, replaceable: readonly NodeId[]): ChangeRequest {
  const id = idOf(node)
  return (current) => {
    const { members, removed } = current.membership
    if (Object.hasOwn(members, id)) return undefined
    const another = namesakesOf(node, members).find((namesake) => !replaceable.includes(namesake))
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
