/**
 * Reports to all members, through the store, whether each of them can write its log. Otherwise, a missing directory on
 * one member would be noticed only when its log is needed.
 */
import { succeeds } from '../../core/base/succeeds.ts'
import type { Context, Timer } from '../../core/plugin.ts'
import type { WriteFailure } from './writer/log-queue.ts'

/** Followed by the name of the node. */
export const REPORTS = 'node/'
/** Time after which a failed report is repeated, in milliseconds. */
const RETRY_MS = 5000
/** Interval at which an unchanged report is renewed, in milliseconds. */
const RENEW_MS = 3_600_000
/** Time after which the report of a removed member expires. */
const TTL_SECONDS = (3 * RENEW_MS) / 1000

export class MemberReports {
  readonly #ctx: Context
  readonly #failure: () => WriteFailure | undefined
  readonly #beforeReport: (failure: WriteFailure | undefined) => Promise<void>
  #timer: Timer | undefined

  /**
   * @param failure returns why this node cannot write its log; undefined if it can.
   * @param beforeReport runs before each report. If it rejects, both are repeated later.
   */
  constructor(
    ctx: Context,
    failure: () => WriteFailure | undefined,
    beforeReport: (failure: WriteFailure | undefined) => Promise<void>,
  ) {
    this.#ctx = ctx
    this.#failure = failure
    this.#beforeReport = beforeReport
  }

  /** For each member, why it cannot write its log; null if it can. */
  get all(): Readonly<Record<string, string | null>> {
    try {
      const found = this.#ctx.space.local.scan<string | null>({ prefix: REPORTS })
      return Object.fromEntries(Array.from(found, ({ key, value }) => [key.slice(REPORTS.length), value]))
    } catch {
      return {} // the node is still starting, or has stopped
    }
  }

  /** Reports the state of this node now, again if it changes meanwhile, and then at intervals. */
  async report(): Promise<void> {
    const { clock, node, signal, space } = this.#ctx
    clock.cancel(this.#timer)
    const failure = this.#failure()
    const report = failure?.message ?? null
    const isReported = await succeeds(
      this.#beforeReport(failure).then(() =>
        space.put(REPORTS + node.id, report, { ttl: TTL_SECONDS, signal }),
      ),
    )
    if (signal.aborted) return
    clock.cancel(this.#timer)
    const isCurrent = isReported && this.#failure() === failure
    this.#timer = clock.after(isCurrent ? RENEW_MS : RETRY_MS, () => void this.report())
  }

  stop(): void {
    this.#ctx.clock.cancel(this.#timer)
  }
}
