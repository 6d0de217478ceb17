/** How an error appears in the log: with stack frames only if they help to find a mistake in code. */
import { type SerializerFn, stdSerializers } from 'pino'
import { ConcordError } from '../../core/errors.ts'

const CODE_OF_MISTAKE = /^(?:INTERNAL|PLUGIN_FAILED|PLUGIN_INVALID|INVALID_\w+|\w+_TOO_LARGE)$/
const CLASSES_OF_MISTAKE = [TypeError, RangeError, ReferenceError]
const FRAMES = /\n {4}at .*/g
/** The most causes that are followed, because they may form a cycle. */
const MAX_CAUSES = 8

/** Whether it is a `ConcordError` about the config, the data or the cluster, and no mistake in code has caused it. */
function isExpected(error: unknown): boolean {
  let cause = error
  for (let depth = 0; depth <= MAX_CAUSES && cause instanceof Error; depth++, cause = cause.cause)
    if (isMistake(cause)) return false
  return ConcordError.is(error)
}

/** Looks at `constructor`, because the redacted copy of an error is no instance of its class. */
const isMistake = (error: Error): boolean =>
  ConcordError.is(error)
    ? CODE_OF_MISTAKE.test(error.code)
    : CLASSES_OF_MISTAKE.some(
        (type) => error.constructor === type || error.constructor?.prototype instanceof type,
      )

/** The field `err` of a line. The `stack` of an expected error has only its message and those of its causes. */
export function loggedError(error: unknown, serialize: SerializerFn = stdSerializers.err): unknown {
  const fields = serialize(error) as { readonly stack?: unknown } | undefined
  // pino's own serializer returns anything but an error as it is.
  if (fields === error && (typeof error !== 'object' || error === null)) return { message: String(error) }
  return isExpected(error) && typeof fields?.stack === 'string'
    ? { ...fields, stack: fields.stack.replaceAll(FRAMES, '') }
    : fields
}
