/**
 * Stores how much of the log is committed, every half second while that changes. With the record, a restarted member can
 * apply those entries without a leader, and still refuses a leader that lacks them (core/raft/committed-conflict.ts).
 */
import { untilBeat } from '../../../core/base/time.ts'
import type { Clock, CommitStore, Timer } from '../../ports.ts'
import type { CommitRecord } from '../../../core/raft/index.ts'

const EVERY_MS = 500

export interface CommitRecorderParts {
  readonly clock: Clock
  readonly store: CommitStore
  /** Undefined: there is nothing to store now. */
  readonly current: () => CommitRecord | undefined
  /** Gets the first error of a series. The write is tried again. */
  readonly report: (error: unknown) => void
}

export class CommitRecorder {
  readonly #parts: CommitRecorderParts
  #written: CommitRecord | undefined
  #writing: Promise<void> | undefined
  #timer: Timer
  #isFailing = false
  #isStopped = false

  constructor(parts: CommitRecorderParts) {
    this.#parts = parts
  }

  start(): void {
    if (this.#isStopped) return
    void this.flush().then(() => {
      if (!this.#isStopped)
        this.#timer = this.#parts.clock.after(untilBeat(this.#parts.clock, EVERY_MS), () => this.start())
    })
  }

  /** Stores the current record, after the write in progress. Never rejects. */
  flush(): Promise<void> {
    if (this.#isStopped) return Promise.resolve()
    return (this.#writing = this.#writing?.then(() => this.#write()) ?? this.#write())
  }

  /** Stores the last record, if the recorder was started. Never rejects. */
  async stop(): Promise<void> {
    if (this.#isStopped) return
    this.#isStopped = true
    this.#parts.clock.cancel(this.#timer)
    await this.#writing?.then(() => this.#write())
  }

  async #write(): Promise<void> {
    const { store, current, report } = this.#parts
    const record = current()
    if (record === undefined || isSame(record, this.#written)) return
    try {
      await store.write(record)
      this.#written = record
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing) report(error)
      this.#isFailing = true
    }
  }
}

/** At the same index, a record changes only when older term starts have been learned from a leader. */
const isSame = (record: CommitRecord, otherRecord: CommitRecord | undefined): boolean =>
  record.entry.index === otherRecord?.entry.index &&
  record.termStarts.length === otherRecord.termStarts.length
