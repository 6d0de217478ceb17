/**
 * The record of a running node as its parts see it, and what a node is made from: initial state, ports, limits and
 * listener. `NodeState` does not expose Raft's state, so the parts that depend on it alone (proposals, apply, expiry,
 * snapshots, figures) work with any replicated log. `Node` in node.ts implements it.
 */
import type { MemoryLimits, MemoryStatus } from '../../core/api/types.ts'
import type { NodeChangeLog } from '../change-log/change-log.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import type { ConcordError } from '../../core/errors.ts'
import type { DeclaredRecords } from '../../core/hooks/builtin-records.ts'
import type {
  Change,
  Machine,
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
import type { MemoryLevel, MemoryQuota } from './memory-quota.ts'
import type { Network } from './network.ts'
import type { Pacing } from './pacing.ts'
import type { ManagedSettings } from './managed-membership.ts'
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
  /** Replaced by a restore, and by a snapshot from the leader. */
  machine: Machine

  readonly proposals: Proposals
  /** Learns from the log what became of the commands that were sent to a leader. Only under Raft. */
  readonly forwarding?: { applied(entry: Entry): void; installed(term: Term): void }
  readonly pacing: Pacing
  readonly applier: Applier
  readonly reader: { advance(): void; readonly figures: NodeFigures['reads'] }
  readonly snapshots: Snapshots
  readonly memory: MemoryQuota
  readonly divergence: DivergenceCheck
  readonly sliceFailures: SliceFailures

  readonly leader: Pick<LeaderView, 'changes'>
  /** This node does the work that only one should do. Under Raft: it leads, and its term is established. */
  readonly leads: boolean
  /** Why all calls are refused; undefined while the node runs. */
  readonly refusal: ConcordError | undefined
  /** Why commands are refused: unlike other calls, also while the node drains. */
  readonly commandRefusal: ConcordError | undefined
  /** The log's volume is full. False while the log only waits for a file descriptor: deleting files does not help then. */
  readonly lacksSpace: boolean
  /** The bytes of log after which a snapshot should free space: 0 on a full volume, Infinity if there is enough. */
  readonly earlySnapshotBytes: number
  /** Index of the newest snapshot that the log knows. */
  readonly snapshotIndex: Index

  /** Whether this many bytes of commands fit on this node's disk, and on the disks that must store them for a commit. */
  hasSpaceFor(bytes: number): boolean
  /** Schedules a turn of the loop, because there may be more to do. Default cause: `call`. */
  schedule(cause?: TurnCause): void
  /** Proposes a command of the node itself, which may use the reserved space. Default timeout: 5 seconds. */
  proposeInternal<R = unknown>(encode: (writer: Writer) => void, timeoutMs?: number): Promise<R>
  /** Describes the snapshot of the state at an applied index. */
  snapshotMeta(index: Index): SnapshotMeta
  /** A snapshot is durable: the log may drop the entries that it covers. */
  snapshotTaken(done: SnapshotDone): void
  /** Stops the node with this error. */
  fail(error: Error): void
}

/** The leader, as far as this node knows. */
export interface LeaderView {
  /** It may be this node; null when unknown. */
  readonly id: NodeId | null
  /** The leader's id, if it is another node. */
  readonly otherId: NodeId | null
  /**
   * This node's term as an established leader, in which a command that it decides now must be applied; undefined
   * when it does not lead.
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
  /** Term of that entry. Absent for a log whose entries are all committed. */
  readonly recoveredTerm?: Term | undefined
  /** How the calls of slices in those entries have ended before the restart. */
  readonly sliceHistory?: RecordedHistory | undefined
  /** Replicated settings that this node's config requests. */
  readonly wanted?: SettingValues | undefined
  /** The settings that it requests for slices, as JSON text, by their names. */
  readonly sliceSettings?: ReadonlyMap<string, string> | undefined
  /** Why the other processes that share this node object to the settings that it requests for a slice; empty if none does. */
  readonly objectionOfStandbys?: ((slice: string) => string) | undefined
  /** See `MemberState.plugins`. */
  readonly plugins?: readonly string[] | undefined
  /** See `MemberState.valuePlugins`. */
  readonly valuePlugins?: readonly string[] | undefined
  /** Where clients reach the plugins of this node, by their names; more may come while it runs. */
  readonly urls?: ReadonlyMap<string, string> | undefined
  /** Return the data that plugins report to the other members, by their names; more may come while it runs. */
  readonly reports?: ReadonlyMap<string, () => object | undefined> | undefined
}

