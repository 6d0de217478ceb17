/**
 * The basic types of Raft, the algorithm by which the nodes agree on one log of commands. The names follow Figure 3.1
 * of the Raft thesis, and numbers such as 4.3 are its sections. The algorithm in this folder, the "core", does no I/O.
 * It returns what to send, write and apply as a `Ready`.
 *
 * The "voters" among the members elect a leader, while "learners" only receive the log. The leader appends entries, and
 * sends them to the other members. An entry is "durable" when it is on this node's disk, and "committed" when a quorum
 * of the voters has stored it for good. A "snapshot" holds the state after some entry, so that the log up to that entry
 * can be deleted ("compacted").
 *
 * Each entry is stamped with "cluster time", the clock by which keys expire. Each leader continues that clock from the
 * previous one (clock.ts).
 *
 * Voters that have just heard from the leader refuse to elect another one for a while. That gives the leader a "lease",
 * a time in which it may answer reads without asking the other nodes.
 *
 * `Index` and `Term` are plain aliases of `number`. Where both are needed they travel as an `EntryId`, so that they are
 * not mixed up.
 */

/**
 * Identifies a member, as `name/incarnation`. The incarnation tells apart members that have had the same name, such as
 * a node and its replacement. An id is never reused, and votes are counted by id, not by name.
 */
export type NodeId = string

/** The number of an election term, from 1. Term 0 means "before the first election". A term has at most one leader. */
export type Term = number

/** Position of an entry in the log, from 1; 0 is "none". */
export type Index = number

export interface EntryId {
  readonly index: Index
  readonly term: Term
}

/** Clock readings at an input. The core has no clock: time comes with every input. */
export interface Time {
  /** Milliseconds of a monotonic clock. */
  readonly monotonicMs: number
  /**
   * Milliseconds since 1970 UTC. This clock may jump. It is recorded in entries for people to read, and is compared
   * only with other readings of the same clock.
   */
  readonly wallMs: number
}

/** A `noop` is the empty entry with which a leader begins its term. A `membership` entry changes the members. */
export type EntryKind = 'noop' | 'commands' | 'membership'

/** One log entry. Its content is opaque to the core, except for a membership. */
export interface Entry {
  readonly index: Index
  readonly term: Term
  readonly kind: EntryKind
  /** Cluster time in milliseconds, set by the leader; never decreases along the log. */
  readonly clusterTime: number
  /** The leader's wall clock when it appended the entry, for people to read. */
  readonly wallTime: number
  /** Encoded commands; empty unless `kind` is `commands`. */
  readonly data: Uint8Array
  /** Set if a start has left the data on disk, to save memory. `data` is then empty, and this is its real length. */
  readonly unloadedBytes?: number | undefined
  /** Present exactly when `kind` is `membership`. */
  readonly membership?: Membership | undefined
}

/** The first entry of a term in a log. Its clock readings identify the election that began the term. */
export type TermStart = Pick<Entry, 'index' | 'term' | 'clusterTime' | 'wallTime'>

/**
 * What a node knew to be committed. The record is kept across restarts, so that the node can apply those entries
 * without a leader, and can recognize a leader whose log contradicts them (committed-conflict.ts).
 */
export interface CommitRecord {
  /** A committed entry that was durable on this node. Its index and term are 0 if there is none. */
  readonly entry: EntryId
  /** The starts of the latest committed terms, ascending. */
  readonly termStarts: readonly TermStart[]
}

export interface MemberInfo {
  readonly name: string
  readonly incarnation: string
  /**
   * The `host:port` at which other nodes reach this member. Empty on a single node, which does not listen for peers.
   */
  readonly address: string
  /** Marks a learner that is not made a voter automatically. Only an operator promotes it. */
  readonly staysLearner?: true | undefined
}

/**
 * The members of the cluster as of some entry. While the set of voters is being changed, `outgoing` is not empty and
 * the membership is called "joint" (4.3). A decision then needs a majority of `voters` and a majority of `outgoing`.
 */
export interface Membership {
  readonly voters: readonly NodeId[]
  /** While joint, the previous voters. */
  readonly outgoing: readonly NodeId[]
  readonly learners: readonly NodeId[]
  readonly members: Readonly<Record<NodeId, MemberInfo>>
  /** The last 256 ids that were removed from the cluster, oldest first. These ids may never be members again. */
  readonly removed: readonly NodeId[]
}

/**
 * What a node must remember across a crash, apart from its log. It must be on disk before any answer that depends on it
 * is sent. Otherwise a node could forget its vote, and vote twice in one term.
 */
export interface HardState {
  readonly term: Term
  readonly votedFor: NodeId | null
  /** Absent until this node has heard from a leader. */
  readonly wallMark?: WallMark | undefined
}

