/**
 * After a crash or a promotion of the server, revisions rise by a multiple of a million. The checker needs consecutive
 * ones, so it gets a history without these jumps; that the real revisions are consistent is checked here.
 */
import { acknowledged } from '../checker/writes.ts'
import type { History, Problem } from '../history.ts'
import type { WatchEvent } from '../watchers/watch-record.ts'

/** More than an episode has revisions. */
const JUMP = 1_000_000

/** The same for all revisions between two jumps, and higher after each. */
export const eraOf = (revision: number): number => Math.floor(revision / JUMP)

/** Real revisions rise with the consecutive ones, and all processes and clients agree on them. */
export function checkJumps({ histories, operations }: History): Problem[] {
  const all = [
    ...histories.flatMap(({ changes }) => changes.map(({ revision }) => revision)),
    ...operations.flatMap((operation) => acknowledged(operation) ?? []),
  ]
  const sorted = [...new Set(all)].sort((a, b) => a - b)
  const at = sorted.findIndex((revision, n) => n > 0 && revision % JUMP <= sorted[n - 1]! % JUMP)
  if (at < 0) return []
  const message = `revision ${sorted[at]} does not continue ${sorted[at - 1]}`
  return [{ rule: 'revisions only jump', message, evidence: [] }]
}

/** @param isLost whether a failover has lost a revision. It becomes -1, so that it is not taken for a later one. */
export function withoutJumps(
  { operations, histories, watchRecords = [], ...others }: History,
  isLost: (revision: number) => boolean,
): History {
  const renumber = (revision: number): number => (isLost(revision) ? -1 : revision % JUMP)
  const records = watchRecords.map((record) => ({ ...record, events: withoutReportedJumps(record.events) }))
  return { ...others, ...renumbered({ operations, histories, watchRecords: records }, renumber) }
}

/** A batch that only reports a jump would repeat the revision before it. */
function withoutReportedJumps(events: readonly WatchEvent[]): WatchEvent[] {
  return events.filter((event, at) => {
    const before = events[at - 1]
    if (event.kind !== 'batch' || before?.kind !== 'batch') return true
    const { revision, changes, snapshot } = event.batch
    const step = revision - before.batch.revision
    return changes.length > 0 || snapshot !== undefined || step <= 0 || step % JUMP !== 0
  })
}

/** A copy in which every field that is named after a revision, and the text of a refusal, has no jumps. */
export function renumbered<T>(value: T, renumber: (revision: number) => number, field = ''): T {
  if (typeof value === 'number') return (/revisions?$/i.test(field) ? renumber(value) : value) as T
  if (typeof value === 'string' && field === 'text')
    return value.replaceAll(/\d{7,}/g, (digits) => String(renumber(Number(digits)))) as T
  if (Array.isArray(value)) return value.map((item: unknown) => renumbered(item, renumber, field)) as T
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).map(([name, item]) => [name, renumbered(item, renumber, name)]),
  ) as T
}
