/** The limits that both a caller and its node apply. */

/** In one `deleteMany`. */
export const MAX_DELETED_KEYS = 1024

/**
 * Further values are not cached while the unfinished sets of one caller, or of one node, have this weight: they share their
 * connection and the queue of the log with all other calls.
 */
export const MAX_PENDING = { caller: 8 * 2 ** 20, node: 16 * 2 ** 20 } as const

/** The size of a set's value in bytes, plus an allowance for the work on its records and tags. */
export const weightOf = (valueBytes: number, tags: number): number => valueBytes + 1024 * (2 + tags)
