/**
 * Safeguards for calls of the log's stored functions (log-functions.ts).
 *
 * They cannot be inside those functions: the functions in existing schemas lack them, and a role may not be allowed to
 * replace those functions. Nor can they be statements of their own, which a connection pooler might send to another
 * server. So they are SQL expressions that wrap the call's first argument, the store's id or name. The server evaluates
 * them just before the call.
 *
 * | situation                       | `withCallGuards`                  | `withWriteGuards`            |
 * | ------------------------------- | --------------------------------- | ---------------------------- |
 * | normal                          | limits lock waits, and passes on  | the same                     |
 * | the schema was renamed          | passes null, which names no store | the same                     |
 * | the server is read-only         | as on a writable server           | raises the server's error    |
 */
import type { Database } from './connection/database.ts'
import { body } from './quoting.ts'

/**
 * Passes `argument` on, and limits the call's waits for locks. Passes null instead if the functions would use another
 * schema's tables. No store has null as its id or name.
 */
export const withCallGuards = (db: Database, argument: string): string => `case
  when ${hasOwnFunctions(db.schema)} and ${setLockTimeout(db)}
    then ${argument} end`

/** Like `withCallGuards`, but fails on a read-only server, even if the procedure would find nothing to write. */
export const withWriteGuards = (db: Database, argument: string): string => `case
  when ${IS_READ_ONLY} then case when ${raiseReadOnlyError(db)} then ${argument} end
  else ${withCallGuards(db, argument)} end`

/** An SQL condition: the server is read-only. It may then be a former primary, whose log is out of date. */
export const IS_READ_ONLY = `pg_catalog.current_setting('transaction_read_only') = 'on'`

/**
 * An SQL condition: the schema's functions use the schema's own tables. After a schema is renamed, the bodies of its
 * functions still contain the old name, which may now belong to another schema. All functions are written in one
 * transaction, so it is enough to check `open_store`. `s` is the quoted name of the schema.
 */
export const hasOwnFunctions = (s: string): string =>
  `pg_catalog.strpos(pg_catalog.pg_get_functiondef(${body(`${s}.open_store(text)`)}::pg_catalog.regprocedure),
    ${body(`insert into ${s}.stores`)}) > 0`

/**
 * An SQL condition that is always true, and is there for its effect. It sets `lock_timeout` for the transaction, so that
 * the server gives up a long wait for a lock. Behind a connection pooler, the session has none of our settings.
 */
const setLockTimeout = (db: Database): string =>
  `pg_catalog.set_config('lock_timeout', '${db.lockTimeoutMs}', true) is not null`

/** An SQL condition that tries a write, only so that a read-only server raises its usual error. */
const raiseReadOnlyError = (db: Database): string =>
  `pg_catalog.nextval(${body(`${db.schema}.inbox_order`)}) is null`
