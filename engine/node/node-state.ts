/**
 * The interfaces between a running node and its parts. Concord keeps its replicated log either with Raft or in
 * PostgreSQL. Parts such as proposals, apply, expiry and snapshots must work with both, so they see the node only as a
 * `NodeState`, which hides Raft's state. `Node` in node.ts implements it.
 *
 * A node is made from four things, which are also defined here: what it found at its start (`NodeStart`), its
 * interfaces to the outside, such as clock and disk (`NodePorts`), its `NodeLimits`, and a `NodeListener` for its
 * events.
 *
 * Terms:
 *
 * - The machine is the node's copy of the replicated state, and a slice is a plugin's part of it.
 * - The change log is the history that watches read.
 * - A turn is one pass of the node's main loop.
 * - A node drains before it closes: it refuses new commands, and lets the waiting calls finish.
 * - To replay means to apply again the log entries that the node found at its start.
 */
import type { MemoryLimits, MemoryStatus } from '../../core/api/status.ts'
import type { NodeChangeLog } from '../change-log/change-log.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import type { ConcordError } from '../../core/errors.ts'
import type { DeclaredRecords } from '../../core/hooks/builtin-records.ts'
import type {
  Change,
  Machine,
  MemoryUse,
  RecordedHistory,
  RestoreDone,
  Slice,
  SliceFailure,
} from '../../core/machine/index.ts'
import type { Clock, LogStore, SnapshotStore } from '../ports.ts'
import type {
  Entry,
  Index,
  Leadership,
  Membership,
  NodeId,
  SnapshotMeta,
  Term,
} from '../../core/raft/index.ts'
import type { Telemetry } from '../../core/telemetry.ts'
import type { Applier } from './apply.ts'
import type { Comparison, DivergenceCheck } from './comparison.ts'
import type { SettingValues } from './member-checks/member-data.ts'
import type { SliceFailures } from './member-checks/slice-failures.ts'
import type { MemoryQuota } from './memory-quota.ts'
import type { MemoryLevel } from './quota-reports.ts'
import type { Network } from './network.ts'
import type { Pacing } from './pacing.ts'
import type { AutopilotSettings } from './autopilot-membership.ts'
import type { Proposals } from './proposals.ts'
import type { ReplicatedLog } from './replicated-log.ts'
import type { Installed, SnapshotDone, Snapshots } from './snapshots.ts'
import type { NodeFigures } from './figures.ts'
import type { TurnCause } from './turns.ts'

export interface NodeState extends Pick<ReplicatedLog, 'nowMs' | 'clusterTimeNow' | 'readPoint' | 'status'> {
  readonly id: NodeId
  /** Only a node under Raft has a log store, snapshots of its own and peers. */
  readonly ports: Pick<NodePorts, 'clock' | 'telemetry' | 'dataDir' | 'changeLog'> &
    Partial<Pick<NodePorts, 'log' | 'snapshots' | 'network'>>
  readonly limits: NodeLimits
  readonly events: NodeListener
  /** The replicated state. A restore, or a snapshot from the leader, replaces this object. */
  machine: Machine

  /** Takes the commands of this node's callers to the log, and gives each caller its result. */
  readonly proposals: Proposals
  /**
   * The part that forwards commands to the leader, which exists only under Raft. It is told of each applied entry and
   * each installed snapshot, so that it learns what became of the forwarded commands.
   */
  readonly forwarding?: { applied(entry: Entry): void; installed(term: Term): void }
  /** Slows down callers that write faster than background work, such as snapshots, can follow. */
  readonly pacing: Pacing
  readonly applier: Applier
  readonly reader: { advance(): void; readonly figures: NodeFigures['reads'] }
  readonly snapshots: Snapshots
  readonly memory: MemoryQuota
  /**
   * Exists only on PostgreSQL, where the data can outgrow a process. It is told the size of the data after each entry and
   * during a restore, and throws if the node must stop.
   */
  readonly memoryGuard?: {
    readonly limitsOfLarger: MemoryLimits | undefined
    check(use: MemoryUse): void
    checkRestore(oldUse: MemoryUse, newUse: MemoryUse): void
  }
  /** Compares hashes of the nodes' data, to detect copies that differ. */
  readonly divergence: DivergenceCheck
  readonly sliceFailures: SliceFailures

