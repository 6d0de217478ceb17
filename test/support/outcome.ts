/** How a promise has ended. */
import assert from 'node:assert/strict'
import { ConcordError, type ErrorCode } from '../../core/errors.ts'

/** The result or the error of a promise, as soon as it has one, without waiting for it. */
export function outcome<T>(promise: Promise<T>): { value?: T; error?: ConcordError } {
  const seen: { value?: T; error?: ConcordError } = {}
  promise.then(
    (value) => (seen.value = value),
    (error: ConcordError) => (seen.error = error),
  )
  return seen
}

/** What a promise rejects with; fails when it resolves. */
export async function rejection(promise: Promise<unknown>): Promise<Error & { readonly code?: string }> {
  try {
    await promise
  } catch (error) {
    return error as Error
  }
  throw new Error('expected a rejection')
}

/** The `rejection` of a promise, which must be a `ConcordError`, with the code and the message if they are given. */
export async function fails(
  promise: Promise<unknown>,
  code?: ErrorCode,
  message?: RegExp,
): Promise<ConcordError> {
  const error: unknown = await rejection(promise)
  if (!ConcordError.is(error)) throw error
  if (code !== undefined) assert.equal(error.code, code, error.message)
  if (message !== undefined) assert.match(error.message, message)
  return error
}
