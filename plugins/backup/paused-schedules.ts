/**
 * Finds the schedules (`db.schedule`) that a restore would resume or pause. Whether a schedule is paused is stored in an
 * ordinary key, so a restore would silently undo the pause with which an operator has stopped a harmful job.
 */
import { isFromReadTap } from '../../engine/plugin.ts'
import type { ScheduleRecord } from '../coordination/schedules/record.ts'
import type { RestoreReport } from './methods.ts'

const RECORD_KEY = /^schedules\/(.+)\/state$/s

export class PausedSchedules {
  readonly #paused = { current: new Set<string>(), saved: new Set<string>() }

  /** Notes a key of the store, or a key that would be restored. `read` returns its value, as `get` would. */
  note(side: 'current' | 'saved', key: string, read: () => unknown): void {
    const name = RECORD_KEY.exec(key)?.[1]
    if (name === undefined) return
    try {
      const { scheduleFormat, isPaused } = Object(read()) as Partial<ScheduleRecord>
      if (scheduleFormat === 1 && isPaused === true) this.#paused[side].add(name)
    } catch (error) {
      if (!isFromReadTap(error)) throw error
    }
  }

  /** A schedule that the backup lacks is resumed too, because its processes create its key anew. */
  get changes(): Pick<RestoreReport, 'resumedSchedules' | 'pausedSchedules'> {
    const { current, saved } = this.#paused
    const resumedSchedules = [...current.difference(saved)]
    const pausedSchedules = [...saved.difference(current)]
    return {
      ...(resumedSchedules.length > 0 && { resumedSchedules }),
      ...(pausedSchedules.length > 0 && { pausedSchedules }),
    }
  }
}
