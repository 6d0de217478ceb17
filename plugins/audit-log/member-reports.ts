/**
 * Reports to all members, through the store, whether each of them can write its log. Otherwise, a missing directory on
 * one member would be noticed only when its log is needed.
 */
import { succeeds } from '../../engine/helpers/succeeds.ts'
import type { Context, Timer } from '../../engine/plugin.ts'
import type { WriteFailure } from './writer/log-queue.ts'

/** Followed by the name of the node. On PostgreSQL, where processes may share it, a `/` and the incarnation follow. */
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

  /**
   * For each member, why it cannot write its log; null if it can. If running processes share a name, it is null only if
   * all of them can.
   */
  get all(): Readonly<Record<string, string | null>> {
    try {
      const running = new Set(this.#ctx.figures().members.map(({ id }) => REPORTS + id))
      const all = new Map<string, string | null>()
      for (const { key, value } of this.#ctx.space.local.scan<string | null>({ prefix: REPORTS })) {
        const [name, incarnation] = key.slice(REPORTS.length).split('/') as [string, string?]
        if (incarnation === undefined || running.has(key)) all.set(name, all.get(name) ?? value)
      }
      return Object.fromEntries(all)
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
    const key = REPORTS + (node.storage === 'postgres' ? `${node.id}/${node.incarnation}` : node.id)
    const isReported = await succeeds(
      this.#beforeReport(failure).then(() => space.put(key, report, { ttl: TTL_SECONDS, signal })),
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
