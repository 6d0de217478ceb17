/** Errors in answers to other nodes. */
import { ConcordError, ERROR_CODES, type ErrorCode, type Outcome } from '../../../core/errors.ts'
import type { RefusalDetail } from '../../ports.ts'

interface Refusal {
  readonly code: string
  readonly message: string
  readonly outcome: Outcome
  readonly retryable: boolean
}

/** With its outcome; errors that are not Concord's are sent without their details. */
export function refusalOf(error: unknown): Refusal {
  if (!ConcordError.is(error)) {
    return {
      code: 'INTERNAL',
      message: 'the node that received the request has failed',
      outcome: 'unknown',
      retryable: false,
    }
  }
  const { code, message, outcome, retryable } = error
  return { code, message: message.toWellFormed(), outcome, retryable }
}

/** The error for the caller. A later version may have codes that are unknown here. */
export function errorOf({ code, message, outcome, retryable }: Refusal): ConcordError {
  const errorCode = Object.hasOwn(ERROR_CODES, code) ? (code as ErrorCode) : 'INTERNAL'
  return new ConcordError(errorCode, message, { outcome, retryable })
}

/** Whether a call has failed because its handshake was refused in this way. */
export const wasRefusedAs = (error: unknown, detail: RefusalDetail): boolean =>
  ConcordError.is(error) && error.details?.['reason'] === detail
