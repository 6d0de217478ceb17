/** `concord locks list` for people: one row for each holder and waiter. */
import { inspect } from 'node:util'
import { tableText, timeText } from '../../../engine/helpers/table-text.ts'
import type { LockCaller, LockInfo } from './types.ts'

const HEADING = ['NAME', 'PERMITS', 'WAITING', 'STATE', 'ID', 'TOKEN', 'TTL', 'HOST', 'PID', 'SINCE', 'VALUE']

const cellsOf = ({ id, token, ttl, process, value }: LockCaller): (string | number)[] => [
  id,
  token,
  ttl === null ? '-' : `${Math.ceil(ttl)} s`,
  process?.host ?? '-',
  process?.pid ?? '-',
  timeText(process && Math.floor(process.sinceMs / 1000) * 1000),
  value === undefined ? '-' : inspect(value, { breakLength: Infinity, compact: true }),
]

export function locksText(locks: readonly LockInfo[]): string {
  if (locks.length === 0) return 'no locks'
  const rows = locks.flatMap(({ name, permits, holders, waiters, waiting }) => [
    ...holders.map((caller) => [name, permits, waiting, 'holds', ...cellsOf(caller)]),
    ...waiters.map((caller) => [name, permits, waiting, 'waits', ...cellsOf(caller)]),
  ])
  return tableText([HEADING, ...rows])
}
