/** The plugin's records in the users' key space: tickets (locks/queue.ts), instances (registry.ts) and schedules (schedules/record.ts). */
import type { RecordKind } from '../../engine/plugin.ts'
import { LOCKS } from './locks/queue.ts'
import { hasFormat, SCHEDULES } from './schedules/record.ts'

const hasOnly = (value: object, fields: readonly string[]): boolean =>
  Object.keys(value).every((field) => fields.includes(field))

export const records: readonly RecordKind[] = [
  {
    prefix: LOCKS,
    matches: (value) => Number.isInteger(value['permits']) && hasOnly(value, ['permits', 'value', 'process']),
  },
  {
    prefix: 'services/',
    matches: (value, id) =>
      value['id'] === id && typeof value['address'] === 'string' && hasOnly(value, ['id', 'address', 'meta']),
  },
  { prefix: SCHEDULES, matches: (value, id) => hasFormat(value) && (id === 'state' || id === 'run') },
]
