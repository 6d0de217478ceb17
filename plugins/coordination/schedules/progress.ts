/**
 * Remembers how far one process has got with a schedule's planned times, and follows jumps of its wall clock. The
 * runner (runner.ts) passes this knowledge to each step, so that no time is overlooked or run twice, even if the record
 * is deleted or goes back to an older state.
 */
import type { Clock, Timetable } from '../../../engine/plugin.ts'
import { type Stamp, stamp } from '../renewal.ts'
import { PassedTimes } from './passed-times.ts'
import type { ScheduleRecord } from './record.ts'
import type { Plan, ProcessState } from './step-input.ts'
import type { StoredStep } from './write-step.ts'

/**
 * If the wall clock gains more than this on the monotonic clock, it has jumped: it was set, or the machine has slept.
 */
const JUMP_MS = 60_000
/**
 * If the wall clock loses more than this on the monotonic clock, it was set back. The planned times that it then passes
 * a second time may not have run, so they are considered again.
 */
const SET_BACK_MS = 1000
/** The size limit of `#ran`. It equals the largest number of planned times that can wait in a record. */
const MAX_RAN = 1000

export class Progress {
  readonly #clock: Clock
  readonly #timetable: Timetable
  readonly #passed: PassedTimes
  /**
   * The planned times whose job this process has started, or whose end it has seen in the record. Only the last
   * `MAX_RAN` are kept. They are not run again if the store loses its latest writes.
   */
  readonly #ran = new Set<number>()
  /** This process has dealt with the planned times up to and including this wall-clock time. */
  #handledMs: number
  #lastReading: Stamp
  #occasion: ProcessState['occasion'] = 'first'
  /** The record after the last step. Undefined until a step has succeeded. */
  #record: ScheduleRecord | undefined

  constructor(clock: Clock, { timetable, backlog }: Plan) {
    this.#clock = clock
    this.#timetable = timetable
    this.#passed = new PassedTimes(timetable, backlog)
    this.#lastReading = stamp(clock)
    this.#handledMs = Math.floor(this.#lastReading.wallMs)
  }

  get recordId(): string | undefined {
    return this.#record?.id
  }

  /** Follows a jump of the clock, if any, and returns the first planned time that this process has not handled. */
  checkNextTime(): number | undefined {
    this.syncWithClock()
    return this.#timetable.next(this.#handledMs)
  }

  /** Reads both clocks, adjusts the progress if the wall clock has jumped, and returns the reading. */
  syncWithClock(): Stamp {
    const before = this.#lastReading
    const now = stamp(this.#clock)
    this.#lastReading = now
    // `thenMs` is the time of the previous reading, by the wall clock as it is set now. If it differs from what that
    // reading showed, the wall clock has jumped by the difference.
    const thenMs = Math.floor(now.wallMs - (now.monotonicMs - before.monotonicMs))
    if (thenMs - before.wallMs > JUMP_MS) {
      // Of the planned times that the clock has jumped over, treat only the latest as due. If the clock is now wrong,
      // the others are still to come.
      const lastMs = this.#timetable.last(this.#handledMs, thenMs)
      if (lastMs !== undefined) this.#handledMs = lastMs - 1
      if (this.#occasion === 'regular') this.#occasion = 'after-jump'
    } else if (thenMs < before.wallMs - SET_BACK_MS) {
      this.#handledMs = Math.min(this.#handledMs, thenMs)
      for (const time of this.#ran) if (time > thenMs) this.#ran.delete(time)
    }
    return now
  }

  /** The input for a step at the wall-clock time `nowMs`, as far as it concerns planned times. */
  stateAt(nowMs: number): Omit<ProcessState, 'nextId' | 'ended' | 'mayStart' | 'mayPlan'> {
    return {
      nowMs,
      handledMs: this.#handledMs,
      due: this.#passed.between(this.#handledMs, nowMs),
      occasion: this.#occasion,
      noted: this.#record?.noted ?? [],
      ran: this.#ran,
      recordId: this.recordId,
    }
  }

  noteStep({ step: { record }, ownState: { nowMs } }: StoredStep): void {
    this.#record = record
    this.#occasion = 'regular'
    this.#handledMs = Math.max(this.#handledMs, nowMs)
    for (const run of [record.previous, record.last])
      if (run?.endedMs !== undefined && run.plannedMs <= nowMs) this.noteRan(run.plannedMs)
  }

  noteRan(plannedMs: number): void {
    this.#ran.add(plannedMs)
    const [oldestMs] = this.#ran
    if (oldestMs !== undefined && this.#ran.size > MAX_RAN) this.#ran.delete(oldestMs)
  }
}
