/**
 * Lets a built-in plugin read its records without running the functions that other plugins have added to the hook
 * `read`.
 *
 * A record is a value that a plugin keeps among the application's keys, under a known prefix, such as an entry in the
 * queue of a lock. The hook `read` is skipped for records (see core/hooks/builtin-records.ts). But the application may
 * have a key of its own under the same prefix, and the plugin meets that key when it lists the prefix. If a hook
 * function threw for that key, the plugin's whole read would fail.
 *
 * A read with the option below therefore skips the hook for every key under a prefix of records.
 */

/**
 * The key of the option. It comes from `Symbol.for`, so that it is the same symbol if an application loads two copies
 * of this package.
 */
export const READS_ONLY_RECORDS = Symbol.for('concord.onlyRecords')

/** Spread this object into the options of a read, as in `store.entries({ prefix, ...ONLY_RECORDS })`. */
export const ONLY_RECORDS = { [READS_ONLY_RECORDS]: true }
