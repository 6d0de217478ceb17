/** Keeps a stream open: when it ends or fails, opens it again after a pause that grows and has jitter. */
import { LogThrottle } from './log-throttle.ts'
import { Backoff, type Clock, sleep } from '../../core/base/time.ts'
import { untraced } from './untraced.ts'

export interface LoopPorts {
  readonly clock: Clock
  /** The source of the jitter. A node that reads its own change log needs none. */
  readonly entropy?: { random(): number } | undefined
  readonly log?: { warn(fields: { err: unknown }, message: string): void } | undefined
}

/**
 * What the loop does after an error. `warning` is logged with the error, at most once a minute. `pauseMs` replaces the next
 * pause.
 */
export type Reaction = { readonly warning?: string; readonly pauseMs?: number } | void

interface Reader {
  /** The first pause and the longest. Jitter shortens each by up to half. */
  readonly pausesMs: readonly [number, number]
  /** Whether a pause keeps the process alive. */
  readonly keepAlive: boolean
  /** Opens the stream, and reads it to its end. `done` ends the loop. */
  read(signal: AbortSignal, isRetry: boolean): Promise<'done' | void>
  /** Handles a failure of `read`, and may throw to end the loop. It is not called after an abort. */
  onError?(error: unknown, signal: AbortSignal): Reaction | Promise<Reaction>
}

export class StreamLoop {
  readonly #ports: LoopPorts
  readonly #reader: Reader
  readonly #backoff: Backoff
  readonly #warnings: LogThrottle
  #running: AbortController | undefined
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

  /** Runs the loop in the background until `stop`, with one new stream for all calls of this turn. `onError` must not throw. */
  restartSoon(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#ports.clock.soon(() => {
      if (!this.#isDue) return
      this.stop()
      const { signal } = (this.#running = new AbortController())
      untraced(() => void this.run(signal))
    })
  }

  stop(): void {
    this.#isDue = false
    this.#running?.abort()
  }
}
