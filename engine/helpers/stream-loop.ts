/**
 * Keeps a long-lived stream, such as a watch, open across failures. The owner supplies a function `read`, which opens
 * the stream and reads it to its end. Whenever `read` returns or throws, the loop pauses and then calls it again,
 * unless `read` has returned `'done'`.
 *
 * Each pause is twice as long as the previous one, up to a limit. With `pausesMs: [100, 500]`, the pauses are 100, 200,
 * 400, 500, 500 ms and so on, until the owner calls `resetPause`. Each pause can also be shortened at random
 * ("jitter"), so that processes that lost their streams together do not all reconnect together.
 *
 * The owner either awaits `run` with its own signal, or runs the loop in the background with `restartSoon` and `stop`.
 */
import { LogThrottle } from './log-throttle.ts'
import { Backoff, type Clock, sleep } from '../../core/base/time.ts'
import { untraced } from './untraced.ts'

export interface LoopPorts {
  readonly clock: Clock
  /** The random numbers for the jitter. Without them there is no jitter, which suits a stream within one node. */
  readonly entropy?: { random(): number } | undefined
  readonly log?: { warn(fields: { err: unknown }, message: string): void } | undefined
}

/**
 * What the loop does after an error. It logs `warning` with the error, but logs at most one warning a minute. If
 * `pauseMs` is given, the loop uses it for the next pause instead of the doubling value.
 */
export type Reaction = { readonly warning?: string; readonly pauseMs?: number } | void

interface Reader {
  /** The first pause and the longest. Jitter shortens each by up to half. */
  readonly pausesMs: readonly [number, number]
  /** Whether a pause keeps the process alive. */
  readonly keepAlive: boolean
  /**
   * Opens the stream, and reads it to its end. Returns `'done'` to end the loop. `isRetry` is false for the first call
   * in each `run`, and true afterwards.
   */
  read(signal: AbortSignal, isRetry: boolean): Promise<'done' | void>
  /** Handles a failure of `read`, and may throw to end the loop. It is not called after an abort. */
  onError?(error: unknown, signal: AbortSignal): Reaction | Promise<Reaction>
}

export class StreamLoop {
  readonly #ports: LoopPorts
  readonly #reader: Reader
  readonly #backoff: Backoff
  readonly #warnings: LogThrottle
  /** Aborts the loop that `restartSoon` has started. */
  #running: AbortController | undefined
  /** Whether `restartSoon` was called since the last start or `stop`, so that a restart is scheduled. */
  #isDue = false

  constructor({ clock, entropy, log }: LoopPorts, reader: Reader) {
    this.#ports = { clock, entropy, log }
    this.#reader = reader
    this.#backoff = new Backoff(...reader.pausesMs)
    this.#warnings = new LogThrottle(clock)
  }

  /** Resolves when the signal has aborted or the reader is done. Rejects only with what `onError` throws. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, entropy, log } = this.#ports
    const { keepAlive } = this.#reader
    for (let isRetry = false; !signal.aborted; isRetry = true) {
      let reaction: Reaction = undefined
      try {
        if ((await this.#reader.read(signal, isRetry)) === 'done') return
      } catch (err) {
        if (!signal.aborted) reaction = await this.#reader.onError?.(err, signal)
        if (reaction?.warning !== undefined && this.#warnings.add() > 0) log?.warn({ err }, reaction.warning)
      }
      if (signal.aborted) return
      const longestMs = reaction?.pauseMs ?? this.#backoff.next()
      const pauseMs = entropy === undefined ? longestMs : Backoff.jitter(longestMs, entropy)
      await sleep(clock, pauseMs, { signal, keepAlive }).catch(() => undefined)
    }
  }

  /** Makes the next pause the shortest. Call it when the stream has delivered something. */
  resetPause(): void {
    this.#backoff.reset()
  }

  /**
   * Starts the loop in the background, where it runs until `stop`. A loop that an earlier call has started is aborted
   * first. The start is deferred, so several calls in one pass of the event loop open only one new stream. Nothing
   * awaits the loop, so `onError` must not throw.
   */
  restartSoon(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#ports.clock.soon(() => {
      if (!this.#isDue) return
      this.stop()
      const { signal } = (this.#running = new AbortController())
      // Keep this background work out of the application's OpenTelemetry traces.
      untraced(() => void this.run(signal))
    })
  }

  /** Aborts the background loop, and cancels a scheduled restart. */
  stop(): void {
    this.#isDue = false
    this.#running?.abort()
  }
}
