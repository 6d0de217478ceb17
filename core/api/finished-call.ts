import type { ErrorCode, Outcome } from '../errors.ts'
import type { Caller } from './hook-events.ts'
import type { Effect } from './operations.ts'
import type { Consistency, Key, Revision } from './types.ts'

/** A call that has ended: the payload of the event `call.finished`, which a tracer also gets. */
export type FinishedCall = {
  readonly call: number
  /** `put`, `cluster.addMember`; for a plugin's operation, the declared name. */
  readonly operation: string
  /** A call of an HTTP route is reported as `plugin`, although hooks see it as `client`. */
  readonly caller: Caller
  /** The authenticated caller, if a plugin has identified one. */
  readonly actor: string | undefined
  /** `OK`, or the code of the error; `ERROR`: a function of the caller threw an error of its own. */
  readonly code: 'OK' | 'ERROR' | ErrorCode | 'ABORT_ERR'
  /** Milliseconds, fractional. */
  readonly durationMs: number
  /** The value of `ctx.clock.monotonicMs()` at the end of the call. */
  readonly endedMs: number
  /** What a call of this kind may do; for a transaction, what it does. */
  readonly effect: Effect
  /** The plugin's operation that made this call on behalf of its caller; it has events of its own. */
  readonly within: string | undefined
  /**
   * The keys that the call names; for a refused call as they were given, so perhaps too long. For a transaction,
   * the keys that it writes or, when it writes none, reads. Undefined when it names none.
   */
  readonly keys: Key | readonly Key[] | undefined
  /** The keys that a batch or a transaction has changed. Undefined unless they differ from `keys`. */
  readonly changedKeys?: readonly Key[] | undefined
  /** The input field `prefix` of an operation that declares `isAdminChange`, such as a restore. */
  readonly prefix?: string | undefined
  /** The operation was called with `dryRun: true`, so it has changed nothing. */
  readonly isDryRun?: boolean | undefined
  /** What else the call names: a member, an address, the id of a token, the name of a role. Never a value or a secret. */
  readonly target: string | undefined
  /** For a call that failed: whether it may have been applied. */
  readonly outcome: Outcome | undefined
  /**
   * Revision of the change that a write has made; undefined when it changed nothing. For a read: set when the
   * result contains it.
   */
  readonly revision: Revision | undefined
  /** Number of records read from a stream; undefined for all other calls. */
  readonly records: number | undefined
  /** For the store's own reads, and `entries`; undefined when the options were refused. */
  readonly consistency?: Consistency | undefined
  /** W3C traceparent of the call's span, when a tracer records one. */
  readonly trace?: string | undefined
  /** For the store's own writes that accept a TTL: whether one was given; undefined when the options were refused. */
  readonly hasTtl?: boolean | undefined
  /** The TTL that its writes or touches set, in seconds. Undefined when they set none, or several different ones. */
  readonly ttl?: number | undefined
  /** Whether a value written by the call was stored compressed. */
  readonly compressed: boolean
  /** More calls follow that belong to the same operation of the caller, such as those for the parts of a file. */
  readonly isPart?: boolean | undefined
  /** The call has succeeded with a result that refuses its caller, as a rate limit does. */
  readonly isRefused?: boolean | undefined
  /** The call only counts a request against a rate limit. */
  readonly isCount?: boolean | undefined
  /**
   * Whether the call, as a step of an operation, sets the TTL of an application's value below the prefix of a plugin's
   * `records`.
   */
  readonly touchesNonRecord?: boolean | undefined
  /** The call has renewed a lease, such as that of a lock. */
  readonly isRenewed?: boolean | undefined
  /** How often the function of a transaction has run; 0 for all other calls. */
  readonly attempts: number
}
