/**
 * The SQL that lets several processes share one ordered log in PostgreSQL, in place of Raft. This file has the log's
 * tables, and the stored functions that open a store, begin an epoch and read the log. log-append.ts has those that
 * append. schema.ts creates them all, and log-table.ts calls them. They are part of the stored format, which
 * docs/internals/postgres-format.md describes.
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
 * The functions keep these invariants for each store:
 * 1. Only the holder of the lock inserts entries after entry 0, so the indexes have no gaps.
 * 2. No origin is appended twice: it is first searched for after its writer's position.
 * 3. Epochs and cluster times never decrease from one entry to the next.
 * 4. An entry is inserted only if its writer's position is in the log.
 *
 * Existing databases keep the text with which they were created, so a change of the SQL is a change of the format. Only
 * the notes that begin with `//` are free to change. `s` is the quoted name of the schema, and `p_` marks a parameter.
 */
import { append, placeEntry, waitForLock } from './log-append.ts'
import { BY_INDEX, DURABLE, USE_READ_COMMITTED, epochIsCurrent, markEpoch, plpgsql, sql } from './log-sql.ts'
import { OWN_SEARCH_PATH, body } from './quoting.ts'

/** Limits on the entries in one response. The first entry is returned even if it alone exceeds `READ_BYTES`. */
export const READ_ROWS = 1024
export const READ_BYTES = 4 * 1024 * 1024

/** The SQL that creates the log's tables and functions. */
export const logTables = (s: string): string => `${tables(s)}\n${logFunctions(s, 'create')}`

/** The SQL that creates or replaces the log's functions, except `now_ms`, which does not use the schema's name. */
export const logFunctions = (s: string, create: 'create' | 'create or replace'): string =>
  [waitForLock, openStore, beginEpoch, readLog, placeEntry, append]
    .map((part) => `${create} ${part(s)}`)
    .join('\n')

const tables = (s: string): string => sql`
  // The server's clock, in ms since 1970.
  create function ${s}.now_ms() returns int8 language sql
    as 'select floor(date_part(''epoch'', clock_timestamp()) * 1000)::int8';

  // One row for each store. Its id is also the key of its lock.
  create table ${s}.stores (
    id int8 primary key, name text not null unique, cluster_id text not null, created_ms int8 not null);

  // The entries. The storage options keep data uncompressed, and within the row if it fits a page.
  create table ${s}.log (
    store int8, idx int8, epoch int8 not null, cluster_ms int8 not null, wall_ms int8 not null,
    origin text not null, data bytea not null,
    primary key (store, idx)
  ) with (toast_tuple_target = 8160);
  alter table ${s}.log alter data set storage external;

  // The index of each epoch's first entry.
  create table ${s}.epochs (store int8, epoch int8, idx int8 not null, primary key (store, epoch));

  // Shows whether the server has been interrupted since the last epoch began. See epochIsCurrent.
  create unlogged table ${s}.current_epoch (
    store int8 primary key, writer xid not null, server_start timestamptz not null);

  -- Logged. That of an identity column would be unlogged, which some releases cannot read after a promotion.
  create sequence ${s}.inbox_order;

  // Its value means nothing. See awaitStandbys.
  create sequence ${s}.standby_wait;

  // Entries whose sessions wait for the lock, in the order of seq, each with its writer's position.
  create unlogged table ${s}.inbox (
    store int8, seq int8 default nextval(${body(`${s}.inbox_order`)}),
    after_idx int8 not null, after_origin text not null, origin text not null, data bytea not null,
    primary key (store, seq)
  ) with (toast_tuple_target = 8160);
  alter table ${s}.inbox alter data set storage external;`

/** Creates the store with its empty entry 0, unless a store of that name exists. The id is a random 52-bit number. */
const openStore = (s: string): string => `
  procedure ${s}.open_store(p_name text) language plpgsql as ${plpgsql`
  declare
    p_store int8;
    created int8 := ${s}.now_ms();
    random_id text := gen_random_uuid();
  begin
    ${USE_READ_COMMITTED} ${DURABLE}
    // The id is the first 52 bits of a hash of random_id, so it fits a JavaScript number.
    insert into ${s}.stores values (('x' || encode(sha256(convert_to(random_id, 'UTF8')), 'hex'))::bit(52)::int8, p_name, random_id, created)
      on conflict (name) do nothing returning id into p_store;
    if found then
      // The store is new. Write entry 0, which begins epoch 0.
      insert into ${s}.log values (p_store, 0, 0, 0, created, '', '');
      insert into ${s}.epochs values (p_store, 0, 0);
      ${markEpoch(s, 'p_store')}
    else
      -- Sessions that were terminated while they waited for the lock have left these.
      select id into p_store from ${s}.stores where name = p_name;
      delete from ${s}.inbox where store = p_store and after_idx < (select min(idx) from ${s}.log where store = p_store);
    end if;
    commit;
  end`};`

/**
 * Starts a new epoch by appending an empty entry, unless another process has already done so. The epoch's number is the
 * store's age in seconds, and at least one more than the last. `is_done` is false if the lock was not free in time.
 */
const beginEpoch = (s: string): string => `
  procedure ${s}.begin_epoch(p_store int8, inout is_done bool) language plpgsql as ${plpgsql`
  declare
    head record;
    wall int8;
    next_epoch int8;
  begin
    ${USE_READ_COMMITTED} ${DURABLE}
    // 1. Take the lock. Another process may have begun the epoch meanwhile.
    is_done := ${s}.wait_for_lock(p_store);
    if not is_done or ${epochIsCurrent(s, 'p_store')} then return; end if;
    // 2. Choose the epoch's number.
    select idx, epoch, cluster_ms, wall_ms into strict head from ${s}.log where store = p_store order by idx desc limit 1;
    wall := ${s}.now_ms();
    select greatest(head.epoch + 1, (wall - created_ms) / 1000) into strict next_epoch from ${s}.stores where id = p_store;
    // 3. Append the epoch's first entry, and record the epoch.
    insert into ${s}.log values (
      p_store, head.idx + 1, next_epoch, head.cluster_ms + greatest(0, wall - head.wall_ms), wall, gen_random_uuid(), '');
    insert into ${s}.epochs values (p_store, next_epoch, head.idx + 1);
    ${markEpoch(s, 'p_store')}
    commit;
  end`};`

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
  ) language plpgsql stable ${BY_INDEX} ${OWN_SEARCH_PATH} as ${plpgsql`
  declare
    head record;
  begin
    if pg_is_in_recovery() then
      raise 'the server is a standby, expected the primary' using errcode = 'read_only_sql_transaction';
    end if;
    // Find the head. A caller that is already there needs no entries.
    select idx, origin, cluster_ms, wall_ms, ${epochIsCurrent(s, 'p_store')} as is_current into head
      from ${s}.log where store = p_store order by idx desc limit 1;
    if not found then status := 'forked'; return; end if;
    if not head.is_current then status := 'interrupted'; return; end if;
    status := 'ok';
    head_idx := head.idx;
    cluster_now := head.cluster_ms + greatest(0, ${s}.now_ms() - head.wall_ms);
    if head.idx = p_after and head.origin = p_after_origin then return; end if;

    // Collect the next entries, provided that the caller's position is in the log. bytes_before is the size of the
    // entries before this one in the response. With entries of 3 MiB it is 0, 3 and 6 MiB, so two are returned.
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
  end`};`
