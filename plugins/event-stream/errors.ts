/** Errors for a watch that is invalid, or cannot continue at its position. */
import { ConcordError, invalidArgument, type Revision } from '../../engine/plugin.ts'

/** @param description a description of the value, as `describe` returns it. */
export const invalidInput = (field: string, description: string, expected: string): ConcordError =>
  invalidArgument(field, description, expected, { prefix: 'watch', described: true })

export function compacted(after: Revision, oldest: Revision): ConcordError {
  const text = `the changes after revision ${after} are no longer kept, only those after ${oldest}. Watch with snapshot: true to start with the current keys`
  return new ConcordError('COMPACTED', text, { details: { after, oldest } })
}

export function restored(after: Revision, revision: Revision): ConcordError {
  const text = `a restore at revision ${revision} may have changed any selected key. Watch with snapshot: true to continue with the current keys`
  return new ConcordError('COMPACTED', text, { details: { after, oldest: revision, restored: true } })
}

/** The size of a batch, and the limit that it exceeds. */
export type BatchSize =
  | { readonly bytes: number; readonly maxBatchBytes: number }
  | { readonly bytes: number; readonly maxUncompressedBytes: number }

/** @param after revision of the last batch before the one that is too large. */
export function tooLarge(after: Revision, revision: Revision, size: BatchSize): ConcordError {
  const limit =
    'maxBatchBytes' in size
      ? `maxBatchBytes (${size.maxBatchBytes})`
      : `a batch may have before compression (${size.maxUncompressedBytes})`
  const text = `revision ${revision} changed ${size.bytes} bytes at once, more than ${limit}, so any selected key may have changed. Watch with snapshot: true to continue with the current keys, or read them and continue after ${revision}`
  return new ConcordError('COMPACTED', text, { details: { after, oldest: revision, ...size } })
}

export function tooManyWatches(caller: string, count: number): ConcordError {
  const text = `watch: the maximum number of open watches on this node is reached for ${caller}: ${count}. Close those that are no longer needed, or raise plugins.event-stream.watchesPerCaller`
  return new ConcordError('OVERLOADED', text, { details: { caller, count } })
}
