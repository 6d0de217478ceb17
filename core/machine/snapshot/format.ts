/**
 * The frames of a snapshot of the machine; `source.ts` writes them, `loader.ts` reads them. It
 * contains all state, because all state consists of records in spaces (H40).
 *
 * Each frame is preceded by its length. One head (format version, the counters of the machine) is followed by the
 * records by space (facts first, because they name the spaces) in key order, and one end with their number and the
 * state hash. The loader computes the hash from what it has read, and refuses a snapshot with another one. The same
 * state gives the same bytes.
 */
export const FORMAT = 1
export const MAGIC = 0x4d434e43 // "CNCM"

export const HEAD = 1
export const RECORDS = 2
export const END = 3

/** Size of the length before each frame. */
export const LENGTH_BYTES = 4
/** Frames of records are filled up to this size. */
export const FRAME_BYTES = 64 * 1024
/** Fits the largest record: a result of 16 MiB in the request table, with two bytes per character. */
export const MAX_FRAME_BYTES = 34 * 1024 * 1024
