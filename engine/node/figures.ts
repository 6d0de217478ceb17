/**
 * Collects a node's statistics ("figures") for metrics. Plugins read them with `ctx.figures()`.
 *
 * The figures cost little while nobody reads them. Apart from a few counters, they are computed on request from what
 * the node keeps anyway, and no other member is asked. `figuresOf` computes most of `NodeFigures`. The sections `calls`
 * and `transactions` are added elsewhere.
 *
 * A member is a voter, or a learner, which receives the log but does not vote. On PostgreSQL, the members are
 * processes. A lease is a period in which the leader knows that no other node can lead, so that it can answer reads
 * without asking the voters. The change log is the history that watches read.
 */
import { isPluginSpace, memoryOf } from '../../core/machine/index.ts'
import type { PeerStats } from '../ports.ts'
import type { Membership, NodeId, PeerStatus } from '../../core/raft/index.ts'
import type { NodeState } from './node-state.ts'
import type { LogFigures, LogStatus } from './replicated-log.ts'

/**
 * A member as this node sees it now. Only a leader knows `lagEntries`, `heardAgoMs` and `isCaughtUp`, so they are null
 * on other nodes. If the member is this node itself, `lagEntries` and all fields below it are null.
 */
export interface MemberFigures {
  /** The member's id, in the form `name/incarnation`, as in `Member`. */
  readonly id: string
  /** The `node.id` in the member's config. */
  readonly name: string
  /** The member's role in the cluster's membership. */
  readonly role: 'voter' | 'learner' | 'process'
  /** Whether the member is this node. */
  readonly isSelf: boolean
  /** Whether the member leads, as far as this node knows. */
  readonly isLeader: boolean
  /** Entries of the leader's log that are not durable on the member yet. */
  readonly lagEntries: number | null
  /** The time since the member last answered this leader, in ms. */
  readonly heardAgoMs: number | null
  /**
   * Whether the member answers, and lags behind the committed log by less than an election timeout. A learner must meet
   * this condition to become a voter.
   */
  readonly isCaughtUp: boolean | null
  /** Whether this node has a connection to it. */
  readonly isConnected: boolean | null
  /** Round trip of the latest ping, in ms; null before the first. */
  readonly roundTripMs: number | null
  /** Bytes that wait to be sent to it. */
  readonly queuedBytes: number | null
  /** Bytes sent to the member since this node started. */
  readonly sentBytes: number | null
  /** Bytes received from the member since this node started. */
  readonly receivedBytes: number | null
  /** Messages dropped since this node started, because there was no connection to the member or its queue was full. */
  readonly droppedMessages: number | null
  /** How often the connection to the member was established again since this node started. */
  readonly reconnects: number | null
}

