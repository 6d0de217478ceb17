/**
 * Lets the processes that share a store in PostgreSQL learn about each other with little traffic.
 *
 * Every few seconds, each process writes a JSON "report" about itself into a table (a "heartbeat", see
 * process-table.ts), and gets news of the others in return. With 100 processes, fetching all reports would move 10,000
 * reports in each such period. But large parts of the reports rarely change, or are the same for all processes. So the
 * database server sends only a summary. The SQL in `SUMMARY` builds it, and the class `Summaries` decodes it.
 *
 * The server cuts three pieces of text out of each report. `BriefReport` explains the fields. The layout is:
 *
 * `{"place":…,"support":…,"state":{…,"memory":{…}},"hashes":…,"announced":…}`
 *
 * - `place` is the text before `"support"`. It says where the process runs.
 * - `config` is the value of `"support"`, followed by `"memory"`. The rest of `"state"` keeps changing, and is left
 *   out.
 * - `hashes` is all the text after `"hashes":`.
 *
 * Two things keep the summary small:
 * - If several processes have the same `config` or `hashes`, that text is sent once (see `Groups`).
 * - The "roster", which is the list of processes with their `place` and `config`, is sent only if it has changed. To
 *   find that out, the server compares its digest (a hash) with the digest of the roster that the caller has.
 *
 * The server cuts text instead of parsing JSON, because parsing costs more, and one malformed report would fail the
 * whole statement. `Summaries` joins the pieces of each process again, and parses them. If a cut has landed in the
 * wrong place, their brackets are unbalanced and the parsing fails. The caller then reads the whole reports.
 */
import type { MemoryLimits } from '../../core/api/status.ts'
import { isMemoryLimits } from '../../engine/node/member-checks/member-data.ts'
import type { Support } from '../../engine/node/member-checks/support-check.ts'
import type { IndexedHash, Place } from './process-report.ts'

/**
 * A process is `live` while its heartbeats arrive, and `silent` once it has missed two. It is `overdue` if it has been
 * silent for so long that its row is about to be removed, unless it returns.
 */
export type Liveness = 'live' | 'silent' | 'overdue'

/** The parts of a report that do not change with every heartbeat. */
export interface BriefReport {
  /** The host and the pid of the process. */
  readonly place: Place
  /** The settings and plugins that the process supports. Each plugin's own settings are replaced by a digest. */
  readonly support: Support
  /** The limits on the memory of the process. */
  readonly memory: MemoryLimits | undefined
  /** Whether these limits apply only to the process itself (memory-guard.ts). */
  readonly isGuest: boolean
  /** Hashes of the process's copy of the store, by which processes notice that their copies differ. */
  readonly hashes: readonly IndexedHash[]
}

/**
 * The field `memory` as it is stored. A guest reports that it has no limits, and puts its real limits into `ofGuest`. So
 * even a reader that does not know of guests ignores these limits.
 */
export type ReportedMemory = MemoryLimits & { readonly ofGuest?: MemoryLimits | undefined }

type StoredBrief = Omit<BriefReport, 'memory' | 'isGuest'> & { readonly memory: ReportedMemory | undefined }

export interface ListedProcess {
  readonly id: string
  readonly liveness: Liveness
  /** Undefined if this version of Concord cannot read the report. */
  readonly brief: BriefReport | undefined
}

/**
 * Distinct texts, each with the positions in the roster of the processes that have it. The most common text comes first
 * and has no positions, because it applies to all processes that are not listed. For example,
 * `[['a', null], ['b', [2]]]` means that the third process has `b`, and all others have `a`.
 */
type Groups = readonly (readonly [text: string, positions: readonly number[] | null])[]

interface Roster {
  readonly processes: readonly (readonly [id: string, liveness: Liveness, place: string])[]
  readonly configs: Groups
}

const EMPTY_ROSTER: Roster = { processes: [], configs: [] }

export interface SummaryRow {
  readonly digest: string
  /** Null if the roster has not changed, that is, if the caller has sent the same digest. */
  readonly roster: Roster | null
  readonly hashes: Groups
}

/** The texts at which a report is cut: the start of `memory`, and the end of `state` that follows it. */
const MEMORY = ',"memory":{"quotaBytes":'
const HASHES = '},"hashes":'

/** An SQL expression that returns the `Groups` for one column of `parts` in the query below. */
const groupsOf = (column: string): string => `(
  select coalesce(json_agg(json_build_array(part, case when rank > 1 then positions end) order by rank), '[]') from (
    select ${column} as part, array_agg(at order by at) as positions, row_number() over (order by count(*) desc, min(at)) as rank
    from parts group by 1) g)`

/**
 * The end of a `with` query, which returns one `SummaryRow`. The start of the query must define `listed (id,
 * started_ms, liveness, report)`, with one row for each process. `$2` is the digest that the caller has.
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

/** Decodes summaries. Keeps the last roster, because the server does not send it again until it changes. */
export class Summaries {
  #last = { digest: '', roster: EMPTY_ROSTER }

  /** Returns the processes, oldest first. `query` runs a statement that ends in `SUMMARY`, with this digest as `$2`. */
  async fetch(query: (digest: string) => Promise<SummaryRow[]>): Promise<ListedProcess[]> {
    const previous = this.#last
    const summary = (await query(previous.digest))[0]!
    const roster = summary.roster ?? previous.roster
    this.#last = { digest: summary.digest, roster }
    const [configAt, hashesAt] = [byPosition(roster.configs), byPosition(summary.hashes)]
    return roster.processes.map(([id, liveness, place], at) => ({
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
    return checkedBrief(JSON.parse(text) as StoredBrief)
  } catch {
    return undefined
  }
}

/** Returns just the fields of a `BriefReport`. Throws if they do not have the expected shape. */
export function checkedBrief({ place, support, memory: reported, hashes }: StoredBrief): BriefReport {
  const memory = reported?.ofGuest ?? reported
  const isSound =
    typeof place.host === 'string' &&
    [support.bounds, support.settings].every((record) => typeof record === 'object') &&
    [support.slices, hashes, ...hashes].every((list) => Array.isArray(list)) &&
    (memory === undefined || isMemoryLimits(memory))
  if (!isSound) throw new TypeError('expected the report of a process')
  return { place, support, memory, isGuest: memory !== reported, hashes }
}
