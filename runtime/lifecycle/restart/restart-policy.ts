/**
 * What a process does between a failed node and the next one, whether it starts that itself or by a takeover: it counts and
 * logs the reason, pauses, and stays alive.
 */
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { Clock, Timer } from '../../../engine/ports.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { restartReasonOf, restartReasons } from '../../config/storage.ts'
import { FailurePause } from './failure-pause.ts'

const LONGEST_TIMER_MS = 2 ** 31 - 1

export class RestartPolicy {
  readonly pause: FailurePause
  readonly #clock: Clock
  readonly #log: Log
  readonly #counts: Record<string, number> = {}
  #keepAlive: Timer | undefined

  constructor(clock: Clock, log: Log) {
    this.pause = new FailurePause(clock)
    this.#clock = clock
    this.#log = log
  }

  /** The number of restarts so far by reason, with 0 for the other reasons that are possible with this config. */
  counts(config: ResolvedConfig): Record<string, number> {
    return { ...Object.fromEntries(restartReasons(config).map((reason) => [reason, 0])), ...this.#counts }
  }

  /** Counts and logs a failure that a new start resolves, and returns its reason. Returns undefined for any other end. */
  noteFailure(config: ResolvedConfig, error: Error | undefined): string | undefined {
    const reason = restartReasonOf(config, error)
    if (reason === undefined) return undefined
    this.#counts[reason] = (this.#counts[reason] ?? 0) + 1
    this.#log.error({ err: error, reason }, `the node starts again: ${error!.message}`)
    return reason
  }

  /** Keeps the process alive without a node, until `releaseProcess` or for at most `longestMs`. */
  holdProcess(longestMs: number = LONGEST_TIMER_MS): void {
    this.releaseProcess()
    this.#keepAlive = this.#clock.after(longestMs, () => undefined, { keepAlive: true })
  }

  releaseProcess(): void {
    this.#clock.cancel(this.#keepAlive)
    this.#keepAlive = undefined
  }
}
