/**
 * Pieces of SQL that several of the log's stored functions share (log-functions.ts, log-append.ts). `s` is the quoted
 * name of the schema. A piece uses no variable of the function around it, except those that it gets as arguments.
 */
import { body } from './quoting.ts'

/**
 * Leaves out the lines that begin with `//`, which are notes for the reader of the source. So a note can be reworded
 * without changing a stored function. Comments that begin with `--` go to the database.
 */
export function sql(texts: TemplateStringsArray, ...values: readonly (string | number)[]): string {
  const withoutNotes = texts.map((text) => text.replaceAll(/\n *\/\/.*/g, ''))
  return String.raw({ raw: withoutNotes }, ...values)
}

/** Like `sql`, and quotes the result as the body of a stored function. */
export const plpgsql: typeof sql = (texts, ...values) => body(sql(texts, ...values))

/**
 * Settings that make a function use the log's index. Otherwise a query plan that was cached while the log was short
 * would go on scanning the whole table. Forbidding scans inflates the estimated costs so much that the server would
 * compile the query, so JIT is turned off, too.
 */
export const BY_INDEX = 'set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan'

/**
 * Switches a procedure to the isolation level "read committed", if the role has another default. At a stricter level, a
 * statement that runs after waiting for the lock would not see what the lock's previous holder wrote. The level can only
 * be set in a new transaction, hence the commit. That commit is empty: this piece stands only at the start of a
 * procedure, or right after another commit.
 */
export const USE_READ_COMMITTED = `
  if current_setting('transaction_isolation') <> 'read committed' then
    commit;
    set transaction isolation level read committed;
  end if;`

/**
 * Makes the commit wait for the disk and for synchronous standbys, whatever the role's defaults are. Also enables
 * warnings, because a warning is the client's only sign that this wait was canceled.
 */
export const DURABLE = `
  if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  if current_setting('client_min_messages') = 'error' then
    perform set_config('client_min_messages', 'warning', true);
  end if;`

/**
 * Makes the commit wait until the standbys have all earlier commits. A transaction waits for standbys only if it has
 * written to the WAL (PostgreSQL's own log). Setting a sequence is such a write, and needs no row lock and leaves no
 * dead row.
 */
export const awaitStandbys = (s: string): string => `perform setval(${body(`${s}.standby_wait`)}, 1);`

/**
 * An SQL condition: the server has run without interruption since the epoch of the store began. It checks the
 * row that `markEpoch` wrote.
 *
 * A crash or the promotion of a standby removes the row, because its table is unlogged. A restart changes the
 * server's start time. Restoring a dump inserts the row in another transaction, so `writer` differs from `xmin`.
 */
export const epochIsCurrent = (s: string, store: string): string => `exists (
  select from ${s}.current_epoch c
  where c.store = ${store} and c.writer = c.xmin and c.server_start = pg_postmaster_start_time())`

/** Records that the current epoch of the store has begun on this run of the server. */
export const markEpoch = (s: string, store: string): string => `
  insert into ${s}.current_epoch values (${store}, pg_current_xact_id()::xid, pg_postmaster_start_time())
    on conflict (store) do update set writer = excluded.writer, server_start = excluded.server_start;`
