/**
 * The SQL of the table of processes, with the rules by which a process counts as dead. process-table.ts runs it.
 *
 * A process that crashes leaves its row behind, so each heartbeat also removes the rows of dead processes. A process is
 * `live` until its last heartbeat is 12 s old, and `silent` after that. After 20 s it can become `overdue`, which means
 * that its row is about to be removed.
 *
 * The difficulty is that an outage of the database makes all processes look dead. So a heartbeat removes a silent row
 * only if its sender's heartbeats have got through for 20 s, or after a "notice". A notice is a deadline that is
 * written into the silent row, and that the row's owner withdraws with its next heartbeat.
 *
 * For example, a process starts, and finds the row of a process that crashed a minute ago. Its first heartbeat gives
 * notice. If the server has been running all that time, any heartbeat at least 2.5 s later removes the row.
 *
 * | state of a row  | event                                               | next state      |
 * | --------------- | --------------------------------------------------- | --------------- |
 * | live            | 12 s pass without its heartbeat                     | silent          |
 * | silent          | another process sends a heartbeat                   | under notice    |
 * | under notice    | the same, once it is overdue and the notice is over | removed         |
 * | silent for 20 s | a heartbeat from a series that has lasted 20 s      | removed         |
 * | any but removed | its owner sends a heartbeat                         | live            |
 *
 * All times come from the server's clock. The parameter `s` is the quoted name of the schema.
 */
import { epochIsCurrent, sql } from './log-sql.ts'
import { SUMMARY } from './process-summary.ts'
import { isInHistory } from './snapshot-table.ts'

export const HEARTBEAT_MS = 5000
/** A process is silent when its last heartbeat is older than this. It has then missed two heartbeats. */
export const SILENT_MS = 12_000
/** A process is removed after this silence, at the earliest. */
export const REMOVE_MS = 20_000
/** The least time from a notice until the removal. It gives a living process time to send a heartbeat. */
export const NOTICE_MS = 2500

/** Every statement has the store's id as its first parameter. */
const STORE = '$1::int8'

// The column `since_ms` holds one of two times. A notice ends a series, so a row never needs both.
/** When the owner's unbroken series of heartbeats began. Never later than `seen_ms`. */
const SERIES_START = 'since_ms'
/** When the row's notice runs out. Always later than `seen_ms`. */
const NOTICE_END = 'since_ms'

/** Lets a commit return without waiting for the disk or a replica. If a heartbeat is lost, the next one replaces it. */
const ASYNCHRONOUS = `set_config('synchronous_commit', 'off', true)`

/**
 * The SQL that creates the table. `started_ms` is when the row was inserted, and `seen_ms` is its last heartbeat.
 *
 * No index covers a column that a heartbeat changes, and `fillfactor` leaves free space in each page. So the server can
 * reuse the space of old versions of a row without a vacuum.
 */
export const processTables = (s: string): string => `
  create table ${s}.processes (
    store int8 not null,
    id text not null,
    started_ms float8 not null,
    since_ms float8 not null,
    seen_ms float8 not null,
    report text not null,
    primary key (store, id)
  ) with (fillfactor = 30)`

/** All rows with their whole reports, the oldest process first. */
export const readStatement = (s: string): string => `
  with server as materialized (${serverOf(s)})
  select id, liveness, silent_ms as age_ms, seen_ms, report from ${processesWithLiveness(s, 'server')}
  where store = ${STORE} order by started_ms, id`

/** A summary of all rows. `$2` is the digest of the previous summary (process-summary.ts). */
export const listStatement = (s: string): string => `
  with server as materialized (${serverOf(s)}),
    listed as (select id, started_ms, liveness, report from ${processesWithLiveness(s, 'server')} where store = ${STORE}),
    ${SUMMARY}`

/** The parameters of a heartbeat, after the two of `listStatement`. */
const [OWN_ID, OWN_REPORT, IS_AFTER_OUTAGE] = ['$3::text', '$4::text', '$5::bool']
/** The last entry of the log that the process has received. */
const [OWN_INDEX, OWN_ORIGIN, OWN_EPOCH] = ['$6::int8', '$7::text', '$8::int8']

/** An SQL condition: this server has not lost that entry. If its row was compacted, only its epoch can show that. */
const hasOwnHistory = (s: string): string => `coalesce(
  (select origin = ${OWN_ORIGIN} from ${s}.log where store = ${STORE} and idx = ${OWN_INDEX}),
  ${isInHistory(s, OWN_INDEX, OWN_EPOCH)})`

