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
 * All times come from the server's clock. The parameter `s` is the quoted name of the schema.
 */
import { SUMMARY } from './process-summary.ts'

export const HEARTBEAT_MS = 5000
/** A process is silent when its last heartbeat is older than this. It has then missed two heartbeats. */
export const SILENT_MS = 12_000
/** A process is removed after this silence, at the earliest. */
export const REMOVE_MS = 20_000
/** The least time from a notice until the removal. It gives a living process time to send a heartbeat. */
export const NOTICE_MS = 2500

// The parameters of the statements. `$2` belongs to `SUMMARY`: it is the digest of the previous summary.
const STORE = '$1::int8'
const OWN_ID = '$3::text'
const OWN_REPORT = '$4::text'
const IS_AFTER_OUTAGE = '$5::bool'

/** Lets a commit return without waiting for the disk or a replica. If a heartbeat is lost, the next one replaces it. */
const ASYNCHRONOUS = `set_config('synchronous_commit', 'off', true)`

/**
 * The SQL that creates the table. It has three times:
 * - `started_ms` is when the row was inserted.
 * - `seen_ms` is the time of the last heartbeat.
 * - `since_ms` is when the process's unbroken series of heartbeats began. A notice ends that series, and stores its
 *   deadline here, which is always later than `seen_ms`. Read the column as `has_notice` and `notice_left_ms` (below).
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
  select id, liveness, silent_ms as age_ms, seen_ms, report from ${processesWithLiveness(s)}
  where store = ${STORE} order by started_ms, id`

/** A summary of all rows (process-summary.ts). */
export const listStatement = (s: string): string => `
  with server as materialized (${serverOf(s)}),
    listed as (select id, started_ms, liveness, report from ${processesWithLiveness(s)} where store = ${STORE}),
    ${SUMMARY}`

/** A heartbeat. It returns a summary of the rows that it has not removed, as they were before the statement. */
export const heartbeatStatement = (s: string): string => `
  with server as materialized (${serverOf(s)}),
    own_row as (${writeOwnRow(s)}),
    verdicts as materialized (${judgeSilentRows(s)}),
    removed as (${removeDeadRows(s)}),
    notified as (${giveNotices(s)}),
    listed as (${listRemainingRows(s)}),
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
 * restored from a dump. The query first checks that none of these has happened since the last epoch began. That is the
 * condition on `current_epoch`, which `epochIsCurrent` in log-sql.ts explains.
 *
 * It then checks that this epoch is older than `REMOVE_MS`. The table `epochs` holds no time. But the epoch began no
 * later than either of these times, so the query uses the earlier one:
 * - The time of the epoch's oldest entry that is still in the log.
 * - The store's creation plus the epoch's number in seconds, because an epoch is numbered by the store's age.
 */
const serverOf = (s: string): string => `
  select ms, exists (
    select from ${s}.stores s, ${s}.current_epoch c,
      (select epoch, idx from ${s}.epochs where store = ${STORE} order by epoch desc limit 1) e
    where s.id = ${STORE} and c.store = ${STORE} and c.writer = c.xmin and c.server_start = pg_postmaster_start_time()
      and ms - ${REMOVE_MS} > least(s.created_ms + 1000 * e.epoch,
        (select wall_ms from ${s}.log l where l.store = ${STORE} and l.idx >= e.idx order by l.idx limit 1))) as is_settled
  from ${s}.now_ms() ms`

/**
 * A `from` list: the table as `p`, joined with `server`, and with four more columns. `silent_ms` is negative if the
 * server's clock was set back. `notice_left_ms` is negative in a silent row whose notice has run out, or that has none.
 */
const processesWithLiveness = (s: string): string => `
  ${s}.processes p, server,
  lateral (select
    server.ms - p.seen_ms as silent_ms,
    p.since_ms > p.seen_ms as has_notice,
    p.since_ms - server.ms as notice_left_ms) times,
  lateral (select case
    when silent_ms <= ${SILENT_MS} then 'live'
    when silent_ms > ${REMOVE_MS} and server.is_settled and notice_left_ms <= ${NOTICE_MS} then 'overdue'
    else 'silent' end as liveness) judged`

// -------------------------------------------------------------------------- the steps of a heartbeat

/** Stores the report. After a silence, it begins a new series of heartbeats, which also withdraws a notice. */
const writeOwnRow = (s: string): string => `
  insert into ${s}.processes as p (store, id, started_ms, since_ms, seen_ms, report)
  select ${STORE}, ${OWN_ID}, ms, ms, ms, ${OWN_REPORT} from server, ${ASYNCHRONOUS}
  on conflict (store, id) do update set seen_ms = excluded.seen_ms, report = excluded.report, since_ms =
    case when excluded.seen_ms - p.seen_ms between 0 and ${SILENT_MS} then p.since_ms else excluded.seen_ms end
  returning seen_ms - since_ms as series_ms`

/**
 * Locks the other processes' rows that have no recent heartbeat, and decides about each. Silence counts only while the
 * database is known to have been within reach. The cases are, in order:
 * 1. This process's own heartbeats have got through for `REMOVE_MS`, so the row's owner could have sent one, too.
 * 2. The row's last heartbeat lies in the future, because the clock was set back. Only case 1 removes such a row.
 * 3. A silent row gets its first notice. After an outage, it gets a new one.
 * 4. The notice of an overdue row has run out.
 */
const judgeSilentRows = (s: string): string => `
  select id, case
      when own_row.series_ms > ${REMOVE_MS} and abs(silent_ms) > ${REMOVE_MS} then 'remove'
      when silent_ms < 0 then 'keep'
      when not has_notice or ${IS_AFTER_OUTAGE} then 'notify'
      when liveness = 'overdue' and notice_left_ms <= 0 then 'remove'
      else 'keep' end as verdict
  from own_row, ${processesWithLiveness(s)}
  where store = ${STORE} and id <> ${OWN_ID} and abs(silent_ms) > ${SILENT_MS}
  for update of p skip locked`

const removeDeadRows = (s: string): string => `
  delete from ${s}.processes
  where store = ${STORE} and id in (select id from verdicts where verdict = 'remove') returning id`

/** After an outage the notice is longer, because the other processes may still be reconnecting. */
const giveNotices = (s: string): string => `
  update ${s}.processes
  set since_ms = server.ms + case when ${IS_AFTER_OUTAGE} then ${REMOVE_MS} else ${NOTICE_MS} end from server
  where store = ${STORE} and id in (select id from verdicts where verdict = 'notify')`

/** The statement cannot see its own writes, so this allows for them: this process is live, and removed rows are gone. */
const listRemainingRows = (s: string): string => `
  select id, started_ms, case when id = ${OWN_ID} then 'live' else liveness end as liveness, report
  from ${processesWithLiveness(s)} where store = ${STORE} and id not in (select id from removed)`
