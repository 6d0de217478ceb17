/**
 * Lets a built-in plugin read its records among the users' keys without the `read` taps. A tap that refuses an application's own
 * key below the same prefix would otherwise stop the plugin's reader. See core/hooks/builtin-records.ts.
 */

/** The option that marks such a read. The symbol is registered, because two copies of the package may meet in one config. */
export const READS_ONLY_RECORDS = Symbol.for('concord.onlyRecords')

/** The object to spread into the options of such a read. */
export const ONLY_RECORDS = { [READS_ONLY_RECORDS]: true }