  readonly leader: Pick<LeaderView, 'changes'>
  /**
   * Whether this node does the work that only one member should do. Under Raft, this means that it is the leader and is
   * established, that is, it has committed an entry of its own term.
   */
  readonly leads: boolean
  /** The error with which a stopped node refuses all calls. Undefined while the node runs. */
  readonly refusal: ConcordError | undefined
  /** The error with which commands are refused. Unlike `refusal`, it is also set while the node drains. */
  readonly commandRefusal: ConcordError | undefined
  /**
   * Whether the log's volume is full. It is false if the log cannot grow only because too many files are open, since
   * deleting files would not help then.
   */
  readonly lacksSpace: boolean
  /**
   * After this many bytes of log, a snapshot should be taken early, to free disk space. It is 0 on a full volume, and
   * Infinity if there is enough space.
   */
  readonly earlySnapshotBytes: number
  /** Index of the newest snapshot that the log knows. */
  readonly snapshotIndex: Index

  /** Whether this many bytes of commands fit on this node's disk, and on the other disks that a commit needs. */
  hasSpaceFor(bytes: number): boolean
  /** Schedules a turn of the loop, because there may be more to do. Default cause: `call`. */
  schedule(cause?: TurnCause): void
  /**
   * Proposes a command for the node's own work, such as expiring keys. Unlike a user's command, it is not refused
   * because the queue, the disk or the memory quota is full. Default timeout: 5 seconds.
   */
  proposeInternal<R = unknown>(encode: (writer: Writer) => void, timeoutMs?: number): Promise<R>
  /** Describes the snapshot of the state at an applied index. */
  snapshotMeta(index: Index): SnapshotMeta
  /** Called when a snapshot is durable. The log may then drop the entries that the snapshot covers. */
  snapshotTaken(done: SnapshotDone): void
  /** Stops the node with this error. */
  fail(error: Error): void
}

/** The leader, as far as this node knows. */
export interface LeaderView {
  /** The leader's id, which may be this node's own. Null if no leader is known. */
  readonly id: NodeId | null
  /** The leader's id, if it is another node. */
  readonly otherId: NodeId | null
  /**
   * This node's term while it is an established leader (see `NodeState.leads`), and otherwise undefined. A command that
   * the leader decides on by itself carries this term, and must not be applied in another.
   */
  readonly ownTerm: Term | undefined
  /** How often this node has learned of a leader other than the last known one. */
  readonly changes: number
}

export interface NodeStart {
  readonly machine: Machine
  /** All slices that this node has code for. */
  readonly slices: readonly Slice[]
  /** Index of the last entry that was found at startup: entries up to here are replayed. */
  readonly recoveredIndex: number
  /** The term of the entry at `recoveredIndex`. Absent for a log whose entries are all committed. */
  readonly recoveredTerm?: Term | undefined
  /**
   * Tells for which of the replayed entries a slice's code had failed before the restart, and for which it had
   * succeeded. The plugin may have changed since, and replay must not change the outcome of a write.
   */
  readonly sliceHistory?: RecordedHistory | undefined
  /** True if the replayed entries store access tokens that `machine` lacks. Only set if the node needs to know. */
  readonly replaysTokens?: boolean | undefined
  /** Replicated settings that this node's config requests. */
  readonly wanted?: SettingValues | undefined
  /** The settings that the config requests for each slice, as JSON text, by the slice's name. */
  readonly sliceSettings?: ReadonlyMap<string, string> | undefined
  /**
   * Several processes can share one node. Those that do not run it are its standbys, and each has its own config. This
   * returns why a standby objects to the settings that this node requests for a slice, or `''` if none does.
   */
  readonly objectionOfStandbys?: ((slice: string) => string) | undefined
  /** The names of the plugins that are on. The node reports them to the other members. */
  readonly plugins?: readonly string[] | undefined
  /** The names of the plugins that use the hook `write` or `read`, and so can change values. */
  readonly valuePlugins?: readonly string[] | undefined
  /** The URL at which clients reach each plugin, by the plugin's name. More may be added while the node runs. */
  readonly urls?: ReadonlyMap<string, string> | undefined
  /**
   * By plugin name, a function that returns the data which the plugin reports to the other members. More may be added
   * while the node runs.
   */
  readonly reports?: ReadonlyMap<string, () => object | undefined> | undefined
}

