/** The initial state of a driver, the ports that it uses, and its events. */
import type { NodeChangeLog } from '../changes/change-log.ts'
import type { Change, Machine, RecordedHistory, RestoreDone, Slice, SliceFailure } from '../machine/index.ts'
import type { Clock, LogStore, SnapshotStore } from '../ports.ts'
import type { Entry, Leadership, Membership, NodeId, Raft } from '../raft/index.ts'
import type { MemoryLimits, MemoryStatus } from '../api/types.ts'
import type { Telemetry } from '../telemetry.ts'
import type { SettingValues } from './cluster/member-data.ts'
import type { Comparison } from './cluster/divergence.ts'
import type { Installed } from './snapshots/installs.ts'
import type { MemoryLevel } from './memory-quota.ts'
import type { Network } from './peers/network.ts'
import type { SnapshotDone } from './snapshots/snapshots.ts'

export interface DriverStart {
  readonly raft: Raft
  readonly machine: Machine
  /** All slices that this node has code for. */
  readonly slices: readonly Slice[]
  /** Index of the last entry that was found at startup: entries up to here are replayed. */
  readonly recoveredIndex: number
  /** How the calls of slices in those entries have ended before the restart. */
  readonly sliceHistory?: RecordedHistory | undefined
  /** Replicated settings that this node's config requests. */
  readonly wanted?: SettingValues | undefined
  /** Where clients reach the plugins of this node, by their names; more may come while it runs. */
  readonly urls?: ReadonlyMap<string, string> | undefined
}

export interface DriverLimits {
  readonly entryBytes: number
  readonly queueBytes: number
  /** Bytes of log since the last snapshot after which the next one is taken. */
  readonly snapshotLogBytes: number
  /** Default: none. */
  readonly memory?: MemoryLimits | undefined
  /** The intended number of voters. */
  readonly voters: number
}

export interface DriverPorts {
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  readonly network: Network
  /** The node's data directory, for commands in messages; undefined if it stores nothing. */
  readonly dataDir?: string | undefined
  /** Absent when no plugin reads it. */
  readonly changeLog?: NodeChangeLog | undefined
  /** Records that a leader has restored what the log may have lost. Absent if the log was complete. */
  readonly settle?: (() => Promise<void>) | undefined
}

/** The result of a restore on this node, and its index in the log. */
export interface RestoredKeys extends RestoreDone {
  readonly index: number
  readonly replay: boolean
}

/** Events of the driver. Listeners are synchronous, and must not throw. */
export interface DriverEvents {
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
  /** The state was replaced by a leader's snapshot: changes up to it were not seen one by one. */
  installed(installed: Installed): void
  /** A backup has replaced keys: their changes are not reported one by one. */
  restored?(restored: RestoredKeys): void
  /** A slice has failed, and the node continues. `count`: the failures of that slice since the start, with this one. */
  sliceFailed?(failure: SliceFailure, count: number): void
  /** The membership has changed; also called once at the start. */
  membership(membership: Membership): void
  /** The voters had different states at an index; this node is not known to be wrong, and continues. */
  differing(comparison: Comparison): void
  /** Settings in this node's config are not in effect, and why. */
  disagreed(values: SettingValues, why: string): void
  /** The node has failed. Reported once; `stop` must still be called. */
  failed(error: Error): void
}
