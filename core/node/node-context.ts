/**
 * The interface of loop.ts for the other parts of a node: what they may request, and what they report. Each part
 * declares by its own type which members it uses. All members are functions: they return the state at the
 * time of the call.
 */
import type { ConcordError } from '../errors.ts'
import type { Guard, Machine } from '../machine/index.ts'
import type { EntryId, Input, Membership, NodeId, Raft, Term, Time } from '../raft/index.ts'
import type { SettingValues } from './cluster/member-data.ts'
import type { Comparison } from './cluster/divergence.ts'
import type { LogStatus, CallDeadline, ReplicatedLog } from './replicated-log.ts'
import type { SnapshotDone } from './snapshots/snapshots.ts'

export interface NodeContext {
  // ------------------------------------------------------------------------- the two values, and the time

  raft(): Raft
  machine(): Machine
  status(): LogStatus
  time(): Time
  nowMs(): number
  wallMs(): number
  clusterTimeNow(): number
  /** Monotonic milliseconds at which the core wants to be woken. */
  deadlineMs(): number
  /** The index that a read under the leader's lease must see (6.4.1); undefined without a lease. */
  leaseIndex(): number | undefined

  // ----------------------------------------------------------------------------- membership and leadership

  self(): NodeId
  membership(): Membership
  /** This node leads, and its term is established. */
  leads(): boolean
  /**
   * The term of this node as an established leader, in which a command that it decides now must be applied;
   * undefined when it does not lead.
   */
  ownTerm(): Term | undefined
  /** As far as this node knows; it may be this node. */
  leader(): NodeId | null
  /** The leader, if it is another node. */
  otherLeader(): NodeId | null

  // ------------------------------------------------------------------------------------ refusals and limits

  /** Why all calls are refused; undefined while the node runs. */
  refusal(): ConcordError | undefined
  /** Why commands are refused: earlier than other calls, while the node drains. */
  refusalOfCommands(): ConcordError | undefined
  /** Whether the volume of the log is full. */
  isFull(): boolean
  /** So much log since the last snapshot that new writes have to wait for the next one. */
  isFarBehind(): boolean
  /** Whether the guard holds in the committed state; undefined while not all of that is applied here. */
  holds(guard: Guard): boolean | undefined

  // ---------------------------------------------------------------------------------------------- requests

  /** Schedules a turn, because there may be more to do. */
  plan(): void
  /** Whether a call waits for this node: an answer, or a deadline. */
  isAwaited(): boolean
  /** A call has begun to wait: the ticker takes its deadline into account. */
  reschedule(): void
  /** Waits until there is a leader. */
  ledBy(deadline: CallDeadline): Promise<unknown>
  within<R>(work: PromiseLike<R>, deadline: CallDeadline): Promise<R>
  /**
   * Writes a command of the node itself to the log, which may use the space reserved for such commands. Waits
   * 5 seconds for its entry by default.
   */
  log<R = unknown>(encode: Parameters<ReplicatedLog['propose']>[0], timeoutMs?: number): Promise<R>

  // ----------------------------------------------------------------------------------------- notifications

  tick(): void
  /** The event loop was blocked. */
  stall(durationMs: number): void
  /** Passes an input to the core; the results of log writes have their own functions. */
  input(input: Input): void
  /** This node has appended entries of commands as leader. */
  appended(ids: readonly EntryId[]): void
  persisted(sequence: number): void
  /** The write was refused: the volume is full. */
  persistRefused(sequence: number): void
  /** Ends the node with this error. */
  failed(error: Error): void
  snapshotTaken(done: SnapshotDone): void
  /** Whether the state is in doubt: no snapshots are taken while it is. */
  doubt(isInDoubt: boolean): void
  /** The voters have different states, and this node continues. */
  differing(comparison: Comparison): void
  /** Why these values are not in effect; called when the reason changes. */
  disagreed(values: SettingValues, why: string): void
}
