/**
 * What a process needs to know about the others at every heartbeat, in an answer whose size does not depend on their
 * number while nothing changes. The list of processes is sent only if its digest has changed, and a part of the report
 * that several processes have in common is sent once.
 *
 * The server cuts the reports as text. Parsing them would cost it more, and one malformed report would fail the statement.
 * A wrong cut leaves brackets unbalanced, so it is noticed here, and the caller then reads the whole rows.
 */
import type { MemoryLimits } from '../../core/api/types.ts'
import { isMemoryLimits } from '../../engine/node/member-checks/member-data.ts'
import type { Support } from '../../engine/node/member-checks/support-check.ts'
import type { IndexedHash, Place } from './process-table.ts'

/** `overdue`: silent for so long that it is removed in a moment, unless it returns. */
export type Liveness = 'live' | 'silent' | 'overdue'

/** The parts of a report that do not change with every heartbeat. */
export interface BriefReport {
  readonly place: Place
  /** The settings of its slices are digests. */
  readonly support: Support
  readonly memory: MemoryLimits | undefined
  readonly hashes: readonly IndexedHash[]
}

export interface ListedProcess {
  readonly id: string
  readonly liveness: Liveness
  /** Undefined if this version cannot read it. */
  readonly brief: BriefReport | undefined
}

/** Each text with the positions of the processes that have it. The first is that of all other processes, and has none. */
type Groups = readonly (readonly [text: string, positions: readonly number[] | null])[]

interface Roster {
  readonly processes: readonly (readonly [id: string, liveness: Liveness, place: string])[]
  readonly configs: Groups
}

export interface SummaryRow {
  readonly digest: string
  /** Null if the caller has that digest. */
  readonly roster: Roster | null
  readonly hashes: Groups
}

const MEMORY = ',"memory":{"quotaBytes":'
const HASHES = '},"hashes":'

const groupsOf = (column: string): string => `(
  select coalesce(json_agg(json_build_array(part, case when rank > 1 then positions end) order by rank), '[]') from (
    select ${column} as part, array_agg(at order by at) as positions, row_number() over (order by count(*) desc, min(at)) as rank
    from parts group by 1) g)`

/**
 * The end of a `with` query that has `listed (id, started_ms, liveness, report)`. It returns one `SummaryRow`.
 * `$2` is the digest that the caller has.
 */
export const SUMMARY = `parts as materialized (
    select id, liveness, row_number() over (order by started_ms, id) - 1 as at,
      split_part(report, ',"support":', 1) as place,
      split_part(split_part(report, ',"support":', 2), ',"state":', 1) || '${MEMORY}' ||
        split_part(split_part(report, '${MEMORY}', 2), '${HASHES}', 1) as config,
      split_part(split_part(report, '${MEMORY}', 2), '${HASHES}', 2) as hashes
    from listed
  ), roster as materialized (
    select json_build_object('configs', ${groupsOf('config')},
      'processes', coalesce(json_agg(json_build_array(id, liveness, place) order by at), '[]')) as roster from parts)
  select digest, case when digest <> $2 then roster end as roster, ${groupsOf('hashes')} as hashes
  from roster, left(encode(sha256(convert_to(roster::text, 'UTF8')), 'base64'), 22) digest`

/** Keeps the last list of processes that the server has sent. */
export class Summaries {
  digest = ''
  #roster: Roster = { processes: [], configs: [] }

  /** The oldest process first. Takes the answers in the order of their statements. */
  expand({ digest, roster, hashes }: SummaryRow): ListedProcess[] {
    this.digest = digest
    this.#roster = roster ?? this.#roster
    const [configAt, hashesAt] = [byPosition(this.#roster.configs), byPosition(hashes)]
    return this.#roster.processes.map(([id, liveness, place], at) => ({
      id,
      liveness,
      brief: parseBrief(`${place},"support":${configAt(at)},"hashes":${hashesAt(at)}`),
    }))
  }
}

function byPosition(groups: Groups): (position: number) => string {
  const texts = new Map(groups.flatMap(([text, positions]) => (positions ?? []).map((at) => [at, text])))
  return (position) => texts.get(position) ?? groups[0]![0]
}

function parseBrief(text: string): BriefReport | undefined {
  try {
    return checkedBrief(JSON.parse(text) as BriefReport)
  } catch {
    return undefined
  }
}

/** Throws if the report has another shape. */
export function checkedBrief({ place, support, memory, hashes }: BriefReport): BriefReport {
  const isSound =
    typeof place.host === 'string' &&
    [support.bounds, support.settings].every((record) => typeof record === 'object') &&
    [support.slices, hashes, ...hashes].every((list) => Array.isArray(list)) &&
    (memory === undefined || isMemoryLimits(memory))
  if (!isSound) throw new TypeError('expected the report of a process')
  return { place, support, memory, hashes }
}
