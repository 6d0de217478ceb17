/** `db.schedules`: the records of schedules, for operators. */
import {
  compareKeys,
  ConcordError,
  type Entry,
  getManyAsEntries,
  isFromReadTap,
  type MethodOf,
  operation,
  type OperationCall,
  type ScannedRecord,
} from '../../../core/plugin.ts'
import { checkName } from '../input.ts'
import { tableText, timeText } from '../table-text.ts'
import { infoOf, isRecord, nameOf, runKey, SCHEDULES, stateKey, storedIn } from './record.ts'
import type { ScheduleInfo } from './types.ts'

const tag = 'Schedules'

function entryIn(record: ScannedRecord): Entry | undefined {
  try {
    return record.entry()
  } catch (error) {
    // Taps do not see the records of schedules, so this is a key of the application.
    if (isFromReadTap(error)) return undefined
    throw error
  }
}

function tableOf(schedules: readonly ScheduleInfo[]): string {
  if (schedules.length === 0) return 'no schedules'
  return tableText([
    ['NAME', 'CRON', 'TIME ZONE', 'NEXT', 'LAST', 'HOST', 'PID', 'WAITING', 'OUTCOME'],
    ...schedules.map(({ name, cron, timeZone, nextMs, last, waiting }) => [
      name,
      cron,
      timeZone,
      timeText(nextMs),
      timeText(last?.plannedMs),
      last?.host ?? '-',
      last?.pid ?? '-',
      waiting,
      last?.error === undefined ? (last?.outcome ?? '-') : `${last.outcome}: ${last.error}`,
    ]),
  ])
}

const list = operation({
  summary: 'list schedules, with their last and next run',
  input: {
    prefix: { type: 'string', default: '', description: 'only names that start with this' },
    after: { type: 'string', optional: true, description: 'only names after this one' },
    limit: { type: 'integer', minimum: 1, maximum: 1000, default: 1000, description: 'at most this many' },
  },
  access: 'store',
  effect: 'read',
  result: { type: 'array', items: { type: 'object' } },
  route: { path: '/schedules', tag, examples: [{ summary: 'all schedules' }] },
  verb: { text: tableOf },
  async run(call: OperationCall, { prefix, after, limit }): Promise<ScheduleInfo[]> {
    const runKeys = new Set<string>()
    const pages = call.scan({ prefix: SCHEDULES + prefix }, (scanned): ScheduleInfo | undefined => {
      // The run's key sorts before the record.
      if (scanned.key.endsWith('/run')) runKeys.add(scanned.key)
      const name = nameOf(scanned.key)
      if (name === undefined || !name.startsWith(prefix)) return undefined
      const hasRunKey = runKeys.delete(runKey(name))
      if (after !== undefined && compareKeys(name, after) <= 0) return undefined
      const value = entryIn(scanned)?.value
      return isRecord(value) ? infoOf(name, value, hasRunKey) : undefined
    })
    let found: ScheduleInfo[] = []
    // Names do not sort like their keys: `a-b/state` is before `a/state`.
    for await (const page of pages)
      found = [...found, ...page].sort((a, b) => compareKeys(a.name, b.name)).slice(0, limit)
    return found
  },
})

const remove = operation({
  summary: 'remove the record of a schedule that no process runs any more',
  input: { name: { type: 'string', minLength: 1, description: 'the name of the schedule' } },
  access({ name }) {
    const prefix = `${SCHEDULES}${checkName('schedules.remove: name', name)}/`
    return (['read', 'delete'] as const).map((permission) => ({ permission, prefix }))
  },
  effect: 'write',
  target: ['name'],
  result: { type: 'object', required: ['removed'], properties: { removed: { type: 'boolean' } } },
  route: {
    tag,
    responses: { 409: { description: '`CONFLICT`: a run is in progress.' } },
    examples: [{ summary: 'an unknown name', body: { name: 'old-report' } }],
  },
  async run({ store }: OperationCall, { name }): Promise<{ removed: boolean }> {
    const key = stateKey(name)
    for (;;) {
      const entries = await getManyAsEntries(store, [key, runKey(name)], { consistency: 'strong' })
      const { state, run } = storedIn(entries)
      if (run !== undefined) {
        const text = `the schedule ${JSON.stringify(name)} has a run in progress; close it in every process first`
        throw new ConcordError('CONFLICT', text, { details: { name } })
      }
      const { succeeded } = await store.txn({
        compare: [{ key, revision: state?.revision ?? 0 }],
        success: [{ op: 'delete', key }],
      })
      if (succeeded) return { removed: state !== undefined }
    }
  },
})

export const scheduleOperations = { 'schedules.list': list, 'schedules.remove': remove }

/** `db.schedules`. */
export interface ScheduleOperations {
  /** The schedules whose keys the caller may read, in the order of their names. */
  readonly list: MethodOf<typeof list>
  /**
   * Removes the record of a schedule; a process that still runs it creates a new one at its next planned time. Rejects with
   * `CONFLICT` during a run. Needs the permissions `read` and `delete` on `schedules/NAME/`.
   */
  readonly remove: MethodOf<typeof remove>
}
