/** Where a resumable stream, such as a watch, begins, and from which of its records it may be resumed. */

/** Whether the caller wants the changes from the time of its call on, because the input names no other beginning. */
export const beginsAtCall = (input: { readonly after?: unknown; readonly snapshot?: unknown }): boolean =>
  input.after === undefined && input.snapshot !== true

/**
 * Whether more of the same snapshot follows this record. A stream cannot continue in the middle of a snapshot, so a
 * watch gives such a record the revision 0. A reader that resumes after it then starts over, and misses no key.
 */
export const isInsideSnapshot = (record: { readonly snapshot?: unknown } | undefined): boolean =>
  record?.snapshot === 'begin' || record?.snapshot === 'part'
