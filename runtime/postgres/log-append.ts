/**
 * The stored functions that append an entry to the log. log-functions.ts describes the log, and defines the terms.
 *
 * Appends run one at a time under the store's lock, and each holds it until its commit is on the disk. With many
 * processes, that would allow only one entry for each write to the disk. So a session that finds the lock taken puts
 * its entry into the table `inbox` before it waits. The first of these sessions to get the lock also appends the later
 * entries of the inbox, so that they share one commit (a "group commit"). The other sessions then find their entries in
 * the log.
 *
 * For example, A holds the lock and commits entry 7, while B and then C arrive:
 *
 * | step                  | inbox | log                       |
 * | --------------------- | ----- | ------------------------- |
 * | B and C wait          | B, C  | 7 A                       |
 * | B gets the lock       | empty | 7 A, 8 B, 9 C             |
 * | C gets the lock       | empty | the same; C finds entry 9 |
 *
 * `s` is the quoted name of the schema.
 */
import { BY_INDEX, DURABLE, USE_READ_COMMITTED, awaitStandbys, epochIsCurrent, plpgsql } from './log-sql.ts'
import { OWN_SEARCH_PATH } from './quoting.ts'

/**
 * Appends an entry, and then returns what `read_log` would, with the entry's index in `placed`. The status is `busy` if
 * the lock was not free in time. It is a procedure so that it can commit before it responds. The lock is therefore
 * never held while the server waits for a client.
 *
 * It uses up to three transactions: step 1 (only if it must wait), step 2, and step 3 (only after a group commit).
 */
export const append = (s: string): string => `
  procedure ${s}.append(
    p_store int8, p_after int8, p_after_origin text, p_after_epoch int8, p_origin text, p_data bytea, p_is_resent bool,
    inout placed int8, inout status text, inout head_idx int8, inout cluster_now int8, inout entries json
  ) language plpgsql as ${plpgsql`
  declare
    queued int8;
    result record;
  begin
    ${USE_READ_COMMITTED}
    // 1. Take the lock. If it is not free, commit the entry to the inbox, where others can see it, and then wait.
    if not pg_try_advisory_xact_lock(p_store) then
      // This commit need not wait for the disk, because nobody is told of it.
      perform set_config('synchronous_commit', 'off', true);
      insert into ${s}.inbox (store, after_idx, after_origin, origin, data)
        values (p_store, p_after, p_after_origin, p_origin, p_data) returning seq into queued;
      commit;
      ${USE_READ_COMMITTED}
      if not ${s}.wait_for_lock(p_store) then
        // Give up, and leave the inbox. Do not wait for the row if a group commit is just taking it.
        delete from ${s}.inbox where store = p_store
          and seq = (select seq from ${s}.inbox where store = p_store and seq = queued for update skip locked);
        status := 'busy';
        return;
      end if;
    end if;
    // 2. Place the entry. The commit makes it durable, and releases the lock.
    ${DURABLE}
    result := ${s}.place_entry(p_store, p_after, p_after_origin, p_origin, p_data, p_is_resent, queued);
    commit;
    // 3. If another session has committed the entry, make sure that the standbys have it.
    if result.was_grouped and current_setting('synchronous_standby_names') <> '' then
      -- The other session's wait may have been canceled. Outside the lock, so that the group shares this wait, too.
      ${DURABLE} ${awaitStandbys(s)}
      commit;
    end if;
    // 4. Respond with the entries that the caller lacks. Read the log only if place_entry has not supplied them.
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
  end`};`

/**
 * The part of `append` that runs under the lock. It puts the entry into the log, unless it is there already. `p_seq` is
 * the entry's row in `inbox`, or null if it has not waited.
 *
 * Each output answers one question of `append`:
 * - `placed`: at which index is the entry? Null if it was refused. `read_log` then tells the caller why.
 * - `was_grouped`: has another session committed it? If true, `append` must wait for the standbys.
 * - `entries`: can `append` skip `read_log`? If not null, this and `cluster_now` are the response.
 */
