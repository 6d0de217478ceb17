/**
 * Queues the writes that a plugin makes in its own name, so that they keep their order while the first of them creates
 * the plugin's space (its own set of keys) or registers its slice (its part of the state machine).
 *
 * For example, a plugin calls `put(a)` and `put(b)` before its space exists. Each proposes to create the space, and
 * waits for that proposal. Once the first proposal is applied, a new `put(c)` finds the space. Without this queue it
 * would overtake `put(b)`, which still waits.
 */

/**
 * What a write needs before it can be proposed: the space, or this version of the slice. Each has its own queue,
 * because a registration needs every member, and must not hold up writes that need only a majority.
 */
export type Prerequisite = 'space' | number

export class OwnWrites {
  /** The end of each queue that is not empty. It resolves when all writes in the queue have stopped waiting. */
  readonly #tails = new Map<Prerequisite, Promise<void>>()
  /** How many writes were enqueued less than a microtask ago. */
  #newWrites = 0

  /**
   * Whether a write was enqueued, and has had no chance yet to be proposed. Even a write with nothing to wait for
   * awaits `enqueue`, which takes one microtask. Meanwhile it is in no queue, so a synchronous write has to check this
   * instead.
   */
  get hasNewWrites(): boolean {
    return this.#newWrites > 0
  }

  /**
   * Adds a write. Resolves with the id of the space when the write may be proposed.
   *
   * @param readySpace the id of the space, or undefined if the prerequisite is missing.
   * @param create creates the missing prerequisite, and resolves with the id of the space.
   */
  enqueue(
    prerequisite: Prerequisite,
    readySpace: number | undefined,
    create: () => Promise<number>,
  ): Promise<number> {
    this.#newWrites++
    // Scheduled before the write awaits the result, so this runs before the write resumes.
    void Promise.resolve().then(() => this.#newWrites--)

    const space = readySpace === undefined ? create() : Promise.resolve(readySpace)
    const previousTail = this.#tails.get(prerequisite)
    if (readySpace !== undefined && previousTail === undefined) return space

    const ready = this.afterQueued(prerequisite, space)
    const tail = Promise.allSettled([ready, previousTail]).then((): void => {
      const isLastWrite = this.#tails.get(prerequisite) === tail
      if (isLastWrite) this.#tails.delete(prerequisite)
    })
    this.#tails.set(prerequisite, tail)
    return ready
  }

  /** Resolves like `space`, but not before the writes that are queued now. It does not join the queue. */
  afterQueued(prerequisite: Prerequisite, space: Promise<number>): Promise<number> {
    const tail = this.#tails.get(prerequisite)
    if (tail === undefined) return space
    return Promise.all([space, tail]).then(([id]) => id)
  }
}
