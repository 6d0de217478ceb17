/**
 * Keeps the order of writes that cannot be proposed at once, because this node does not know their token yet or
 * a plugin rewrites them asynchronously. Later writes to the same keys are prepared concurrently and proposed
 * after them; writes to other keys may overtake them. Each token has its own order, so that a client with
 * invalid tokens delays no other client.
 */
import { ConcordError } from '../../errors.ts'
import type { Key } from '../../api/types.ts'

/** A write, as far as its order depends on it. */
export interface PendingWrite {
  readonly token: unknown
  readonly keys: readonly Key[]
  /** Memory that it uses until it is proposed. */
  readonly bytes: number
}

export class PostponedWrites {
  readonly #limitBytes: number
  /** Memory of the writes that are not proposed yet, and of abandoned ones that a plugin is still processing. */
  #heldBytes = 0
  /** By token and key: settles when the latest write, and all before it, are proposed or abandoned. */
  readonly #last = new Map<string, Promise<unknown>>()

  /** @param limitBytes bound of the memory of all waiting writes. */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /** Whether no write waits. */
  get isIdle(): boolean {
    return this.#last.size === 0
  }

  /** Whether no earlier write would be overtaken. */
  isTurnOf(token: unknown, writes: readonly { readonly key: Key }[]): boolean {
    return this.isIdle || !writes.some(({ key }) => this.#last.has(laneOf(token, key)))
  }

  /**
   * Calls `go` with the result of `prepare`, for each key in the order of the calls; at once, if there is
   * nothing to wait for.
   *
   * @param deadline ends the wait for both.
   * @throws `OVERLOADED` - too much waits already; `prepare` was not called.
   */
  inOrder<P, R>(
    arrival: PendingWrite,
    prepare: () => P | Promise<P>,
    deadline: <T>(work: Promise<T>) => Promise<T>,
    go: (prepared: P) => Promise<R>,
  ): Promise<R> {
    const { bytes } = arrival
    // A write that is larger than the limit may wait if no other one does.
    if (this.#heldBytes > 0 && this.#heldBytes + bytes > this.#limitBytes) throw tooManyWait()
    const prepared = prepare()
    const lanes = lanesOf(arrival)
    const before = lanes.flatMap((lane) => this.#last.get(lane) ?? [])
    if (before.length === 0 && !(prepared instanceof Promise)) return go(prepared)
    // Wrapped in an object, because an async function would await the result.
    const gone = (async (): Promise<{ readonly answer: Promise<R> }> => {
      const ready = await deadline(Promise.resolve(prepared))
      if (before.length > 0) await deadline(Promise.all(before))
      return { answer: asPromise(() => go(ready)) }
    })()
    this.#hold(bytes, [prepared, gone])
    this.#setLast(lanes, Promise.allSettled([...before, gone]))
    return gone.then(({ answer }) => answer)
  }

  #hold(bytes: number, until: readonly unknown[]): void {
    this.#heldBytes += bytes
    void Promise.allSettled(until).then(() => (this.#heldBytes -= bytes))
  }

  #setLast(lanes: readonly string[], last: Promise<unknown>): void {
    for (const lane of lanes) this.#last.set(lane, last)
    void last.then(() => {
      for (const lane of lanes) if (this.#last.get(lane) === last) this.#last.delete(lane)
    })
  }
}

/** Unambiguous, because a token with a NUL is refused. */
const laneOf = (token: unknown, key: Key): string => `${String(token)}\0${key}`

const lanesOf = ({ token, keys }: PendingWrite): readonly string[] => keys.map((key) => laneOf(token, key))

const tooManyWait = (): ConcordError =>
  new ConcordError(
    'OVERLOADED',
    'too many writes wait for a plugin or for authorization; slow down and try again',
  )

/** Converts a result or an error of `run` to a promise: calls of the store never throw synchronously. */
export function asPromise<R>(run: () => Promise<R> | R): Promise<R> {
  try {
    return Promise.resolve(run())
  } catch (error) {
    return Promise.reject(error)
  }
}
