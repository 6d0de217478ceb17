/**
 * The SQL that lets several processes share one ordered log in PostgreSQL, in place of Raft. This file has the log's
 * tables, and the stored functions that append to the log and read it. schema.ts creates them, and log-table.ts calls
 * them. They are part of the stored format, which docs/internals/postgres-format.md describes.
 *
 * An entry is a row of the table `log`, with a batch of commands or none. Appends take the store's advisory lock ("the
 * lock"), so entries get consecutive indexes. The last entry is the "head". Further terms:
 * - An "origin" is the unique id that a process gives its entry. An origin is appended only once, so a process can
 *   safely resend an entry after a lost answer.
 * - A "position" names the last entry that the caller has received (`p_after`, `p_after_origin`, `p_after_epoch`).
 *   Reads and appends check it, because the server may have lost entries in a crash or a failover.
 * - An "epoch" is a period in which the server has run without interruption. After a restart, a failover or a restore,
 *   these functions serve no read or append until `begin_epoch` has started the next epoch.
 * - "Cluster time" (`cluster_ms`) is the store's clock. It advances with the server's clock, but never runs backwards
 *   from one entry to the next.
 * - A "standby" is a replica of the server. A durable commit waits until the synchronous standbys have it. If that wait
 *   is canceled, PostgreSQL makes the commit visible anyway, although a failover could still lose it.
 *
 * In the functions of this file, the parameter `s` is the quoted name of the schema.
 */
import type { Database } from './connection/database.ts'
import { OWN_SEARCH_PATH, body } from './quoting.ts'

/** Limits on the entries in one response. The first entry is returned even if it alone exceeds `READ_BYTES`. */
export const READ_ROWS = 1024
export const READ_BYTES = 4 * 1024 * 1024

/**
 * Settings that make a function use the log's index. Otherwise a query plan that was cached while the log was short
 * would go on scanning the whole table. Forbidding scans inflates the estimated costs so much that the server would
 * compile the query, so JIT is turned off, too.
 */
const BY_INDEX = 'set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan'

/**
 * Switches a procedure to the isolation level "read committed", if the role has another default. At a stricter level, a
 * statement that runs after waiting for the lock would not see what the lock's previous holder wrote.
 */