/** A heartbeat. Each step uses only steps above it. All see the table as it was before the statement. */
export const heartbeatStatement = (s: string): string => sql`
  with server as materialized (${serverOf(s)}),

    // 1. Store the report. After a silence, begin a new series of heartbeats, which also withdraws a notice.
    // If a failover has lost entries that the process has received, store nothing, and so skip the steps 2 and 3. The
    // hashes, indexes and revisions in its report would be taken for those of this server's history.
    own_row as (
      insert into ${s}.processes as p (store, id, started_ms, ${SERIES_START}, seen_ms, report)
      select ${STORE}, ${OWN_ID}, ms, ms, ms, ${OWN_REPORT} from server, ${ASYNCHRONOUS} where ${hasOwnHistory(s)}
      on conflict (store, id) do update set seen_ms = excluded.seen_ms, report = excluded.report, ${SERIES_START} =
        case when excluded.seen_ms - p.seen_ms between 0 and ${SILENT_MS} then p.${SERIES_START} else excluded.seen_ms end
      returning seen_ms - ${SERIES_START} as series_ms),

    // 2. Lock the other processes' rows that have no recent heartbeat, and decide about each.
    verdicts as materialized (
      select id, case
          // Our own heartbeats have got through all this time, so the row's owner could have sent one, too.
          when own_row.series_ms > ${REMOVE_MS} and abs(silent_ms) > ${REMOVE_MS} then 'remove'
          // The row's last heartbeat lies in the future, because the clock was set back.
          when silent_ms < 0 then 'keep'
          // A silent row gets its first notice. After an outage, it gets a new one.
          when not has_notice or ${IS_AFTER_OUTAGE} then 'notify'
          when liveness = 'overdue' and notice_left_ms <= 0 then 'remove'
          else 'keep' end as verdict
      from own_row, ${processesWithLiveness(s, 'server')}
      where store = ${STORE} and id <> ${OWN_ID} and abs(silent_ms) > ${SILENT_MS}
      for update of p skip locked),

    // 3. Carry out the verdicts. After an outage the notice is longer, because the others may still be reconnecting.
    removed as (
      delete from ${s}.processes
      where store = ${STORE} and id in (select id from verdicts where verdict = 'remove') returning id),
    notified as (
      update ${s}.processes
      set ${NOTICE_END} = server.ms + case when ${IS_AFTER_OUTAGE} then ${REMOVE_MS} else ${NOTICE_MS} end from server
      where store = ${STORE} and id in (select id from verdicts where verdict = 'notify')),

    // 4. Return a summary of the rows. Allow for the writes above: this process is live, and removed rows are gone.
    listed as (
      select id, started_ms, case when id = ${OWN_ID} then 'live' else liveness end as liveness, report
      from ${processesWithLiveness(s, 'server')} where store = ${STORE} and id not in (select id from removed)),
    ${SUMMARY}`

/** Deletes the rows with the ids `$2`, except those with a later heartbeat than the matching time in `$3`. */
export const removeStatement = (s: string): string => `delete from ${s}.processes p
  using ${ASYNCHRONOUS}, unnest($2::text[], $3::float8[]) as ended (id, seen_ms)
  where store = ${STORE} and p.id = ended.id and p.seen_ms <= ended.seen_ms`

// ------------------------------------------------------------------------------------------ liveness

/**
 * A query for the server's time (`ms`), and for `is_settled`. That is true if this server has served the store for more
 * than `REMOVE_MS`, so that every living process has had time to send it a heartbeat.
 *
 * The store's log is divided into "epochs": a new one begins after the server has restarted, failed over, or been
 * restored from a dump. The query first checks that none of these has happened since the last epoch began.
 *
 * It then checks that this epoch is older than `REMOVE_MS`. The table `epochs` holds no time. But the epoch began no
 * later than either of these times, so the query uses the earlier one:
 * - The time of the epoch's oldest entry that is still in the log.
 * - The store's creation plus the epoch's number in seconds, because an epoch is numbered by the store's age.
 */
const serverOf = (s: string): string => `
  select ms, exists (
    select from ${s}.stores s,
      (select epoch, idx from ${s}.epochs where store = ${STORE} order by epoch desc limit 1) e
    where s.id = ${STORE} and ${epochIsCurrent(s, STORE)}
      and ms - ${REMOVE_MS} > least(s.created_ms + 1000 * e.epoch,
        (select wall_ms from ${s}.log l where l.store = ${STORE} and l.idx >= e.idx order by l.idx limit 1))) as is_settled
  from ${s}.now_ms() ms`

/**
 * A `from` list: the table as `p`, joined with the result of `serverOf` under the name `server`. It adds the columns:
 * - `silent_ms`: the time since the last heartbeat. Negative if the server's clock was set back.
 * - `has_notice`, and `notice_left_ms`, which is negative in a silent row whose notice has run out, or that has none.
 * - `liveness`: `live`, `silent` or `overdue`.
 */
const processesWithLiveness = (s: string, server: string): string => `
  ${s}.processes p, ${server},
  lateral (select
    ${server}.ms - p.seen_ms as silent_ms,
    p.${NOTICE_END} > p.seen_ms as has_notice,
    p.${NOTICE_END} - ${server}.ms as notice_left_ms) times,
  lateral (select case
    when silent_ms <= ${SILENT_MS} then 'live'
    when silent_ms > ${REMOVE_MS} and ${server}.is_settled and notice_left_ms <= ${NOTICE_MS} then 'overdue'
    else 'silent' end as liveness) judged`
