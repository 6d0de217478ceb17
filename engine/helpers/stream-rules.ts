/** Where a resumable stream, such as a watch, begins, and from which of its records it may be resumed. */

/** Whether the caller wants the changes from the time of its call on, because the input names no other beginning. */
export const beginsAtCall = (input: { readonly after?: unknown; readonly snapshot?: unknown }): boolean =>
  input.after === undefined && input.snapshot !== true

/**
 * Whether more of the same snapshot follows this record. All records of a snapshot have the same revision, so a reader
 * that resumed after this record's revision would never get the remaining keys.
 */
export const isInsideSnapshot = (record: { readonly snapshot?: unknown } | undefined): boolean =>
  record?.snapshot === 'begin' || record?.snapshot === 'part'
