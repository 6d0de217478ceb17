/**
 * Stacks for errors of calls that were made some time ago. The code that creates such an error runs in the event loop, so its
 * stack contains no line of the application. V8 can find the code that awaits a promise if the stack is captured within the
 * chain of promises, which costs nothing until a call fails.
 */
import { AbortError, ConcordError } from '../../core/errors.ts'

/** Rejects with the error, whose stack then contains the code that awaits the call. Resolve the promise of the call with it. */
export async function lateRejection(error: Error): Promise<never> {
  // The promise of the call follows this one after its second microtask.
  await Promise.resolve()
  await Promise.resolve()
  throw fromCaller(error, lateRejection)
}

/**
 * Replaces the stack of the error with the functions that await the current code. An unexpected error keeps its stack, because
 * the place where it was created matters.
 *
 * @param below a function that is running now: the new stack begins with its caller. Default: this function.
 */
export function fromCaller<E>(error: E, below: (...given: never[]) => unknown = fromCaller): E {
  const isExpected = ConcordError.is(error) ? error.code !== 'INTERNAL' : error instanceof AbortError
  if (isExpected) Error.captureStackTrace(error as Error, below)
  return error
}