export interface NodeLimits {
  /** Commands are gathered into log entries of up to this size. A larger command gets an entry of its own. */
  readonly entryBytes: number
  /** While this many bytes of commands are waiting, further commands of callers are refused with `OVERLOADED`. */
  readonly queueBytes: number
  /** Bytes of log since the last snapshot after which the next one is taken. */
  readonly snapshotLogBytes: number
  /** Whether the log of a large store may grow beyond `snapshotLogBytes`. See log-growth.ts. Default: false. */
  readonly mayExtendLog?: boolean | undefined
  /** Default: none. */
  readonly memory?: MemoryLimits | undefined
  /**
   * Describes the data that plugins store among the users' keys. This data may exceed the limits in `memory` by a
   * reserve. Default: none.
   */
  readonly records?: readonly DeclaredRecords[] | undefined
  /** The intended number of voters. */
  readonly voters: number
  /** Present if a plugin manages the members; `voters` then has no effect. */
  readonly autopilot?: AutopilotSettings | undefined
}

export interface NodePorts {
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  readonly network: Network
  /** The random id of this start of the node. */
  readonly runId: string
  /** The node's data directory, for the shell commands that error messages suggest. Undefined if it stores nothing. */
  readonly dataDir?: string | undefined
  /** Absent if no plugin reads the change log. */
  readonly changeLog?: NodeChangeLog | undefined
  /**
   * Stores the commit index now, together with the index at which each term starts. Never rejects. Absent on a node
   * that has no peers or no disk.
   */
  readonly recordCommit?: (() => Promise<void>) | undefined
  /**
   * Notes that a leader has restored the entries that this node's log may have lost before this start. Absent if there
   * was no such possible loss.
   */
  readonly settle?: (() => Promise<void>) | undefined
  /** Whether the node would join the cluster again if it learned now that it was removed. If absent, it never does. */
  readonly mayRejoin?: (() => boolean) | undefined
}

/** The result of a restore on this node, and its index in the log. */
export interface RestoredKeys extends RestoreDone {
  readonly index: number
  readonly replay: boolean
}

/** Receives the events of a node. Its methods are synchronous, and must not throw. */
export interface NodeListener {
  /** Whether anyone watches keys. The node asks because building the `changes` for `applied` has a cost. */
  wantsChanges(): boolean
  applied(entry: Entry, revision: number, changes: readonly Change[], replay: boolean): void
  /** Transactions in an entry have failed because these keys had changed. The transactions may come from any node. */
  conflicts?(keys: readonly string[]): void
  leadership(leadership: Leadership): void
  /** The event loop was blocked for this long. */
  stall(durationMs: number): void
  snapshot(done: SnapshotDone): void
  /**
   * The log can no longer grow (`isFull` is true), or can grow again (false). If `isOutOfFiles` is true, the cause is
   * too many open files, not a full volume.
   */
  space(isFull: boolean, isOutOfFiles?: boolean): void
  /** The data has come near the memory quota, has reached it, or has shrunk again. */
  memory?(level: MemoryLevel, status: MemoryStatus): void
  /** This leader hands over to `successor`, because its disk has long been much slower than the disks of a quorum. */
  slowDisk?(successor: NodeId): void
  /**
   * Entries that a follower needs could not be read from this node's log. The node continues. This is not reported
   * again until a read has succeeded.
   */
  unreadableLog?(error: Error): void
  /** The snapshot that this leader was sending to a follower is damaged on the disk. The node takes a new one. */
  damagedSnapshot?(error: Error): void
  /** A leader's snapshot has replaced the state. The changes that it covers are not reported through `applied`. */
  installed(installed: Installed): void
  /**
   * A restore from a backup has replaced keys. Their changes are not reported through `applied`. If `isSkip` is true,
   * the restore had no keys, and has only moved the revision forward.
   */
  restored?(restored: RestoredKeys, isSkip?: boolean): void
  /**
   * A slice has failed, and the node continues. `count` is the number of that slice's failures since the start,
   * including this one.
   */
  sliceFailed?(failure: SliceFailure, count: number): void
  /** The membership has changed; also called once at the start. */
  membership(membership: Membership): void
  /** The voters' data differed at a log index. This node continues, because its own data is not known to be wrong. */
  differing(comparison: Comparison): void
  /** Settings in this node's config are not in effect, and `why` gives the reason. */
  disagreed(values: SettingValues, why: string): void
  /**
   * The settings that this node's config requests for a plugin's slice are not in effect, and `why` gives the reason.
   */
  sliceDisagreed?(plugin: string, why: string): void
  /** A plugin that every member must run cannot become active. */
  pluginInactive?(plugin: string, why: string): void
  /** The node has failed. Reported once; `stop` must still be called. */
  failed(error: Error): void
}
