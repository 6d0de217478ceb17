/**
 * Errors that outlive their node. Until its `stack` is first read, an error references the functions on that stack and their
 * `this`, and through them the node with all its data.
 */

/** Bounds the work for causes that form a cycle. */
const MAX_ERRORS = 64

/** Turns the stacks of the error and of its causes into text. Accepts any thrown value, and never throws. */
export function detachError(error: unknown): void {
  const errors = [error]
  for (const thrownValue of errors) {
    if (typeof thrownValue !== 'object' || thrownValue === null || errors.length > MAX_ERRORS) continue
    try {
      // Reading `stack` turns it into text.
      const { stack: _, cause, errors: parts } = thrownValue as Partial<AggregateError>
      errors.push(cause, ...(Array.isArray(parts) ? parts.slice(0, MAX_ERRORS / 4) : []))
    } catch {
      // A foreign object that throws when it is read.
    }
  }
}
