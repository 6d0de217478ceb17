/** The calls that are made while a node starts again. They wait within their deadlines, and reach the next node in their order. */
import { type Clock, type Deadline, withDeadline } from '../../../core/base/time.ts'
import { decodedBytes } from '../../../core/base/to-array.ts'
import { ConcordError } from '../../../core/errors.ts'

const MAX_CALLS = 65_536

export class WaitingCalls {
  readonly #clock: Clock
  readonly #maxBytes: number
  readonly #tooLate: () => Error
  readonly #starts = new Set<() => void>()
  #bytes = 0

  /**
   * @param maxBytes of the arguments of all calls.
   * @param tooLate the error of a call whose deadline has passed.
   */
  constructor(clock: Clock, maxBytes: number, tooLate: () => Error) {
    this.#clock = clock
    this.#maxBytes = maxBytes
    this.#tooLate = tooLate
  }

  /**
   * Settles as `run` does, which `release` calls with the time that is left, in ms.
   *
   * @param held the arguments that the call keeps meanwhile.
   */
  async add<R>(
    { deadlineMs, signal }: Deadline,
    held: unknown,
    run: (leftMs: number) => R,
  ): Promise<Awaited<R>> {
    if (this.#starts.size >= MAX_CALLS || this.#bytes > this.#maxBytes) {
      const text = `the node is starting again, and ${this.#starts.size} calls with ${this.#bytes} bytes wait for it (limits.queueBytes)`
      throw new ConcordError('OVERLOADED', text)
    }
    const leftMs = (): number => Math.max(1, Math.ceil(deadlineMs - this.#clock.monotonicMs()))
    const bytes = sizeOf(held)
    const started = Promise.withResolvers<void>()
    let result: Promise<R> | undefined
    const start = (): void => {
      if (signal?.aborted === true) return
      result = (async () => run(leftMs()))()
      result.catch(() => undefined) // awaited below, some microtasks later
      started.resolve()
    }
    const onTimeout = (): never => {
      this.#starts.delete(start)
      throw this.#tooLate()
    }
    this.#starts.add(start)
    this.#bytes += bytes
    try {
      await withDeadline(this.#clock, leftMs(), started.promise, onTimeout, { signal })
    } catch (error) {
      // Once the call has started, only the node knows its outcome.
      if (result === undefined) throw error
    } finally {
      this.#starts.delete(start)
      this.#bytes -= bytes
    }
    return await result!
  }

  /** Starts all calls at once, so that no later call can overtake them. */
  release(): void {
    const starts = [...this.#starts]
    this.#starts.clear()
    for (const start of starts) start()
  }
}

/** A cycle has no size, and is refused when the call is made. */
function sizeOf(held: unknown): number {
  try {
    return decodedBytes(held)
  } catch {
    return 0
  }
}
