/** Runs one check of a plugin beside others, and decides whether its failure violates a rule. */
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
   * False if the check has failed or was skipped.
   *
   * @param where follows the plugin's name in a finding: `beside query`, `on a client`.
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
      const [ownCall] = refusedToPlugins
      if (ownCall !== undefined)
        report(
          `authorize refuses a call of another plugin (${ownCall}, caller "plugin"): ${messageOf(error)}`,
        )
      // Which calls an application may make is the plugin's decision.
      else if (isOfAuthorize || error instanceof Inconclusive)
        this.skip({ check: where, reason: messageOf(error) })
      else report(messageOf(error))
      return false
    } finally {
      const [failure] = failures.splice(0)
      if (failure !== undefined) report(`a tap fails at ${failure}`)
    }
  }

  /** Whether the plugin has refused a call before it took effect. A `read` tap that fails on a stored value has not. */
  isRefusal(error: unknown): error is ConcordError {
    return (
      ConcordError.is(error) && error.details?.['plugin'] === this.plugin && error.details['hook'] !== 'read'
    )
  }

  /** Undefined if the write is refused. A plugin may refuse any write of an application, and `exercise` may make invalid ones. */
  async unlessRefused<T>(write: Promise<T>): Promise<T | undefined> {
    try {
      return await write
    } catch (error) {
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

/** A check could not be made, by no fault of the plugin. */
export class Inconclusive extends Error {}

/** Values are compared as a client would get them. */
export const isSame = (one: unknown, other: unknown): boolean => isDeepStrictEqual(toJson(one), toJson(other))

export const shown = (value: unknown): string =>
  inspect(value, { depth: 3, breakLength: Infinity, maxStringLength: 40, maxArrayLength: 5 })

/** Throws if `read` fails, or gives another value. */
export async function expectValue(what: string, read: () => unknown, expected: unknown): Promise<void> {
  const found = await withDescription(what, read)
  if (!isSame(found, expected)) throw new Error(`${what} gave ${shown(found)}, expected ${shown(expected)}`)
}

/** Adds to an error what was attempted, and keeps its code and details. */
export async function withDescription<T>(what: string, attempt: () => T): Promise<Awaited<T>> {
  try {
    return await attempt()
  } catch (cause) {
    if (cause instanceof Inconclusive) throw cause
    const message = `${what} failed: ${messageOf(cause)}`
    if (!ConcordError.is(cause)) throw new Error(message, { cause })
    const { code, details, retryable } = cause
    throw new ConcordError(code, message, { cause, details, retryable })
  }
}