/** A node's statistics. A field marked "Total" counts from the start of the node. The others show the present state. */
export interface NodeFigures {
  /** The node's part in the consensus. Indexes are those of the log. */
  readonly raft: {
    readonly role: LogStatus['role']
    readonly term: number
    /** The leader's id; null when none is known. */
    readonly leader: string | null
    /** `status().ready`. */
    readonly isReady: boolean
    /** Total: how often the known leader has changed. Learning of the first leader counts as a change. */
    readonly leaderChanges: number
    /**
     * The intended number of voters: `cluster.voters`, or its default. Null if the number is left to a plugin that
     * manages the members, and on PostgreSQL.
     */
    readonly wantedVoters: number | null
    /**
     * Lists of voters' ids. A write needs a majority of each list. There is one list, except during a change of the
     * voters: then the new voters are followed by the old ones. On PostgreSQL there is none.
     */
    readonly voterSets: readonly (readonly string[])[]
    readonly commitIndex: number
    readonly appliedIndex: number
    readonly lastIndex: number
    readonly snapshotIndex: number
    /** The number of commands (encoded writes) from this node's callers that are not applied yet. */
    readonly pendingCommands: number
    /** The size of the pending commands in bytes. */
    readonly pendingBytes: number
    /**
     * Totals: the commands that this node has proposed, for callers, for plugins or for itself. Each is counted by the
     * outcome that was known when its caller was answered.
     */
    readonly proposals: {
      readonly applied: number
      /** Commands that never entered the log, or that were refused when their entry was applied. */
      readonly notApplied: number
      /** Commands that may have taken effect: a deadline passed, or a connection or the leader was lost. */
      readonly unknown: number
    }
    /**
     * Total: how often this node's lease expired while it led. Until it has a new lease, each read waits for a round of
     * heartbeats.
     */
    readonly leaseLapses: number
  }
  /** Reads that could not be answered at once. */
  readonly reads: {
    /** Reads that wait for the leader to confirm them, or for this node to apply more of the log. */
    readonly pending: number
    /** Total: reads for which the leader had to confirm that it still leads (Raft's ReadIndex). */
    readonly confirmed: number
    /**
     * Total: the part of `confirmed` that a lease would have spared. These reads had the consistency `leader`, and
     * arrived while this node led but had no lease.
     */
    readonly withoutLease: number
  }
  /** Voters, then learners; empty while the node belongs to no cluster. */
  readonly members: readonly MemberFigures[]
  /** This node's applied state. */
  readonly store: {
    readonly revision: number
    /** The number of users' keys, without plugins' keys. An expired key counts until it is deleted. */
    readonly keys: number
    /** Keys of each plugin, by its name. */
    readonly pluginKeys: Readonly<Record<string, number>>
    /**
     * Bytes of memory for the values and the tables of keys, of users and plugins together. This excludes the strings
     * of the keys, and V8's own overhead.
     */
    readonly memoryBytes: number
    /** The part of `memoryBytes` that the values take. */
    readonly valueBytes: number
  }
  /** The estimated memory of the data, and its limits. Each limit is the lowest among the members. */
  readonly memory: LogStatus['memory']
  /** The log, and the directory that it is in. */
  readonly log: {
    /** The number of entries that the log still holds, and so can send to members that are behind. */
    readonly entries: number
    /** The bytes that these entries take in memory. The older ones among them have their data only on disk. */
    readonly memoryBytes: number
    /** The bytes of the entries on disk. With `storage: 'memory'`, this field and the three below are null. */
    readonly diskBytes: number | null
    /** The size of the newest snapshot in bytes, or 0 if there is none. */
    readonly snapshotBytes: number | null
    /**
     * The free and the total bytes of the volume that holds `storage.dir`, as measured by this call or an earlier one.
     * Both are null if the volume reports no sizes.
     */
    readonly volumeFreeBytes: number | null
    readonly volumeBytes: number | null
  }
  /** The change log; null when no plugin keeps one. */
  readonly changes: {
    /** The change log can supply all changes after this revision. */
    readonly oldest: number
    readonly bytes: number
  } | null
  /** Calls of all operations at this node, open streams included. */
  readonly calls: {
    /**
     * Calls that have not ended. A call is counted only if, when it began, someone was listening to the telemetry
     * events about calls.
     */
    readonly underWay: number
  }
  /** Transactions that run on this node. A client's transaction function runs in the client, and is not counted. */
  readonly transactions: {
    /**
     * Total: how often a transaction or a conditional write had to run again, because another call had changed what it
     * had read.
     */
    readonly reruns: number
    /** Transactions that wait for the lock on a key. */
    readonly waiting: number
  }
}

/** The figures that `NodeState` does not show, because they depend on whether Raft or PostgreSQL keeps the log. */
interface ReplicationFacts {
  /** The entries after this index are in the log, and take `logBytes` of memory. */
  readonly baseIndex: number
  readonly logBytes: number
  readonly leaseLapseCount: number
  /** Undefined on PostgreSQL. */
  readonly membership?: Membership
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
      voterSets: voterSetsOf(facts),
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

function wantedVotersOf({ ports, limits: { autopilot, voters } }: NodeState): number | null {
  if (ports.network === undefined) return null
  return autopilot === undefined ? voters : (autopilot.wantedVoters ?? null)
}

function voterSetsOf({ membership }: ReplicationFacts): string[][] {
  if (membership === undefined) return []
  const { voters, outgoing } = membership
  return outgoing.length === 0 ? [[...voters]] : [[...voters], [...outgoing]]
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
