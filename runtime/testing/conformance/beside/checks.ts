/**
 * Decides whether a failed check is the fault of the plugin under test. This is part of `pluginConformance`, the test
 * that authors run on their plugins.
 *
 * A check is a function that uses a store with the plugin, and throws if something is wrong. But not every error is a
 * fault. For example, a plugin for access control may refuse the test's calls on purpose. So `Checks.run` gives each
 * check one of three results:
 *
 * - It has passed.
 * - It is skipped, because it could not be made.
 * - It has failed. That adds a "finding", which tells the author which rule of the plugin API is broken.
 *
 * The decision also depends on what the plugin's "taps" did during the check. A tap is a function that a plugin
 * registers on a hook. An `authorize` tap may refuse a call, a `write` tap may refuse or change a write, and a `read`
 * tap may change a stored value before the caller gets it. The file ends with helpers for writing checks.
 */
import { inspect, isDeepStrictEqual } from 'node:util'
import { toJson } from '../../../../core/codec/tagged-json.ts'
import { ConcordError, messageOf } from '../../../../core/errors.ts'
import type { ConformanceRule, Findings, Skipped } from '../findings.ts'
import type { TapRecord } from './taps.ts'

/** The deadline of each call; long enough for a busy machine. */
export const TIMEOUT_MS = 15_000

export class Checks {
  /** The name of the plugin under test. */
  readonly plugin: string
  /** What the plugin's taps have done. Wrappers around the taps keep this record up to date. */
  readonly taps: TapRecord
  readonly findings: Findings
  readonly skip: (skipped: Skipped) => void

  constructor(plugin: string, taps: TapRecord, findings: Findings, skip: (skipped: Skipped) => void) {
    this.plugin = plugin
    this.taps = taps
    this.findings = findings
    this.skip = skip
  }

  /**
   * Runs a check, and records a finding or a skip if it does not pass. Returns true if it has passed.
   *
   * @param rule the rule that is broken if the check fails.
   * @param where follows the plugin's name in a finding, such as `beside query` or `on a client`.
   */
  async run(rule: ConformanceRule, where: string, check: () => Promise<void>): Promise<boolean> {
    const { refusedToPlugins, failures } = this.taps
    const report = (text: string): void => this.findings.add(rule, `${this.plugin} ${where}: ${text}`)
    refusedToPlugins.length = 0
    try {
      await check()
      return failures.length === 0
    } catch (error) {
      const isOfAuthorize = this.isRefusal(error) && error.details?.['hook'] === 'authorize'
      // Other plugins call the store to do their work. If the `authorize` tap has refused such a call, it has broken
      // the calling plugin, so that is a finding.
      const [ownCall] = refusedToPlugins
      if (ownCall !== undefined)
        report(
          `authorize refuses a call of another plugin (${ownCall}, caller "plugin"): ${messageOf(error)}`,
        )
      // The plugin may refuse the test's own calls, as it may refuse those of any application.
      else if (isOfAuthorize || error instanceof Inconclusive)
        this.skip({ check: where, reason: messageOf(error) })
      else report(messageOf(error))
      return false
    } finally {
      // Some hooks only notify the plugin, and an error in their taps makes no call fail. So look for such an error
      // after every check, even one that has not thrown.
      const [failure] = failures.splice(0)
      if (failure !== undefined) report(`a tap fails at ${failure}`)
    }
  }

  /**
   * Whether the error means that the plugin has refused a call before it took effect. An error from its `read` tap is
   * no refusal, because it means that the tap has failed on a stored value.
   */
  isRefusal(error: unknown): error is ConcordError {
    return (
      ConcordError.is(error) && error.details?.['plugin'] === this.plugin && error.details['hook'] !== 'read'
    )
  }

  /**
   * Waits for a write, and returns undefined if it was refused. A refusal is no fault: a plugin may refuse any write of
   * an application, and the test repeats writes from the author's `exercise` function, which may be invalid.
   *
   * The error is rethrown in these cases:
   *
   * - The write may have been applied, or has timed out.
   * - The error comes from a `read` tap.
   * - An `authorize` tap has refused a call that a plugin made during this check. `run` must report that.
   *
   * A refusal by `auth` says nothing about the plugin, so it makes the check `Inconclusive`.
   */
  async unlessRefused<T>(write: Promise<T>): Promise<T | undefined> {
    try {
      return await write
    } catch (error) {
      if (isAuthRefusal(error)) throw new Inconclusive(`auth has refused a write: ${error.message}`)
      const isRefused =
        ConcordError.is(error) &&
        error.outcome === 'not-applied' &&
        error.code !== 'TIMEOUT' &&
        error.details?.['hook'] !== 'read'
      if (isRefused && this.taps.refusedToPlugins.length === 0) return undefined
      throw error
    }
  }
}

/** Thrown by a check that could not be made, by no fault of the plugin. The check then counts as skipped. */
export class Inconclusive extends Error {}

/** Whether the plugin `auth` has refused a call for its token. Such a call has not reached the plugin under test. */
export const isAuthRefusal = (error: unknown): error is ConcordError =>
  ConcordError.is(error) &&
  error.details?.['plugin'] === 'auth' &&
  (error.code === 'UNAUTHORIZED' || error.code === 'FORBIDDEN')

/** Compares two values in their JSON encoding, which is how a client would get them. */
export const isSame = (value: unknown, otherValue: unknown): boolean =>
  isDeepStrictEqual(toJson(value), toJson(otherValue))

/** Formats a value for a message, on one line and shortened. */
export const shown = (value: unknown): string =>
  inspect(value, { depth: 3, breakLength: Infinity, maxStringLength: 40, maxArrayLength: 5 })

/** Throws if `read` fails, or gives another value. */
export async function expectValue(
  description: string,
  read: () => unknown,
  expected: unknown,
): Promise<void> {
  const result = await withDescription(description, read)
  if (!isSame(result, expected))
    throw new Error(`${description} gave ${shown(result)}, expected ${shown(expected)}`)
}

/**
 * Runs `attempt`. If it throws, puts `description` in front of the message, as in "a lock failed: ...". The new error
 * keeps the code and details of a `ConcordError`, because `Checks.run` needs the details to recognise a refusal.
 */
export async function withDescription<T>(description: string, attempt: () => T): Promise<Awaited<T>> {
  try {
    return await attempt()
  } catch (cause) {
    if (cause instanceof Inconclusive) throw cause
    const message = `${description} failed: ${messageOf(cause)}`
    if (!ConcordError.is(cause)) throw new Error(message, { cause })
    const { code, details, retryable } = cause
    throw new ConcordError(code, message, { cause, details, retryable })
  }
}
