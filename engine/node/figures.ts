/**
 * The figures of a node, for metrics. They are read on request, from what the node keeps anyway: only a few
 * totals are counted for them, without a request to any other member.
 */
import { isPluginSpace, memoryOf } from '../../core/machine/index.ts'
import type { PeerStats } from '../ports.ts'
import type { NodeId, PeerStatus } from '../../core/raft/index.ts'
import type { NodeState } from './node-state.ts'
import type { LogFigures, LogStatus } from './replicated-log.ts'

/**
 * A member as this node sees it now. Figures that only a leader has are null on other nodes; for this node
 * itself all of these are null.
 */
export interface MemberFigures {
  /** As in `Member`: `name/incarnation`. */
  readonly id: string
  /** As in its config: `node.id`. */
  readonly name: string
  /** In the membership. */
  readonly role: 'voter' | 'learner' | 'process'
  /** It is this node. */
  readonly isSelf: boolean
  /** As far as this node knows. */
  readonly isLeader: boolean
  /** Entries of the leader's log that are not durable on the member yet. */
  readonly lagEntries: number | null
  /** Since its last answer to this leader, in ms. */
  readonly heardAgoMs: number | null
  /** It answers, and is less than an election timeout behind the committed log, as a new voter must be. */
  readonly isCaughtUp: boolean | null
  /** Whether this node has a connection to it. */
  readonly isConnected: boolean | null
  /** Round trip of the latest ping, in ms; null before the first. */
  readonly roundTripMs: number | null
  /** Bytes that wait to be sent to it. */
  readonly queuedBytes: number | null
  /** Since the start of this node. */
  readonly sentBytes: number | null
  /** Since the start of this node. */
  readonly receivedBytes: number | null
  /** Since the start of this node: not sent, since there was no connection or the queue was full. */
  readonly droppedMessages: number | null
  /** Since the start of this node: connections after the first. */
  readonly reconnects: number | null
}

/** Totals are since the start of the node; everything else is as it is now. */
export interface NodeFigures {
  /** The node's part in the consensus. Indexes are those of the log. */
  readonly raft: {
    readonly role: LogStatus['role']
    readonly term: number
    /** The leader's id; null when none is known. */
    readonly leader: string | null
    /** `status().ready`. */
    readonly isReady: boolean
    /** Total: how often this node has learned of another leader, or the first one. */
    readonly leaderChanges: number
    /** `cluster.voters`, or its default; null if that is left to a plugin that manages the members, and on PostgreSQL. */
    readonly wantedVoters: number | null
    readonly commitIndex: number
    readonly appliedIndex: number
    readonly lastIndex: number
    readonly snapshotIndex: number
    /** Commands from callers of this node that are not applied yet, and their bytes. */
    readonly pendingCommands: number
    readonly pendingBytes: number
    /**
     * Totals: commands from this node, including those of its plugins and its own, by their outcome when
     * their callers were answered.
     */
    readonly proposals: {
      readonly applied: number
      /** Refused when they were applied, or never in the log. */
      readonly notApplied: number
      /** They may have taken effect: a deadline passed, or a connection or the leader was lost. */
      readonly unknown: number
    }
    /**
     * Total: leases that expired while this node led. Until the next one, each read waits for a round of
     * heartbeats.
     */
    readonly leaseLapses: number
  }
  /** Reads that could not be answered at once. */
  readonly reads: {
    /** Reads that wait for the leader to confirm them, or for this node to reach a state. */
    readonly pending: number
    /** Total: reads that the leader had to confirm (ReadIndex). */
    readonly confirmed: number
    /**
     * Total: of those, reads at level `leader` on the node that leads, because it had no lease when they
     * arrived.
     */
    readonly withoutLease: number
  }
  /** Voters, then learners; empty while the node belongs to no cluster. */
  readonly members: readonly MemberFigures[]
  /** This node's applied state. */
  readonly store: {
    readonly revision: number
    /** Keys of users, without those of plugins; a due key counts until it is deleted. */
    readonly keys: number
    /** Keys of each plugin, by its name. */
    readonly pluginKeys: Readonly<Record<string, number>>
    /** Memory for values and the table of keys, of all spaces; without the strings of the keys and V8's own share. */
    readonly memoryBytes: number
    /** The part of it that the values take. */
    readonly valueBytes: number
  }
  /** The estimated memory of the data, and the quotas of the smallest member. */
  readonly memory: LogStatus['memory']
  /** The log, and the directory that it is in. */
  readonly log: {
    /** Entries that can be sent to members that are behind. */
    readonly entries: number
    /** What they take in memory; the data of older ones is only on disk. */
    readonly memoryBytes: number
    /** Entries on disk, in bytes; null with `storage: 'memory'`, as the rest of this. */
    readonly diskBytes: number | null
    /** The newest snapshot; 0 without one. */
    readonly snapshotBytes: number | null
    /** The volume of `storage.dir`, as measured by this call or an earlier one. Both are null if it reports no sizes. */
    readonly volumeFreeBytes: number | null
    readonly volumeBytes: number | null
  }
  /** The change log; null when no plugin keeps one. */
  readonly changes: {
    /** The least revision after which changes can be read. */
    readonly oldest: number
    readonly bytes: number
  } | null
  /** Calls of all operations at this node, open streams included. */
  readonly calls: {
    /** Calls that have not ended, of those that began while call events had listeners. */
    readonly underWay: number
  }
  /** Of calls made at this node: a transaction function of a client runs in the client. */
  readonly transactions: {
    /** Total: runs of transactions and conditional writes that had to be repeated, since another call had changed what they read. */
    readonly reruns: number
    /** Transactions that wait for their turn at a key. */
    readonly waiting: number
  }
}

