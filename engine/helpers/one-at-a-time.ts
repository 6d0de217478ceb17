import { deserialize, serialize } from 'node:v8'

/**
 * Runs jobs with the same key one after the other, in the order of their calls. For calls that would each repeat the work of
 * the others, such as deletions of the same keys: the later ones then find little to do.
 */
export class OneAtATime {
  /** Resolves when the last job of the key has ended. */
  readonly #last = new Map<string, Promise<void>>()
  /** The shared job of the key that has not started yet. */
  readonly #shared = new Map<string, Promise<unknown>>()

  /**
   * Settles like `job`. Jobs wait without a limit of their own, so the signal should be that of a call with a deadline.
   *
   * @throws the reason of `signal`, if it has aborted by the time the earlier jobs have ended. The job is then not
   *   started.
   */
  async run<R>(key: string, signal: AbortSignal | undefined, job: () => Promise<R>): Promise<R> {
    const before = this.#last.get(key)
    const { promise: ended, resolve } = Promise.withResolvers<void>()
    this.#last.set(key, ended)
    try {
      await before
      signal?.throwIfAborted()
      return await job()
    } finally {
      if (this.#last.get(key) === ended) this.#last.delete(key)
      resolve()
    }
  }

  /**
   * For a read: all calls that are waiting share one run of `job`, which therefore begins after each of them. Each gets
   * a structured clone of the result.
   */
  async share<R>(key: string, job: () => Promise<R>): Promise<R> {
    const start = (): Promise<R> => {
      this.#shared.delete(key)
      return job()
    }
    if (!this.#shared.has(key)) this.#shared.set(key, this.run(key, undefined, start))
    return deserialize(serialize(await this.#shared.get(key))) as R
  }
}
