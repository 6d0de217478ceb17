/** What `locks.list` and `schedules.list` have in common. Both scan keys, and return a page that is sorted by name. */
import { type Entry, isFromReadTap, type ScannedRecord } from '../../engine/plugin.ts'

/** The input field that narrows a listing. */
export const PREFIX_FIELD = {
  type: 'string',
  default: '',
  strict: true,
  allowEmpty: true,
  description: 'only names that start with this',
} as const

/** The input fields that select a page. */
export const pageFields = (subject: 'locks' | 'schedules') =>
  ({
    after: {
      type: 'string',
      optional: true,
      description: 'only names that sort after this one, to get the next page',
    },
    limit: {
      type: 'integer',
      minimum: 1,
      maximum: 1000,
      default: 1000,
      description: `the maximum number of ${subject} to list`,
    },
  }) as const

/**
 * Returns the entry of a scanned key, or undefined if a plugin's `read` hook throws for it. Such hooks never see the
 * keys of locks and schedules, so that key belongs to the application.
 */
export function entryIn(record: ScannedRecord): Entry | undefined {
  try {
    return record.entry()
  } catch (error) {
    if (isFromReadTap(error)) return undefined
    throw error
  }
}
