/**
 * The tables of the log, and the functions that append to it and read it on the server. They are part of the format:
 * docs/internals/postgres-format.md has the protocol and its reasons. log-table.ts calls them.
 */
import type { Database } from './connection/database.ts'
import { OWN_SEARCH_PATH, body } from './quoting.ts'

/** Bounds of one response. It has at least one row, whatever its size. */
export const READ_ROWS = 1024
export const READ_BYTES = 4 * 1024 * 1024

/** A plan that was cached while the log was short would scan all of it. Without the scans, costs look high enough for JIT. */
const BY_INDEX = 'set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan'

/** Begins a transaction in a procedure. A statement that runs after the wait for the lock must see what its holder wrote. */
const READ_COMMITTED = `
  if current_setting('transaction_isolation') <> 'read committed' then
    commit;
    set transaction isolation level read committed;
  end if;`

/**
 * The commit waits for the disk and for synchronous standbys, whatever the defaults of the role are. Only a warning tells
 * the client that this wait was canceled.
 */
export const DURABLE = `
  if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  if current_setting('client_min_messages') = 'error' then
    perform set_config('client_min_messages', 'warning', true);
  end if;`

/**
 * Makes the commit wait until the standbys have all earlier ones. Only a transaction that has written to the WAL waits;
 * a sequence does so without a row lock or a dead row.
 */
const awaitStandbys = (s: string): string => `perform setval(${body(`${s}.standby_wait`)}, 1);`

/** `s` is the quoted schema. */
export const logTables = (s: string): string => `${tables(s)}\n${logFunctions(s, 'create')}`

/** The functions whose bodies name the schema. */
export const logFunctions = (s: string, create: 'create' | 'create or replace'): string =>
  [waitForLock, openStore, beginEpoch, readLog, placeEntry, append]
    .map((part) => `${create} ${part(s)}`)
    .join('\n')

/**
 * A condition: the functions of the schema use its own tables. Their bodies keep the old name when it is renamed, and
 * another schema may have that name now. They are all written in one transaction, so the shortest stands for the others.
 */
export const hasOwnFunctions = (s: string): string =>
  `pg_catalog.strpos(pg_catalog.pg_get_functiondef(${body(`${s}.open_store(text)`)}::pg_catalog.regprocedure),
    ${body(`insert into ${s}.stores`)}) > 0`

/**
 * The first argument of every call of these functions. It checks on the server that runs the call what the functions of
 * existing schemas do not check, and a role may lack the right to replace them.
 *
 * - The argument is null if the functions would use another schema's tables. No store has that id or name.
 * - A wait for a lock ends on the server, also behind a pooler, where the session has none of our settings.
 */
export const checkedArgument = ({ schema: s, lockTimeoutMs }: Database, argument: string): string => `case
  when ${hasOwnFunctions(s)} and pg_catalog.set_config('lock_timeout', '${lockTimeoutMs}', true) is not null
    then ${argument} end`

/** A condition. Such a server may be the old primary after a switchover, whose log is stale. */
export const IS_READ_ONLY = `pg_catalog.current_setting('transaction_read_only') = 'on'`

/** For procedures, which a read-only server must refuse even if they find nothing to write. `nextval` raises the error. */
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
 * The server has run without interruption since the epoch began. A crash and a promotion empty the unlogged table, a
 * restart changes the time, and a restored dump has the row from another transaction.
 */
const epochIsCurrent = (s: string): string => `exists (
  select from ${s}.current_epoch c
  where c.store = p_store and c.writer = c.xmin and c.server_start = pg_postmaster_start_time())`

const markEpoch = (s: string): string => `
  insert into ${s}.current_epoch values (p_store, pg_current_xact_id()::xid, pg_postmaster_start_time())
    on conflict (store) do update set writer = excluded.writer, server_start = excluded.server_start;`

/**
 * While a synchronous standby is away, the holder keeps the lock. Without a limit, every client that gives up and
 * reconnects would leave one more session waiting, until the server has none left.
 */
const waitForLock = (s: string): string => `
  function ${s}.wait_for_lock(p_store int8) returns bool language plpgsql set lock_timeout = '3s' as ${body(`
  begin
    perform pg_advisory_xact_lock(p_store);
    return true;
  exception when lock_not_available then
    return false;
  end`)};`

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

/** `stable`, so that all of its statements see one snapshot. The data of the entry `p_omit` is left out. */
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
 * Runs under the lock. `entries` is set if the new entry is all that the caller lacks, which saves the read.
 * `was_grouped`: another session has committed the entry.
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

/** Commits before it responds, so the lock is never held while the server waits for a client. */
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
