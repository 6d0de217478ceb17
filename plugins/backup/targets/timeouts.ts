/**
 * Keeps a storage place that does not respond from blocking the backups forever. A place is where the backups are
 * stored: a directory, an S3 bucket, or the user's own implementation of `BackupPlace`.
 *
 * `PlaceTimeouts` runs work under a time limit, and also aborts it when the node closes. The code for S3 uses it for
 * each request. With a directory or the user's place, we cannot see single requests, so `withTimeouts` limits each call
 * as a whole.
 *
 * Large files need more time than small ones. So `withTimeouts` gives a write 15 minutes plus 30 seconds per MiB, which
 * is 65 minutes for 100 MiB. A read has no overall limit, but each MiB must arrive within 15 minutes.
 */
import { stat } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { ConcordError, type Context } from '../../../engine/plugin.ts'
import type { BackupPlace } from './place.ts'

export const MIB = 1024 * 1024
/** The longest delay of a timer. */
const MAX_MS = 2 ** 31 - 1
/** The limit of one call in `withTimeouts`. It is generous, because one call may make many requests. */
const CALL_MS = 900_000
/** The time that a write gets for each MiB of its file, in addition to `CALL_MS`. */
const WRITE_MS_PER_MIB = 30_000

/** The node's clock, and a signal that aborts when the node closes. That signal ends all running calls. */
export type Lifetime = Pick<Context, 'clock' | 'signal'>

/** Whether a call of a place has ended at its time limit. */
export const isTimeout = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['limitMs'] !== undefined

/**
 * Runs the calls of one place under time limits. It does not merely stop waiting for a call, but also aborts the signal
 * that it gave to the call: at the time limit, and when the node closes.
 */
export class PlaceTimeouts {
  readonly #lifetime: Lifetime
  readonly #place: string
  readonly #hint: string
  readonly #running = new Set<AbortController>()

  /**
   * @param place the name of the place, with which the message of a timeout begins.
   * @param hint text to append to that message.
   */
  constructor(lifetime: Lifetime, place: string, hint = '') {
    this.#lifetime = lifetime
    this.#place = place
    this.#hint = hint
    const { signal } = lifetime
    signal.addEventListener('abort', () => {
      for (const call of this.#running) call.abort(signal.reason)
    })
  }

  /**
   * Runs `work`, and resolves with its result. When `limitMs` has passed, `signal` aborts or the node closes, it aborts
   * the signal that `work` was given. It then rejects at once, even if `work` ignores that signal.
   *
   * @param action names the work in the message of a timeout, such as "listing the files".
   * @throws `STORAGE_FAILED` - `work` has not finished within `limitMs`.
   */
  run<T>(
    action: string,
    limitMs: number,
    work: (signal: AbortSignal) => Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    return this.#race(limitMs, `${action} did not finish within ${Math.round(limitMs)} ms`, work, signal)
  }

  /**
   * Passes on the chunks of `source`, and throws `STORAGE_FAILED` if it has to wait longer than `limitMs` for one MiB.
   * The waits for the chunks are added up, and the sum starts again after each MiB. The time that the consumer takes
   * between two chunks does not count.
   */
  async *stream(
    name: string,
    limitMs: number,
    source: AsyncIterable<Uint8Array>,
  ): AsyncGenerator<Uint8Array, void, undefined> {
    const { clock } = this.#lifetime
    const problem = `reading ${name} stalled: less than 1 MiB arrived within ${limitMs} ms`
    // If the node has already closed, the loop throws before it reads anything, so nothing would listen for the
    // stream's errors. An `error` event without a listener would end the process.
    if (source instanceof Readable) source.on('error', () => undefined)
    const chunks = source[Symbol.asyncIterator]()
    let [waitedMs, bytes, isPending] = [0, 0, false]
    try {
      for (;;) {
        const fromMs = clock.monotonicMs()
        isPending = true
        const { done, value } = await this.#race(limitMs - waitedMs, problem, () => chunks.next())
        isPending = false
        if (done === true) return
        waitedMs += clock.monotonicMs() - fromMs
        bytes += value.length
        if (bytes >= MIB) [waitedMs, bytes] = [0, 0]
        yield value
      }
    } finally {
      // Close the source. If a `next` is still pending, do not wait: an iterator finishes `return` only after that
      // `next`, which may never settle. A Node.js stream can be destroyed instead.
      const returned = Promise.resolve(chunks.return?.()).catch(() => undefined)
      if (!isPending) await returned
      else if (source instanceof Readable) source.destroy()
    }
  }

  /** Does what `run` describes. `problem` is the text for the error of a timeout. */
  async #race<T>(
    limitMs: number,
    problem: string,
    work: (signal: AbortSignal) => Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    const { clock, signal: closing } = this.#lifetime
    closing.throwIfAborted()
    signal?.throwIfAborted()
    const call = new AbortController()
    const aborted = Promise.withResolvers<never>()
    call.signal.addEventListener('abort', () => aborted.reject(call.signal.reason))
    const cancel = (): void => call.abort(signal?.reason)
    const expire = (): void => {
      const options = { outcome: 'not-applied', retryable: true, details: { limitMs } } as const
      call.abort(new ConcordError('STORAGE_FAILED', `${this.#place}: ${problem}${this.#hint}`, options))
    }
    // Let the timer keep the process alive. A caller may be awaiting the work, and the user's place may have nothing
    // open that would stop Node.js from exiting meanwhile.
    const timer = clock.after(Math.min(Math.max(limitMs, 0), MAX_MS), expire, { keepAlive: true })
    signal?.addEventListener('abort', cancel)
    this.#running.add(call)
    try {
      return await Promise.race([aborted.promise, work(call.signal)])
    } finally {
      clock.cancel(timer)
      signal?.removeEventListener('abort', cancel)
      this.#running.delete(call)
    }
  }
}

/** Wraps a place so that each of its calls has a time limit. */
export function withTimeouts(place: BackupPlace, lifetime: Lifetime): BackupPlace {
  const timeouts = new PlaceTimeouts(lifetime, place.name)
  return {
    name: place.name,
    list: () => timeouts.run('listing the files', CALL_MS, () => place.list()),
    async *read(name, range) {
      yield* timeouts.stream(name, CALL_MS, place.read(name, range))
    },
    async write(name, file, signal) {
      const limitMs = CALL_MS + ((await stat(file)).size / MIB) * WRITE_MS_PER_MIB
      await timeouts.run(
        `writing ${name}`,
        limitMs,
        (callSignal) => place.write(name, file, callSignal),
        signal,
      )
    },
    remove: (name) => timeouts.run(`deleting ${name}`, CALL_MS, () => place.remove(name)),
    ...(place.removeUnfinished !== undefined && {
      removeUnfinished: (name, signal) =>
        timeouts.run(
          `deleting parts of ${name}`,
          CALL_MS,
          (callSignal) => place.removeUnfinished!(name, callSignal),
          signal,
        ),
    }),
  }
}
