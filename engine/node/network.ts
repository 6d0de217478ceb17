/** The calls and messages that a node exchanges with its peers. */
import { ConcordError } from '../../core/errors.ts'
import type { ConfirmedVersions, PeerStats, Transport } from '../ports.ts'
import type { NodeId } from '../../core/raft/index.ts'
import type { AuthorizedCall } from './replicated-log.ts'

export interface Network extends Pick<Transport, 'send' | 'call' | 'hasEntriesInTransit'> {
  /** On the leader: admits the empty node at an address, and resolves with its id. */
  invite(address: string, call: AuthorizedCall): Promise<NodeId>
  /** Statistics of the connections to the members; for metrics. */
  readonly peerStats: readonly PeerStats[]
  /** While this node belongs to no cluster, abstains, or has long been without a leader: what it waits for, in words, or why it was refused. */
  readonly waitsFor: string | undefined
  /** The node must neither campaign nor vote. Default false. */
  readonly abstains?: boolean
  /** The node must not campaign. Default false. */
  readonly staysFollower?: boolean
  /**
   * Whether the node's next revisions may have been used before. The node is then not ready, holds its commands, and serves
   * no follower. Default false.
   */
  readonly isBelowFloor?: boolean
  /** What is known of the other members' runs (engine/raft-driver/cluster/member-history.ts). Absent without peers. */
  readonly history?: {
    runOf(id: NodeId): string | undefined
    versionsOf(id: NodeId): ConfirmedVersions | undefined
    confirmed(id: NodeId, run: string, versions: ConfirmedVersions): void
  }
  /** For `status().unsafe`. */
  readonly unsafe?: readonly string[]
  /** Why a peer has refused this node's data, in words, until that peer or a leader admits it. */
  readonly dataRefusal?: string | undefined
}

const ALONE = 'this node is configured without peers'

export const noPeers: Network = {
  peerStats: [],
  waitsFor: undefined,
  send: () => {},
  call: () => Promise.reject(new ConcordError('NO_LEADER', ALONE)),
  invite: () => Promise.reject(new ConcordError('CHANGE_REFUSED', ALONE, { retryable: false })),
}
