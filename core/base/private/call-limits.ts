/** Tells code that makes several calls in place of one which deadline and signal a store gives to a call. */

export interface CallLimits {
  readonly timeoutMs: number
  readonly signal: AbortSignal | undefined
}

/** An argument of `with`, which every kind of store passes to `checkDefaults`. Registered: two copies of the package may share a store. */
export const REPORT_LIMITS = Symbol.for('concord.reportLimits')

export interface LimitsRequest {
  readonly [REPORT_LIMITS]?: (limits: CallLimits) => void
}

/** `timeoutMs` is 0 for a lazy client that has never had a node: its calls have waited for their whole deadline. */
export function limitsOf(store: { with(defaults: object): unknown }): CallLimits {
  let limits: CallLimits = { timeoutMs: 0, signal: undefined }
  const request: LimitsRequest = { [REPORT_LIMITS]: (reported) => void (limits = reported) }
  store.with(request)
  return limits
}