export const placeEntry = (s: string): string => `
  function ${s}.place_entry(
    p_store int8, p_after int8, p_after_origin text, p_origin text, p_data bytea, p_is_resent bool, p_seq int8,
    out placed int8, out was_grouped bool, out cluster_now int8, out entries json
  ) language plpgsql ${BY_INDEX} ${OWN_SEARCH_PATH} as ${plpgsql`
  declare
    head record;
    wall int8;
    is_known bool;
    was_taken bool := false;
  begin
    // 1. Leave the inbox. If the row is gone, another session has taken it for a group commit.
    if p_seq is not null then
      delete from ${s}.inbox where store = p_store and seq = p_seq;
      was_taken := not found;
    end if;
    // 2. Find the head. Refuse the entry if the epoch is over.
    select idx, epoch, origin, cluster_ms, wall_ms into head
      from ${s}.log where store = p_store and ${epochIsCurrent(s, 'p_store')} order by idx desc limit 1;
    if not found then return; end if;

    // 3. If the caller is not at the head, search the log for its position (is_known), and for its entry.
    if head.idx <> p_after or head.origin <> p_after_origin then
      select bool_or(idx = p_after and origin = p_after_origin), min(idx) filter (where origin = p_origin)
        into is_known, placed from ${s}.log where store = p_store and idx >= p_after;
      if placed is not null then
        // The entry is there already, from an earlier attempt or from a group commit.
        -- The first attempt may not have waited for the standby. Under the lock, so that attempts do not pile up.
        if p_is_resent then ${awaitStandbys(s)} end if;
        was_grouped := not p_is_resent;
        return;
      end if;
      if is_known is not true then
        // Refuse the entry. But if a group commit has taken it, it may have been appended and deleted since, so the
        // outcome is unknown.
        if was_taken then raise 'the log was compacted while the entry waited for the lock'; end if;
        return;
      end if;
    end if;

    // 4. Insert the entry.
    placed := head.idx + 1;
    wall := ${s}.now_ms();
    cluster_now := head.cluster_ms + greatest(0, wall - head.wall_ms);
    insert into ${s}.log values (p_store, placed, head.epoch, cluster_now, wall, p_origin, p_data);
    if p_seq is not null then
      -- Group commit. Earlier rows belong to sessions that are ahead in the lock's queue, or are dead rows.
      ${appendLaterInboxRows(s)}
    elsif head.idx = p_after and not p_is_resent then
      // The new entry is all that the caller lacks, and the caller has its data.
      entries := json_build_array(json_build_array(placed, head.epoch, cluster_now, wall, p_origin, null));
    end if;
  end`};`

/**
 * The group commit of `place_entry`, whose variables it uses. It empties the inbox after the row `p_seq`, and appends
 * those entries after the index `placed`, in their order of arrival. An entry that was resent may be in the inbox twice,
 * so `distinct on` keeps its first row. If an entry is left out, its own session deals with it when it gets the lock.
 */
const appendLaterInboxRows = (s: string): string =>
  `with taken as (delete from ${s}.inbox where store = p_store and seq > p_seq returning *)
      insert into ${s}.log
        select p_store, placed + row_number() over (order by seq), head.epoch, cluster_now, wall, origin, data
        from (select distinct on (origin) * from taken order by origin, seq) t
        where ${mayBeAppended(s, 't')};`

/** An SQL condition on a row of the inbox: the log of `p_store` has its writer's position, and lacks its origin. */
const mayBeAppended = (s: string, row: string): string =>
  `(select bool_or(l.idx = ${row}.after_idx and l.origin = ${row}.after_origin) and not bool_or(l.origin = ${row}.origin)
          from ${s}.log l where l.store = p_store and l.idx >= ${row}.after_idx)`

/**
 * Takes the store's lock, or returns false after 3 s. While a synchronous standby is unreachable, the lock's holder
 * cannot finish its commit, and keeps the lock. Without the limit, every client that gives up and reconnects would
 * leave one more session waiting, until the server has no connections left.
 */
export const waitForLock = (s: string): string => `
  function ${s}.wait_for_lock(p_store int8) returns bool language plpgsql set lock_timeout = '3s' as ${plpgsql`
  begin
    perform pg_advisory_xact_lock(p_store);
    return true;
  exception when lock_not_available then
    return false;
  end`};`