/**
 * Records how a node's own wall clock relates to cluster time, so that the node can estimate cluster time after a
 * restart. It is never sent to peers, because their wall clocks differ.
 */
export interface WallMark {
  /** Cluster time minus the wall clock, in milliseconds. */
  readonly offsetMs: number
  /** Term of the leader that cluster time came from. */
  readonly term: Term
}

/**
 * Describes the last entry that a snapshot covers, and the membership at that entry. Index 0 stands for the "founding
 * state", which is the state of a new cluster before its first entry.
 */
export interface SnapshotMeta {
  readonly index: Index
  readonly term: Term
  readonly clusterTime: number
  readonly wallTime: number
  readonly membership: Membership
}

/** The settings of one node's core. All are positive; `leaseMs + driftMs <= electionTimeoutMs`. */
export interface RaftConfig {
  readonly id: NodeId
  /**
   * How long a node normally waits without a leader before it starts an election. Each actual wait is random: at least
   * this long, and less than twice as long. The wait is shorter if the leader's process seems to have ended.
   */
  readonly electionTimeoutMs: number
  /** Interval of a leader's heartbeats; well below `electionTimeoutMs`. */
  readonly heartbeatMs: number
  /**
   * The longest time between the heartbeats of an idle ("quiet") leader, which sends fewer of them (quiet.ts). Must be
   * well below `electionTimeoutMs`. By default a leader is never quiet.
   */
  readonly quietMs?: number | undefined
  /** The upper bound on a lease. A lease begins when the leader sends heartbeats that a quorum then answers (6.4.1). */
  readonly leaseMs: number
  /**
   * The longest `leaseMs` that this node may have used before it was started. The node grants no votes for that long
   * after its start, because a lease that it confirmed earlier may still be running. Like `leaseMs`, this is in whole
   * milliseconds. The default is `leaseMs`.
   */
  readonly promisedMs?: number | undefined
  /**
   * The upper bound on how far the monotonic clocks of two nodes drift apart during one lease. Voters wait this long in
   * addition to the lease.
   */
  readonly driftMs: number
  /** The size limit for the entries in one AppendEntries message. A larger entry is sent alone. */
  readonly maxMessageBytes: number
  /**
   * The leader stops sending to a follower once this many bytes of entries await its acknowledgement. The last message
   * may exceed the limit.
   */
  readonly inflightBytes: number
  /** The size limit for the entries in one write to disk (a `Persist`). A larger entry is written alone. */
  readonly maxPersistBytes: number
  /** The size limit for the entries that one `Ready.committed` hands out to be applied. A larger entry comes alone. */
  readonly maxReadyBytes: number
  /**
   * The size limit for a leader's uncommitted entries; 64 MiB by default. A proposal that would exceed it is refused.
   * But if nothing is uncommitted, a proposal of any size is accepted.
   */
  readonly maxUncommittedBytes?: number | undefined
  /**
   * How many bytes of entries stay in the log although the newest snapshot covers them. A follower that is a little
   * behind can then get these entries instead of the whole snapshot.
   */
  readonly retainBytes: number
  /**
   * How many bytes of applied entries keep their data in memory, for followers that are a little behind. May be 0.
   * Older entries are read back from disk, through `Ready.entryReads`. By default all entries stay in memory until they
   * are compacted.
   */
  readonly cacheBytes?: number | undefined
  /** Seed of the randomized timeouts: any 32-bit number. */
  readonly seed: number
}

/** The most that a leader may keep of the entries that its snapshot covers, for followers that catch up by a snapshot. */
export interface CatchUpRoom {
  /** The size of these entries. */
  readonly logBytes: number
  /** The memory that they take. This is less than their size if their data is only on disk. */
  readonly memoryBytes: number
}

/** The data on this node's disk when it started. */
export interface Recovered {
  readonly hardState: HardState
  /** The newest durable snapshot; the founding state (index 0) when there is none. */
  readonly snapshot: SnapshotMeta
  /**
   * The log, in ascending order and without gaps. Its first index is at most `snapshot.index + 1`, and may be lower.
   */
  readonly entries: readonly Entry[]
  /**
   * True if entries that this node has acknowledged may be missing from the end of its log. That can happen after a
   * power failure, if writes were acknowledged before they were synced. The node then grants no vote and does not
   * campaign until it has caught up with a leader. The only voter of a cluster ignores this.
   */
  readonly tailInDoubt?: boolean | undefined
  /**
   * What `commitRecord` returned before the restart, preferably its latest result. Parts that do not fit the log are
   * ignored.
   */
  readonly committed?: CommitRecord | undefined
}