export interface NodeLimits {
  readonly entryBytes: number
  readonly queueBytes: number
  /** Bytes of log since the last snapshot after which the next one is taken. */
  readonly snapshotLogBytes: number
  /** Default: none. */
  readonly memory?: MemoryLimits | undefined
  /** The records of plugins among the users' keys, which have a reserve beyond `memory`. Default: none. */
  readonly records?: readonly DeclaredRecords[] | undefined
  /** The intended number of voters. */
  readonly voters: number
  /** Present if a plugin manages the members; `voters` then has no effect. */
  readonly managed?: ManagedSettings | undefined
}

export interface NodePorts {
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  readonly network: Network
  /** The random id of this start of the node. */
  readonly runId: string
  /** The node's data directory, for commands in messages; undefined if it stores nothing. */
  readonly dataDir?: string | undefined
  /** Absent when no plugin reads it. */
  readonly changeLog?: NodeChangeLog | undefined
  /** Stores the commit index and the starts of the terms now. Never rejects. Absent on a node without peers or disk. */
  readonly recordCommit?: (() => Promise<void>) | undefined
  /** Records that a leader has restored what the log may have lost. Absent if the log was complete. */
  readonly settle?: (() => Promise<void>) | undefined
  /** Whether the node joins again if it learns of its removal now. Absent: it never does. */
  readonly mayRejoin?: (() => boolean) | undefined
}

/** The result of a restore on this node, and its index in the log. */
export interface RestoredKeys extends RestoreDone {
  readonly index: number
  readonly replay: boolean
}

/** Receives the events of a node. Its methods are synchronous, and must not throw. */
export interface NodeListener {
  /** Whether there are watchers: building changes has a cost. */
  wantsChanges(): boolean
  applied(entry: Entry, revision: number, changes: readonly Change[], replay: boolean): void
  /** Keys that had changed, so that transactions of an entry did not succeed, whichever node they came from. */
  conflicts?(keys: readonly string[]): void
  leadership(leadership: Leadership): void
  stall(durationMs: number): void
  snapshot(done: SnapshotDone): void
  /**
   * The log cannot grow any more, because the volume is full or too many files are open; or it can grow
   * again.
   */
  space(isFull: boolean, isOutOfFiles?: boolean): void
  /** The data has come near the memory quota, has reached it, or has shrunk again. */
  memory?(level: MemoryLevel, status: MemoryStatus): void
  /** This node's disk has long been much slower than those of a quorum: leadership goes to `successor`. */
  slowDisk?(successor: NodeId): void
  /** Entries could not be read back for a follower; the node continues. Reported once, until a read succeeds. */
  unreadableLog?(error: Error): void
  /** The state was replaced by a leader's snapshot: changes up to it were not seen one by one. */
  installed(installed: Installed): void
  /** A backup has replaced keys: their changes are not reported one by one. `isSkip`: only revisions were skipped. */
  restored?(restored: RestoredKeys, isSkip?: boolean): void
  /** A slice has failed, and the node continues. `count`: the failures of that slice since the start, with this one. */
  sliceFailed?(failure: SliceFailure, count: number): void
  /** The membership has changed; also called once at the start. */
  membership(membership: Membership): void
  /** The voters had different states at an index; this node is not known to be wrong, and continues. */
  differing(comparison: Comparison): void
  /** Settings in this node's config are not in effect, and why. */
  disagreed(values: SettingValues, why: string): void
  /** The same for the settings of a plugin's slice. */
  sliceDisagreed?(plugin: string, why: string): void
  /** A plugin that every member must run cannot become active. */
  pluginInactive?(plugin: string, why: string): void
  /** The node has failed. Reported once; `stop` must still be called. */
  failed(error: Error): void
}
