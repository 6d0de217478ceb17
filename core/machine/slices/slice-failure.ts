/**
 * Calls the code of slices, and contains its failures. A slice fails when it throws, or returns something that it must
 * not. Its writes are then undone, and its command is refused; an expiry takes place without the slice.
 *
 * A log is applied again after a restart, possibly by other code: a plugin that was fixed must not accept a write that
 * was refused, and one with a new bug must not refuse a write that was acknowledged. A `SliceHistory` says what
 * happened the first time.
 */
import { MalformedError } from '../../codec/bytes.ts'
import { ConcordError, messageOf } from '../../errors.ts'
import { type Refused, refusal } from '../commands/result.ts'
import type { Run } from '../write.ts'

/** The `position` of the calls that a restore makes: it runs before all commands of its entry. */
export const RESTORE_POSITION = -1

/** Identifies a call of a slice's code in the log. */
export interface SliceCall {
  /** Index of the entry. */
  readonly index: number
  /** Position of the command in the entry, from 0. */
  readonly position: number
  readonly plugin: string
  /** `expire`: a call of `change` for an expiry. */
  readonly step: 'apply' | 'configure' | 'change' | 'expire'
  /** The user's key; undefined for `apply` and `configure`. */
  readonly key: string | undefined
}

export interface SliceFailure extends SliceCall {
  /** `PLUGIN_FAILED`, with the thrown value as its cause. */
  readonly error: ConcordError
  /** The call failed before the restart, and was not made again. */
  readonly isRecorded: boolean
}

/** The outcomes of calls in entries that were applied before. */
export interface SliceHistory {
  hasFailed(call: SliceCall): boolean
  /** False if that is not known. */
  hasSucceeded(call: SliceCall): boolean
}

/** One call of the slice's code. Its space must not be used afterwards. */
export interface SliceRun {
  readonly slice: string
  isOver: boolean
}

/** Thrown by the checks of a slice's result. */
export class InvalidResult extends Error {}

/** The result of a call that failed. The caller undoes its writes. */
export class Failed {
  readonly refusal: Refused

  constructor({ plugin, step, key, error }: SliceFailure) {
    const details = { plugin, step, ...(key !== undefined && { key }), why: error.message }
    this.refusal = refusal('PLUGIN_FAILED', details)
  }
}

/** The end of the message with which a node stops when a call fails that has succeeded before. */
export const SUCCEEDED_BEFORE =
  'This entry was applied without an error before the restart, so the plugin has changed or is not deterministic. ' +
  'Start the node with the earlier code of the plugin, or with a fix. To drop the write instead, start it once with ' +
  '--accept-loss (in an application: open(config, { acceptLoss: true }))'

/** The plugin's message is sent to callers and logged; it may quote a whole value. */
const MAX_MESSAGE_LENGTH = 500

/**
 * Runs `work`, which calls the code of a slice. A failure is added to `run.sliceFailures`.
 *
 * @throws `PLUGIN_FAILED` - the call has succeeded before. `MalformedError` - a stored value is damaged.
 */
export function runSliceCode<T>(
  run: Run,
  plugin: string,
  step: SliceCall['step'],
  key: string | undefined,
  work: (sliceRun: SliceRun) => T,
): T | Failed {
  const { history } = run
  const failures = (run.sliceFailures ??= [])
  run.sliceCalls = (run.sliceCalls ?? 0) + 1
  const call: SliceCall = { index: run.entry.index, position: run.position, plugin, step, key }
  if (history?.hasFailed(call) === true)
    return fail(failures, { ...call, error: errorOf(call, 'failed before the restart'), isRecorded: true })
  const sliceRun: SliceRun = { slice: plugin, isOver: false }
  try {
    return work(sliceRun)
  } catch (cause) {
    if (isA(cause, MalformedError)) throw cause
    const message = messageOf(cause).slice(0, MAX_MESSAGE_LENGTH).toWellFormed()
    const why = isA(cause, InvalidResult) ? message : `threw an error: ${message}`
    if (history?.hasSucceeded(call) === true) throw errorOf(call, `${why}. ${SUCCEEDED_BEFORE}`, cause)
    return fail(failures, { ...call, error: errorOf(call, why, cause), isRecorded: false })
  } finally {
    sliceRun.isOver = true
  }
}

function fail(failures: SliceFailure[], failure: SliceFailure): Failed {
  failures.push(failure)
  return new Failed(failure)
}

export function checkRunning({ slice: plugin, isOver }: SliceRun): void {
  if (!isOver) return
  const text = `plugin "${plugin}": space is used after apply has returned; it is valid for one command only`
  throw new ConcordError('PLUGIN_FAILED', text, { details: { plugin, step: 'apply' } })
}

function errorOf({ plugin, step, key }: SliceCall, why: string, cause?: unknown): ConcordError {
  const what =
    key === undefined
      ? step
      : `change of the ${step === 'expire' ? 'expired ' : ''}key ${JSON.stringify(key)}`
  return new ConcordError('PLUGIN_FAILED', `plugin "${plugin}": ${what} ${why}`, {
    details: { plugin, step },
    cause,
  })
}

/** `instanceof` throws for a revoked proxy, which a plugin can throw like any other value. */
function isA(thrown: unknown, kind: abstract new (...args: never[]) => Error): boolean {
  try {
    return thrown instanceof kind
  } catch {
    return false
  }
}