/** What only the implementation of the log knows. */
interface ReplicationFacts {
  /** The entries after this index are in the log, and take `logBytes` of memory. */
  readonly baseIndex: number
  readonly logBytes: number
  readonly leaseLapseCount: number
  /** The followers; empty on a node that does not lead. */
  readonly peers: readonly Pick<PeerStatus, 'id' | 'matchIndex' | 'heardAtMs' | 'caughtUp'>[]
}

export function figuresOf(node: NodeState, facts: ReplicationFacts): LogFigures {
  const { machine, ports } = node
  const { changeLog } = ports
  const { tally: proposals, count, queuedBytes } = node.proposals
  const log = node.status()
  const disk = ports.log?.usage?.()
  const { role, term, leader, ready, commitIndex, appliedIndex, lastIndex, snapshotIndex } = log
  const { baseIndex, logBytes, leaseLapseCount } = facts
  return {
    raft: {
      role,
      term,
      leader,
      isReady: ready,
      leaderChanges: node.leader.changes,
      wantedVoters: wantedVotersOf(node),
      commitIndex,
      appliedIndex,
      lastIndex,
      snapshotIndex,
      pendingCommands: count,
      pendingBytes: queuedBytes,
      proposals: { applied: proposals.applied, notApplied: proposals.notApplied, unknown: proposals.unknown },
      leaseLapses: leaseLapseCount,
    },
    reads: node.reader.figures,
    members: membersOf(node, log, facts),
    store: {
      revision: machine.revision,
      keys: machine.users.count,
      pluginKeys: Object.fromEntries(
        [...machine.spaceIds]
          .filter(([name]) => isPluginSpace(name))
          .map(([plugin, id]) => [plugin, machine.spaces.get(id)?.count ?? 0]),
      ),
      ...memoryOf(machine),
    },
    memory: log.memory,
    log: {
      entries: lastIndex - baseIndex,
      memoryBytes: logBytes,
      diskBytes: disk?.logBytes ?? null,
      snapshotBytes: disk?.snapshotBytes ?? null,
      volumeFreeBytes: disk?.totalBytes ? disk.freeBytes : null,
      volumeBytes: disk?.totalBytes || null,
    },
    changes: changeLog ? { oldest: changeLog.range.oldest, bytes: changeLog.sizeBytes } : null,
  }
}

function wantedVotersOf({ ports, limits: { managed, voters } }: NodeState): number | null {
  if (ports.network === undefined) return null
  return managed === undefined ? voters : (managed.wantedVoters ?? null)
}

function membersOf(node: NodeState, log: LogStatus, { peers: followers }: ReplicationFacts): MemberFigures[] {
  const nowMs = node.nowMs()
  const connections = new Map<NodeId, PeerStats>(node.ports.network?.peerStats.map((peer) => [peer.id, peer]))
  const progress = new Map(followers.map((follower) => [follower.id, follower]))
  return log.members.map(({ id, name, role, leader }) => {
    const connection = connections.get(id)
    const follower = progress.get(id)
    return {
      id,
      name,
      role,
      isSelf: id === node.id,
      isLeader: leader,
      lagEntries: follower === undefined ? null : log.lastIndex - follower.matchIndex,
      heardAgoMs: follower === undefined ? null : Math.max(0, nowMs - follower.heardAtMs),
      isCaughtUp: follower?.caughtUp ?? null,
      isConnected: connection?.connected ?? null,
      roundTripMs: connection?.rttMs ?? null,
      queuedBytes: connection?.queuedBytes ?? null,
      sentBytes: connection?.sentBytes ?? null,
      receivedBytes: connection?.receivedBytes ?? null,
      droppedMessages: connection?.dropped ?? null,
      reconnects: connection?.reconnects ?? null,
    }
  })
}
