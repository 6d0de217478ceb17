/**
 * The basic types of the consensus core, under their published names (Figure 3.1 of the Raft thesis).
 *
 * They are plain aliases: an `Index` and a `Term` are not confused, because they travel as an `EntryId` where
 * both are needed.
 */

/** One incarnation of a member: `name/incarnation`. Never reused, so votes count per incarnation. */
export type NodeId = string

/** Number of an election term, from 1; 0 is "before the first election". At most one leader in each. */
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
   * Milliseconds since 1970 UTC; may jump. Recorded in entries for people; compared only with other readings
   * of the same clock.
   */
  readonly wallMs: number
}

export type EntryKind = 'noop' | 'commands' | 'membership'

/** One log entry. Its content is opaque to the core, except for a membership. */
export interface Entry {
  readonly index: Index
  readonly term: Term
  readonly kind: EntryKind
  /** Cluster time in milliseconds, set by the leader; never decreases along the log. */
  readonly clusterTime: number
  /** The leader's wall clock when it appended the entry; for people. */
  readonly wallTime: number
  /** Encoded commands; empty unless `kind` is `commands`. */
  readonly data: Uint8Array
  /** Present exactly when `kind` is `membership`. */
  readonly membership?: Membership | undefined
}

/** The first entry of a term in a log. Its clock readings identify the election that began the term. */
export type TermStart = Pick<Entry, 'index' | 'term' | 'clusterTime' | 'wallTime'>

/** What a node knew as committed, kept across restarts to recognize a leader with another history. */
export interface CommitRecord {
  /** A committed entry that was durable on this node; 0 and 0: none. */
  readonly entry: EntryId
  /** The starts of the latest committed terms, ascending. */
  readonly termStarts: readonly TermStart[]
}

export interface MemberInfo {
  readonly name: string
  readonly incarnation: string
  /** Advertised `host:port` of the peer listener; empty on a single node, which opens none. */
  readonly address: string
  /** A learner that only an operator promotes: the policy leaves it alone. */
  readonly staysLearner?: true | undefined
}

/** The members as of some entry. Joint (4.3) while `outgoing` is not empty: then both halves must agree. */
export interface Membership {
  readonly voters: readonly NodeId[]
  /** While joint, the previous voters. */
  readonly outgoing: readonly NodeId[]
  readonly learners: readonly NodeId[]
  readonly members: Readonly<Record<NodeId, MemberInfo>>
  /** Tombstones, oldest first: ids that were members and never may be again; the last 256 of them. */
  readonly removed: readonly NodeId[]
}

/** Must be on disk before any answer that depends on it is sent. */
export interface HardState {
  readonly term: Term
  readonly votedFor: NodeId | null
  /** Absent until this node has heard from a leader. */
  readonly wallMark?: WallMark | undefined
}

/** Relates a node's own wall clock to cluster time. Never sent to peers: wall clocks differ. */
export interface WallMark {
  /** Cluster time minus the wall clock, in milliseconds. */
  readonly offsetMs: number
  /** Term of the leader that cluster time came from. */
  readonly term: Term
}

/**
 * The last entry that a snapshot covers, and the state of the log at that point. Index 0 is the founding
 * state.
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
  /** Minimum time without a leader before a node campaigns; randomized each time in [1x, 2x). */
  readonly electionTimeoutMs: number
  /** Interval of a leader's heartbeats; well below `electionTimeoutMs`. */
  readonly heartbeatMs: number
  /** The longest time between the heartbeats of a quiet leader (quiet.ts); well below `electionTimeoutMs`. Default: it is never quiet. */
  readonly quietMs?: number | undefined
  /**
   * How long the leader may answer reads without asking others after a confirmed round of heartbeats (6.4.1).
   */
  readonly leaseMs: number
  /**
   * The longest `leaseMs` that this node may have used before it was started: it grants no votes for that
   * long. Whole milliseconds, as is `leaseMs`; default: `leaseMs`.
   */
  readonly promisedMs?: number | undefined
  /**
   * Most by which two monotonic clocks may differ within one lease; voters wait for it in addition to the
   * lease.
   */
  readonly driftMs: number
  /** Most bytes of entries in one AppendEntries; an entry that is larger travels alone. */
  readonly maxMessageBytes: number
  /** Most bytes of entries in flight to one follower. */
  readonly inflightBytes: number
  /** Most bytes of entries in one `Persist`; an entry that is larger is written alone. */
  readonly maxPersistBytes: number
  /** Most bytes of entries in one `Ready.committed`; an entry that is larger comes alone. */
  readonly maxReadyBytes: number
  /**
   * Most bytes of uncommitted entries on a leader; 64 MiB by default. Beyond it proposals are refused, except
   * when nothing is waiting: then even a larger entry is accepted.
   */
  readonly maxUncommittedBytes?: number | undefined
  /** Bytes of entries kept in the log below the newest snapshot, for followers that are a little behind. */
  readonly retainBytes: number
  /**
   * Bytes of applied entries whose data stays in memory, for followers that are a little behind; may be 0. Older entries
   * are requested in `Ready.entryReads`. Default: all stay until they are compacted.
   */
  readonly cacheBytes?: number | undefined
  /** Seed of the randomized timeouts: any 32-bit number. */
  readonly seed: number
}

/** The data on this node's disk when it started. */
export interface Recovered {
  readonly hardState: HardState
  /** The newest durable snapshot; the founding state (index 0) when there is none. */
  readonly snapshot: SnapshotMeta
  /** Contiguous and ascending; may begin below the snapshot, at most one above it. */
  readonly entries: readonly Entry[]
  /**
   * True when acknowledged entries may be missing at the end (a power failure under a relaxed fsync mode):
   * the node then grants no vote and does not campaign until it has caught up with a leader.
   */
  readonly tailInDoubt?: boolean | undefined
  /** Any earlier result of `commitRecord`; the later, the better. What does not fit the log is ignored. */
  readonly committed?: CommitRecord | undefined
}
