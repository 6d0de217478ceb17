/**
 * Reports and counts the failures of slices on this node, and writes records of them to the log
 * (core/machine/slices/slice-records.ts). A record of a failure also makes the voters compare their states (engine/raft-driver/divergence.ts).
 *
 * The leader also records entries in which no slice has failed: if the code of a plugin fails in one of them after a
 * restart, the node stops instead of dropping an acknowledged write.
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

/** Delay of a record without failures, and of the next attempt to write a record. */
const RECORD_MS = 1000
/** Records that wait for another attempt; older ones are dropped, which only leaves their entries unknown. */
const MAX_UNWRITTEN = 256

export interface SliceFailuresPorts {
  /** Writes a command to the log, also while the node drains. */
  log(encode: (writer: Writer) => void, timeoutMs: number): Promise<unknown>
  /** @param count failures of this plugin's slice since the start, including this one. */
  report(failure: SliceFailure, count: number): void
}

export class SliceFailures {
  /** By plugin, since the start of the node. */
  readonly counts = new Map<string, number>()
  readonly #node: NodeState
  readonly #ports: SliceFailuresPorts
  readonly #history: RecordedHistory | undefined
  /** The first entry of the next record. */
  #from: Index
  /** The last entry in which a slice was called, if no record has it yet. */
  #through: Index | undefined
  #unwritten: SliceRecord[] = []
  #notBeforeMs = -Infinity

  /** @param appliedIndex of the state with which the node starts. */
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

  /** An entry in which slices were called has been applied. */
  applied(index: Index, all: readonly SliceFailure[]): void {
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

  /** The entries up to `index` were not applied here, so no record of this node may cover them. */
  installed(index: Index): void {
    this.#from = index + 1
    this.#through = undefined
  }

  /** Called at every tick. */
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
        if (ConcordError.is(error) && error.code === 'BATCH_TOO_LARGE') return
        if (record.failures.length > 0) this.#unwritten = [...this.#unwritten, record].slice(-MAX_UNWRITTEN)
      })
  }
}
