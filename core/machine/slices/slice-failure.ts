/**
 * Keeps a bug in a plugin from stopping the store. A slice is a plugin's part of the state machine: code that runs on
 * every node while a log entry is applied. `runSliceCode` calls that code, and catches its failures.
 *
 * A call fails if it throws, or returns an invalid result such as a promise. The caller then undoes the call's writes,
 * and refuses the command. Only an expiry cannot be refused: the key expires even if the slice fails when told of it.
 *
 * After a restart, a node applies its log again, possibly with a newer version of the plugin. Each call must then end
 * as it did the first time, because a client may already have its answer. The outcomes are written to the log
 * afterwards, and a `SliceHistory` reports those that are known:
 * - A call that failed is not made again, and fails again. So a fixed plugin cannot accept a write that was refused.
 * - If a call that succeeded fails now, the node stops. So a new bug cannot silently drop an acknowledged write.
 */
import { MalformedError } from '../../codec/bytes.ts'
import { ConcordError, messageOf } from '../../errors.ts'
import { type Refused, refusal } from '../commands/result.ts'
import type { Run } from '../write.ts'

/** The `position` of calls made by the restore of a backup, which runs before all commands of its log entry. */
export const RESTORE_POSITION = -1

/** Identifies a call of a slice's code in the log. */
export interface SliceCall {
  /** Index of the entry. */
  readonly index: number
  /** Position of the command in the entry, from 0. */
  readonly position: number
  readonly plugin: string
  /**
   * Why the slice is called:
   * - `apply`: to run the plugin's command;
   * - `configure`: its settings have changed;
   * - `change`: a user's key changes;
   * - `expire`: a user's key expires. This also calls the slice's `change` method.
   */
  readonly step: 'apply' | 'configure' | 'change' | 'expire'
  /** The user's key; undefined for `apply` and `configure`. */
  readonly key: string | undefined
}

export interface SliceFailure extends SliceCall {
  /** `PLUGIN_FAILED`, with the thrown value as its cause. */
  readonly error: ConcordError
  /** True if the call was not made, because the log records that it failed before the restart. */
  readonly isRecorded: boolean
}

/** The outcomes of calls in entries that were applied before. */
export interface SliceHistory {
  hasFailed(call: SliceCall): boolean
  /** Whether the call is known to have succeeded. False if its outcome is unknown. */
  hasSucceeded(call: SliceCall): boolean
}

/**
 * Tracks whether one call of a slice's code has ended. The call gets a `space` object through which it reads and writes
 * its keys, and that object must not be used once `isOver` is set.
 */
export interface SliceRun {
  readonly slice: string
  isOver: boolean
}

/** Thrown when a slice returns something that it must not, such as a promise. */
export class InvalidResult extends Error {}

/** The result of a call that failed. The caller undoes its writes. */
export class Failed {
  readonly refusal: Refused

  constructor({ plugin, step, key, error }: SliceFailure) {
    const details = { plugin, step, ...(key !== undefined && { key }), why: error.message }
    this.refusal = refusal('PLUGIN_FAILED', details)
  }
}

/** If a call that once succeeded now fails, the node stops with a message that ends in this text. */
export const SUCCEEDED_BEFORE =
  'This entry was applied without an error before the restart, so the plugin has changed or is not deterministic. ' +
  'Start the node with the earlier code of the plugin, or with a fix. To drop the write instead, start it once with ' +
  '--accept-loss (in an application: open(config, { acceptLoss: true }))'

/** A plugin's error message is cut to this length. It is logged and sent to callers, and might quote a whole value. */
const MAX_MESSAGE_LENGTH = 500

/**
 * Runs `work`, which calls the code of a slice, and returns its result. If the call fails, returns a `Failed`, and adds
 * the failure to `run.sliceFailures`. `run` is the state of applying the current log entry.
 *
 * @throws `PLUGIN_FAILED` - the call fails now, but succeeded before the restart. `MalformedError` - a stored value is
 * damaged.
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
    // Pass this error on. It means that a stored value is damaged, which is not a failure of the plugin.
    if (isA(cause, MalformedError)) throw cause
    const message = messageOf(cause).slice(0, MAX_MESSAGE_LENGTH).toWellFormed()
    const reason = isA(cause, InvalidResult) ? message : `threw an error: ${message}`
    if (history?.hasSucceeded(call) === true) throw errorOf(call, `${reason}. ${SUCCEEDED_BEFORE}`, cause)
    return fail(failures, { ...call, error: errorOf(call, reason, cause), isRecorded: false })
  } finally {
    sliceRun.isOver = true
  }
}

function fail(failures: SliceFailure[], failure: SliceFailure): Failed {
  failures.push(failure)
  return new Failed(failure)
}

/** Throws `PLUGIN_FAILED` if a slice uses its `space` after the call for which it was given has ended. */
export function checkRunning({ slice: plugin, isOver }: SliceRun): void {
  if (!isOver) return
  const text = `plugin "${plugin}": space is used after apply has returned; it is valid for one command only`
  throw new ConcordError('PLUGIN_FAILED', text, { details: { plugin, step: 'apply' } })
}

function errorOf({ plugin, step, key }: SliceCall, reason: string, cause?: unknown): ConcordError {
  const subject =
    key === undefined
      ? step
      : `change of the ${step === 'expire' ? 'expired ' : ''}key ${JSON.stringify(key)}`
  return new ConcordError('PLUGIN_FAILED', `plugin "${plugin}": ${subject} ${reason}`, {
    details: { plugin, step },
    cause,
  })
}

/** Like `instanceof`, but does not throw. A plugin can throw a revoked proxy, for which `instanceof` would throw. */
function isA(thrown: unknown, kind: abstract new (...args: never[]) => Error): boolean {
  try {
    return thrown instanceof kind
  } catch {
    return false
  }
}
