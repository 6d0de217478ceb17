/**
 * The rows of `pg_stat_activity` for the sessions of this login, as a subquery.
 *
 * The server hides a session's statement and state from a role that lacks the permissions of its login. A login with `SET role`
 * is such a case, so the subquery first returns to the login's own role, until the end of the statement's transaction. The
 * server evaluates that condition once, before it reads the view; `offset 0` keeps the outer conditions out of it.
 */
export const OWN_SESSIONS = `(select * from pg_catalog.pg_stat_activity
  where (select pg_catalog.set_config('role', 'none', true)) is not null and usename = session_user offset 0) sessions`