const READ_COMMITTED = `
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
const awaitStandbys = (s: string): string => `perform setval(${body(`${s}.standby_wait`)}, 1);`

/** The SQL that creates the log's tables and functions. */
export const logTables = (s: string): string => `${tables(s)}\n${logFunctions(s, 'create')}`

/** The SQL that creates or replaces the log's functions, except `now_ms`, which does not use the schema's name. */
export const logFunctions = (s: string, create: 'create' | 'create or replace'): string =>
  [waitForLock, openStore, beginEpoch, readLog, placeEntry, append]
    .map((part) => `${create} ${part(s)}`)
    .join('\n')

/**
 * An SQL condition: the schema's functions use the schema's own tables. After a schema is renamed, the bodies of its
 * functions still contain the old name, which may now belong to another schema. All functions are written in one
 * transaction, so it is enough to check `open_store`.
 */
export const hasOwnFunctions = (s: string): string =>
  `pg_catalog.strpos(pg_catalog.pg_get_functiondef(${body(`${s}.open_store(text)`)}::pg_catalog.regprocedure),
    ${body(`insert into ${s}.stores`)}) > 0`

/**
 * Wraps the first argument of a call of these functions, the store's id or name, in an expression with two safeguards.
 * They are in the call because the functions in existing schemas lack them, and a role may not be allowed to replace
 * those functions. As part of the call, they also run on the same server as the function.
 *
 * - The argument becomes null if the functions would use another schema's tables. No store has null as its id or name.
 * - The expression sets `lock_timeout` for the transaction, so that the server gives up a long wait for a lock. This
 *   also works behind a connection pooler, where the session has none of our settings.
 */
export const checkedArgument = ({ schema: s, lockTimeoutMs }: Database, argument: string): string => `case
  when ${hasOwnFunctions(s)} and pg_catalog.set_config('lock_timeout', '${lockTimeoutMs}', true) is not null
    then ${argument} end`

/** An SQL condition: the server is read-only. It may then be a former primary, whose log is out of date. */
export const IS_READ_ONLY = `pg_catalog.current_setting('transaction_read_only') = 'on'`

/**
 * Like `checkedArgument`, but makes the call fail on a read-only server, even if the procedure would find nothing to
 * write. The call of `nextval` is there only to raise that error.
 */
export const writableArgument = (db: Database, argument: string): string => `case
  when ${IS_READ_ONLY} then case when pg_catalog.nextval(${body(`${db.schema}.inbox_order`)}) is null then ${argument} end
  else ${checkedArgument(db, argument)} end`

const tables = (s: string): string => `
  create function ${s}.now_ms() returns int8 language sql
    as 'select floor(date_part(''epoch'', clock_timestamp()) * 1000)::int8';

  create table ${s}.stores (
    id int8 primary key, name text not null unique, cluster_id text not null, created_ms int8 not null);

  create table ${s}.log (
    store int8, idx int8, epoch int8 not null, cluster_ms int8 not null, wall_ms int8 not null,
    origin text not null, data bytea not null,
    primary key (store, idx)
  ) with (toast_tuple_target = 8160);
  alter table ${s}.log alter data set storage external;

  create table ${s}.epochs (store int8, epoch int8, idx int8 not null, primary key (store, epoch));

  create unlogged table ${s}.current_epoch (
    store int8 primary key, writer xid not null, server_start timestamptz not null);

  -- Logged. That of an identity column would be unlogged, which some releases cannot read after a promotion.
  create sequence ${s}.inbox_order;

  create sequence ${s}.standby_wait;

  create unlogged table ${s}.inbox (
    store int8, seq int8 default nextval(${body(`${s}.inbox_order`)}),
    after_idx int8 not null, after_origin text not null, origin text not null, data bytea not null,
    primary key (store, seq)
  ) with (toast_tuple_target = 8160);
  alter table ${s}.inbox alter data set storage external;`

/**
 * An SQL condition: the server has run without interruption since the epoch began. It checks the row that `markEpoch`
 * wrote. A crash or the promotion of a standby removes the row, because its table is unlogged. A restart changes the
 * server's start time. Restoring a dump inserts the row in another transaction, so `writer` differs from `xmin`.
 */
const epochIsCurrent = (s: string): string => `exists (
  select from ${s}.current_epoch c
  where c.store = p_store and c.writer = c.xmin and c.server_start = pg_postmaster_start_time())`

const markEpoch = (s: string): string => `
  insert into ${s}.current_epoch values (p_store, pg_current_xact_id()::xid, pg_postmaster_start_time())
    on conflict (store) do update set writer = excluded.writer, server_start = excluded.server_start;`

/**
 * Takes the store's lock, or returns false after 3 s. While a synchronous standby is unreachable, the lock's holder
 * cannot finish its commit, and keeps the lock. Without the limit, every client that gives up and reconnects would
 * leave one more session waiting, until the server has no connections left.
 */
const waitForLock = (s: string): string => `
  function ${s}.wait_for_lock(p_store int8) returns bool language plpgsql set lock_timeout = '3s' as ${body(`
  begin
    perform pg_advisory_xact_lock(p_store);
    return true;
  exception when lock_not_available then
    return false;
  end`)};`

/** Creates the store with its empty entry 0, unless a store of that name exists. The id is a random 52-bit number. */
const openStore = (s: string): string => `
  procedure ${s}.open_store(p_name text) language plpgsql as ${body(`
  declare
    p_store int8;
    created int8 := ${s}.now_ms();
    random_id text := gen_random_uuid();
  begin
    ${READ_COMMITTED} ${DURABLE}
    insert into ${s}.stores values (('x' || encode(sha256(convert_to(random_id, 'UTF8')), 'hex'))::bit(52)::int8, p_name, random_id, created)
      on conflict (name) do nothing returning id into p_store;
    if found then
      insert into ${s}.log values (p_store, 0, 0, 0, created, '', '');
      insert into ${s}.epochs values (p_store, 0, 0);
      ${markEpoch(s)}
    else
      -- Sessions that were terminated while they waited for the lock have left these.
      select id into p_store from ${s}.stores where name = p_name;
      delete from ${s}.inbox where store = p_store and after_idx < (select min(idx) from ${s}.log where store = p_store);
    end if;
    commit;
  end`)};`

/**
 * Starts a new epoch by appending an empty entry, unless another process has already done so. The epoch's number is the
 * store's age in seconds, and at least one more than the last. `is_done` is false if the lock was not free in time.
 */
const beginEpoch = (s: string): string => `
  procedure ${s}.begin_epoch(p_store int8, inout is_done bool) language plpgsql as ${body(`
  declare
    head record;
    wall int8;
    next_epoch int8;
  begin
    ${READ_COMMITTED} ${DURABLE}
    is_done := ${s}.wait_for_lock(p_store);
    if not is_done or ${epochIsCurrent(s)} then return; end if;
    select idx, epoch, cluster_ms, wall_ms into strict head from ${s}.log where store = p_store order by idx desc limit 1;
    wall := ${s}.now_ms();
    select greatest(head.epoch + 1, (wall - created_ms) / 1000) into strict next_epoch from ${s}.stores where id = p_store;
    insert into ${s}.log values (
      p_store, head.idx + 1, next_epoch, head.cluster_ms + greatest(0, wall - head.wall_ms), wall, gen_random_uuid(), '');
    insert into ${s}.epochs values (p_store, next_epoch, head.idx + 1);
    ${markEpoch(s)}
    commit;
  end`)};`

/**
 * Returns the entries after the caller's position, as many as fit one response, with one of these values in `status`:
 * - `ok`: the position is in the log. `entries` is null if nothing follows it.
 * - `compacted`: the position was deleted as too old, so the caller must load a snapshot.
 * - `forked`: the position is not in this log's history, so the database has lost entries that the caller has seen.
 * - `interrupted`: a new epoch must begin first.
 *
 * The function is declared `stable`, so that all of its statements see the same state of the database. It leaves out
 * the data of the entry with the origin `p_omit`, which the caller has just sent.
 */
const readLog = (s: string): string => `
  function ${s}.read_log(
    p_store int8, p_after int8, p_after_origin text, p_after_epoch int8, p_omit text,
    out status text, out head_idx int8, out cluster_now int8, out entries json
  ) language plpgsql stable ${BY_INDEX} ${OWN_SEARCH_PATH} as ${body(`
  declare
    head record;
  begin
    if pg_is_in_recovery() then
      raise 'the server is a standby, expected the primary' using errcode = 'read_only_sql_transaction';
    end if;
    select idx, origin, cluster_ms, wall_ms, ${epochIsCurrent(s)} as is_current into head
      from ${s}.log where store = p_store order by idx desc limit 1;
    if not found then status := 'forked'; return; end if;
    if not head.is_current then status := 'interrupted'; return; end if;
    status := 'ok';
    head_idx := head.idx;
    cluster_now := head.cluster_ms + greatest(0, ${s}.now_ms() - head.wall_ms);
    if head.idx = p_after and head.origin = p_after_origin then return; end if;

    select json_agg(
        json_build_array(idx, epoch, cluster_ms, wall_ms, origin,
          case when origin is distinct from p_omit then encode(data, 'base64') end)
        order by idx)
      into entries
      from (
        select *, sum(octet_length(data)) over (order by idx rows unbounded preceding) - octet_length(data) as bytes_before
        from ${s}.log where store = p_store and idx > p_after and idx <= p_after + ${READ_ROWS}) next
      where bytes_before < ${READ_BYTES}
        and exists (select from ${s}.log where store = p_store and idx = p_after and origin = p_after_origin);
    if entries is not null then return; end if;

    -- The caller's entry is gone. It was part of this history if its epoch had not ended before it.
    select case when p_after < (select min(idx) from ${s}.log where store = p_store)
        and p_after_epoch = (select max(epoch) from ${s}.epochs where store = p_store and idx <= p_after)
      then 'compacted' else 'forked' end into status;
  end`)};`

/**
 * The part of `append` that runs under the lock. Inserts the entry, unless its origin is already in the log, the
 * caller's position is unknown, or the epoch is over. `p_seq` is the entry's row in `inbox`, if it had to wait.
 *
 * - `placed` is the entry's index, or null if the entry was neither inserted nor found.
 * - `was_grouped` is true if another session has committed the entry from `inbox`, and the entry was not resent.
 * - `entries` is set only if the new entry is all that the caller lacks. `append` can then skip the read.
 */
const placeEntry = (s: string): string => `
  function ${s}.place_entry(
    p_store int8, p_after int8, p_after_origin text, p_origin text, p_data bytea, p_is_resent bool, p_seq int8,
    out placed int8, out was_grouped bool, out cluster_now int8, out entries json
  ) language plpgsql ${BY_INDEX} ${OWN_SEARCH_PATH} as ${body(`
  declare
    head record;
    wall int8;
    is_known bool;
    was_taken bool := false;
  begin
    if p_seq is not null then
      delete from ${s}.inbox where store = p_store and seq = p_seq;
      was_taken := not found;
    end if;
    select idx, epoch, origin, cluster_ms, wall_ms into head
      from ${s}.log where store = p_store and ${epochIsCurrent(s)} order by idx desc limit 1;
    if not found then return; end if;

    if head.idx <> p_after or head.origin <> p_after_origin then
      select bool_or(idx = p_after and origin = p_after_origin), min(idx) filter (where origin = p_origin)
        into is_known, placed from ${s}.log where store = p_store and idx >= p_after;
      if placed is not null then
        -- The first attempt may not have waited for the standby. Under the lock, so that attempts do not pile up.
        if p_is_resent then ${awaitStandbys(s)} end if;
        was_grouped := not p_is_resent;
        return;
      end if;
      if is_known is not true then
        if was_taken then raise 'the log was compacted while the entry waited for the lock'; end if;
        return;
      end if;
    end if;

    placed := head.idx + 1;
    wall := ${s}.now_ms();
    cluster_now := head.cluster_ms + greatest(0, wall - head.wall_ms);
    insert into ${s}.log values (p_store, placed, head.epoch, cluster_now, wall, p_origin, p_data);
    if p_seq is not null then
      -- Group commit. Earlier rows belong to sessions that are ahead in the lock's queue, or are dead rows.
      with taken as (delete from ${s}.inbox where store = p_store and seq > p_seq returning *)
      insert into ${s}.log
        select p_store, placed + row_number() over (order by seq), head.epoch, cluster_now, wall, origin, data
        from (select distinct on (origin) * from taken order by origin, seq) t
        where (select bool_or(l.idx = t.after_idx and l.origin = t.after_origin) and not bool_or(l.origin = t.origin)
          from ${s}.log l where l.store = p_store and l.idx >= t.after_idx);
    elsif head.idx = p_after and not p_is_resent then
      entries := json_build_array(json_build_array(placed, head.epoch, cluster_now, wall, p_origin, null));
    end if;
  end`)};`

/**
 * Appends an entry, and then returns what `read_log` would. It is a procedure so that it can commit before it responds.
 * The lock is therefore never held while the server waits for a client.
 *
 * If another session holds the lock, the entry is first put into the table `inbox`. A session that gets the lock after
 * waiting also appends the later entries of `inbox`, so that they share one commit (a "group commit"). The status is
 * `busy` if the lock was not free in time.
 */
const append = (s: string): string => `
  procedure ${s}.append(
    p_store int8, p_after int8, p_after_origin text, p_after_epoch int8, p_origin text, p_data bytea, p_is_resent bool,
    inout placed int8, inout status text, inout head_idx int8, inout cluster_now int8, inout entries json
  ) language plpgsql as ${body(`
  declare
    queued int8;
    result record;
  begin
    ${READ_COMMITTED}
    if not pg_try_advisory_xact_lock(p_store) then
      perform set_config('synchronous_commit', 'off', true);
      insert into ${s}.inbox (store, after_idx, after_origin, origin, data)
        values (p_store, p_after, p_after_origin, p_origin, p_data) returning seq into queued;
      commit;
      ${READ_COMMITTED}
      if not ${s}.wait_for_lock(p_store) then
        delete from ${s}.inbox where store = p_store
          and seq = (select seq from ${s}.inbox where store = p_store and seq = queued for update skip locked);
        status := 'busy';
        return;
      end if;
    end if;
    ${DURABLE}
    result := ${s}.place_entry(p_store, p_after, p_after_origin, p_origin, p_data, p_is_resent, queued);
    commit;
    if result.was_grouped and current_setting('synchronous_standby_names') <> '' then
      -- The other session's wait may have been canceled. Outside the lock, so that the group shares this wait, too.
      ${DURABLE} ${awaitStandbys(s)}
      commit;
    end if;
    placed := result.placed;
    if result.entries is not null then
      status := 'ok';
      head_idx := placed;
    else
      select * into result from ${s}.read_log(
        p_store, p_after, p_after_origin, p_after_epoch, case when not p_is_resent then p_origin end);
      status := result.status;
      head_idx := result.head_idx;
    end if;
    cluster_now := result.cluster_now;
    entries := result.entries;
  end`)};`
