/**
 * Notes in the replicated log at which entries plugin code has failed, so that a restart does not change the outcome of
 * a write. A slice is a plugin's part of the replicated state machine. If a slice fails, for example by throwing, its
 * command is refused. After a restart, the node applies the log again, possibly with another version of the plugin. A
 * fixed plugin must not accept a write that was refused, and a plugin with a new bug must not drop an acknowledged
 * write.
 *
 * So the node writes "records" (core/machine/slices/slice-records.ts). A record names a range of entries that this node
 * has applied, and the failures in that range. For example, a record for the entries 10 to 20 may list one failure, in
 * entry 20. After a restart, that call fails again without being run. If the slice now fails in entry 15, the node
 * stops instead of dropping that write.
 *
 * Every node records its own failures at once, and also counts and reports them. A record of a failure makes the voters
 * compare their states (engine/raft-driver/divergence.ts). Only the leader also records ranges without failures.
 */
import type { Writer } from '../../../core/codec/bytes.ts'
import { ConcordError } from '../../../core/errors.ts'
import {
  type RecordedHistory,
  type SliceFailure,
  type SliceRecord,
  encodeSliceRecord,
} from '../../../core/machine/index.ts'
import type { Index } from '../../../core/raft/index.ts'
import type { NodeState } from '../node-state.ts'

/**
 * This one value is the delay before a record without failures is written, the pause before a failed write is retried,
 * and the timeout of one write.
 */
const RECORD_MS = 1000
/**
 * The maximum number of records that wait for another attempt. Beyond that, the oldest are dropped. The only effect is
 * that, after a restart, the node does not know which calls in their ranges had failed.
 */
const MAX_UNWRITTEN = 256

export interface SliceFailuresPorts {
  /** Writes a command to the log. This also works while the node drains (refuses new commands before it closes). */
  log(encode: (writer: Writer) => void, timeoutMs: number): Promise<unknown>
  /** @param count failures of this plugin's slice since the start, including this one. */
  report(failure: SliceFailure, count: number): void
}

export class SliceFailures {
  /** The number of failures of each plugin since the node started. */
  readonly counts = new Map<string, number>()
  readonly #node: NodeState
  readonly #ports: SliceFailuresPorts
  /** The records that the log already had when the node started. */
  readonly #history: RecordedHistory | undefined
  /** The first entry of the next record. */
  #from: Index
  /** The last entry in which a slice was called. Undefined if no such entry is waiting for a record. */
  #through: Index | undefined
  /** Records with failures whose write has failed. `maybeRecord` tries them again. */
  #unwritten: SliceRecord[] = []
  #notBeforeMs = -Infinity

  /** @param appliedIndex the index of the last entry that the node's initial state contains. */
  constructor(
    node: NodeState,
    ports: SliceFailuresPorts,
    appliedIndex: Index,
    history: RecordedHistory | undefined,
  ) {
    this.#node = node
    this.#ports = ports
    this.#from = appliedIndex + 1
    this.#history = history
  }

  /** Called after an entry in which slices ran has been applied. `all` lists the calls that failed in it. */
  applied(index: Index, all: readonly SliceFailure[]): void {
    // Leave out the failures that a record from before the restart already lists. If no failure remains, and such a
    // record covers this entry, there is nothing new to record.
    const failures = all.filter(({ isRecorded }) => !isRecorded)
    if (failures.length === 0 && this.#history?.covers(index) === true) return
    if (this.#through === undefined) this.#notBeforeMs = this.#node.nowMs() + RECORD_MS
    this.#through = index
    if (failures.length === 0) return
    this.#record(failures)
    for (const failure of failures) {
      const count = (this.counts.get(failure.plugin) ?? 0) + 1
      this.counts.set(failure.plugin, count)
      this.#ports.report(failure, count)
    }
  }

  /**
   * Called when a snapshot up to `index` has replaced the state. The next record begins after `index`. This node has
   * not applied all the entries up to there itself, so it cannot tell whether slices failed in them.
   */
  installed(index: Index): void {
    this.#from = index + 1
    this.#through = undefined
  }

  /**
   * Retries the unwritten records. On the leader, also records the entries since the last record. Called at every tick
   * of the node's timer, but acts at most once in `RECORD_MS`.
   */
  maybeRecord(): void {
    const isDue = this.#unwritten.length > 0 || (this.#through !== undefined && this.#node.leads)
    if (!isDue || this.#node.nowMs() < this.#notBeforeMs) return
    this.#notBeforeMs = this.#node.nowMs() + RECORD_MS
    for (const record of this.#unwritten.splice(0)) this.#write(record)
    if (this.#node.leads) this.#record([])
  }

  #record(failures: readonly SliceFailure[]): void {
    const through = this.#through
    if (through === undefined) return
    this.#write({ member: this.#node.id, from: this.#from, through, failures })
    this.#from = through + 1
    this.#through = undefined
  }

  #write(record: SliceRecord): void {
    this.#ports
      .log((writer) => encodeSliceRecord(writer, record), RECORD_MS)
      .catch((error: unknown) => {
        // Keep the record for another attempt only if it has failures, and is not too large for the log.
        if (ConcordError.is(error) && error.code === 'BATCH_TOO_LARGE') return
        if (record.failures.length > 0) this.#unwritten = [...this.#unwritten, record].slice(-MAX_UNWRITTEN)
      })
  }
}
