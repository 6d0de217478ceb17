/** What a process brings to a step of a schedule (see step.ts): its options, and what it remembers. */
import type { Timetable } from '../../../engine/plugin.ts'
import type { EndedRun, Span } from './record.ts'

/** The options with which this process has opened the schedule. Other processes may have different options. */
export interface Plan {
  readonly cron: string
  readonly timeZone: string
  readonly timetable: Timetable
  readonly catchUp: boolean
  readonly backlog: number
  readonly retries: number
  readonly retryDelayMs: number
}

/** What a process knows at the start of a step. Parameters of this type are named `ownState`. */
export interface ProcessState {
  readonly nowMs: number
  /** The process has dealt with its planned times up to and including this moment. */
  readonly handledMs: number
  /** The planned times that have passed since `handledMs`, oldest first. Only the latest, if there are very many. */
  readonly due: readonly number[]
  /**
   * - `first`: the process has not yet completed a step for this schedule.
   * - `after-jump`: its clock has jumped ahead since its last step.
   * - `regular`: it has seen all time pass since its last step.
   */
  readonly occasion: 'first' | 'after-jump' | 'regular'
  /** The record's `noted` after the process's last step. It is put back if the record was deleted or restored. */
  readonly noted: readonly Span[]
  /** Recent planned times that the process knows to have run: it has called the job, or seen the end in the record. */
  readonly ran: ReadonlySet<number>
  /**
   * The id for the process's next run. No job has been called under this id. The store may have a claim with it
   * nevertheless, for example if the answer to an earlier write was lost.
   */
  readonly nextId: string
  /** False if the process is running the job already, or if the schedule is closed or has been replaced. */
  readonly mayStart: boolean
  /**
   * Whether the process may add its planned times to the record. False if it has opened the same schedule again through
   * another store handle, as after a hot reload. The newer cron expression then applies.
   */
  readonly mayPlan: boolean
  /** The record's `id` after the process's last step. */
  readonly recordId: string | undefined
  /** A run of this process that has ended, and whose end is not yet recorded. */
  readonly ended: EndedRun | undefined
}
