/** Time limits for calls of a storage place, so that a place that does not respond cannot block backups. */
import { stat } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { ConcordError, type Context } from '../../../engine/plugin.ts'
import type { BackupPlace } from './place.ts'

export const MIB = 1024 * 1024
/** The longest delay of a timer. */
const MAX_MS = 2 ** 31 - 1
/** Limit of a call of a directory or of a custom place, which may make many requests. */
const CALL_MS = 900_000
/** Additional time for each MiB of a write to such a place. */
const WRITE_MS_PER_MIB = 30_000

/** `signal` aborts when the node closes, and ends all calls. */
export type Lifetime = Pick<Context, 'clock' | 'signal'>

/** Whether a call of a place has ended at its time limit. */
export const isTimeout = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['limitMs'] !== undefined

/** Unlike `withDeadline`, aborts the work itself: at its time limit, and when the node closes. */
export class PlaceTimeouts {
  readonly #lifetime: Lifetime
  readonly #place: string
  readonly #hint: string
  readonly #running = new Set<AbortController>()

  /** @param hint the end of the message of a timeout. */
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
   * Rejects at the deadline or when `signal` aborts, even if `work` ignores its own signal, which aborts then.
   *
   * @throws `STORAGE_FAILED` - `work` has not finished within `limitMs`.
   */
  run<T>(
    what: string,
    limitMs: number,
    work: (signal: AbortSignal) => Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    return this.#race(limitMs, `${what} did not finish within ${Math.round(limitMs)} ms`, work, signal)
  }

  /**
   * The chunks of `source`, of which each MiB must arrive within `limitMs`. The time that the consumer takes between
   * two chunks does not count.
   */
  async *stream(
    name: string,
    limitMs: number,
    source: AsyncIterable<Uint8Array>,
  ): AsyncGenerator<Uint8Array, void, undefined> {
    const { clock } = this.#lifetime
    const problem = `reading ${name} stalled: less than 1 MiB arrived within ${limitMs} ms`
    // A stream that is never iterated, because the node has closed, would end the process with its error.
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
      // An iterator returns only after its pending `next`, which may never settle.
      const returned = Promise.resolve(chunks.return?.()).catch(() => undefined)
      if (!isPending) await returned
      else if (source instanceof Readable) source.destroy()
    }
  }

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
    // A caller may await the work, and a custom place need not keep the process alive by itself.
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

/** For places whose single requests are not visible: limits each call as a whole. */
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
      await timeouts.run(`writing ${name}`, limitMs, (own) => place.write(name, file, own), signal)
    },
    remove: (name) => timeouts.run(`deleting ${name}`, CALL_MS, () => place.remove(name)),
    ...(place.removeUnfinished !== undefined && {
      removeUnfinished: (name, signal) =>
        timeouts.run(
          `deleting parts of ${name}`,
          CALL_MS,
          (own) => place.removeUnfinished!(name, own),
          signal,
        ),
    }),
  }
}
