/** The addresses that the discovery methods return. */

/** At most this many addresses from each discovery method. */
export const MAX_ADDRESSES = 256

/** Without repetition, cut at `MAX_ADDRESSES`. */
export const sorted = (addresses: Iterable<string>): readonly string[] =>
  [...new Set(addresses)].sort().slice(0, MAX_ADDRESSES)
