/**
 * Retries removals from a cache until they succeed. The cache's items live in the store, which may be unreachable just
 * when the application deletes one. If that removal were lost, the cache would go on serving the stale value.
 *
 * A removal deletes keys, invalidates tags (labels that items were stored with), or clears the whole cache. A backlog
 * holds the removals that one cache has yet to apply, and sends them in numbered "rounds", one round at a time. A round
 * sends everything that was pending when it began. If it fails, another round follows after `RETRY_MS`, and sends what
 * is left together with what has been added.
 *
 * Removing too much from a cache, or removing something twice, only causes misses. So it is safe to repeat a removal.
 * For the same reason, a backlog that grows too large is replaced by one clear of the whole cache.
 */
import { EVERY_TAG } from './cache-tags.ts'
import { type Clock, untilBeat } from '../../core/base/time.ts'
import { untraced } from './untraced.ts'

export type Removal =
  | { readonly op: 'delete'; readonly keys: readonly string[] }
  | { readonly op: 'invalidate'; readonly tags: readonly string[] }
  | { readonly op: 'clear' }
  /**
   * Deletes a key after a `set` of it got no answer. That `set` may still be on its way, and could bring the key back.
   * So the cancel also makes the store refuse the `set`, which `writeId` identifies.
   */
  | { readonly op: 'cancel'; readonly key: string; readonly writeId: string }

/** The cache to which a backlog sends its removals. */
export interface RemovalTarget {
  /** The time limit of one call of `apply`. */
  readonly timeoutMs: number
  apply(removal: Removal, timeoutMs: number): Promise<unknown>
  /** Called after a failed round. If it returns true, all pending removals are dropped instead of being retried. */
  givesUp(error: unknown): boolean
  /** Called when the last round has succeeded or been given up, so that nothing is pending. */
  onEmpty?(): void
}

/** The maximum numbers of keys and tags in one call of `apply`. */
export const BATCH = { keys: 1024, tags: 256 } as const
/**
 * A batch is full once its keys or tags have this total length, in UTF-16 code units. Its last item may take it over
 * this limit.
 */
const BATCH_LENGTH = 2 ** 17
/** The limits of a backlog. If it exceeds one, the whole cache is cleared instead. */
export const BACKLOG = { keys: 65_536, tags: 10_000, bytes: 2 ** 24 } as const
/**
 * The maximum number of pending cancels. Beyond it, the oldest cancel becomes a plain deletion of its key. That is
 * safe, because a store has fewer `set` calls than this in progress, so the oldest cancel's `set` has ended.
 */
const MAX_CANCELS = 4096
const CANCELS_AT_ONCE = 256
/** The estimated memory of a pending key or tag, apart from its text. */
const ENTRY_BYTES = 64
const RETRY_MS = 500

export class RemovalBacklog {
  /** Whether the last round has failed, and is to be repeated. */
  hasFailed = false
  /** The approximate memory of the backlog's keys and tags. */
  bytes = 0
  readonly #clock: Clock
  readonly #target: RemovalTarget
  /**
   * Maps each pending key to the number of the first round whose success takes it out of the backlog. Suppose that
   * round 3 has sent a key, and the key is added again before the answer arrives. The key then gets the number 4. It
   * stays pending when round 3 succeeds, because its value may have been written after that round's deletion.
   */
  readonly #keys = new Map<string, number>()
  /** Like `#keys`, for the pending tags. */
  readonly #tags = new Map<string, number>()
  /** Like the numbers in `#keys`, for a pending clear. Undefined if no clear is pending. */
  #clearRound: number | undefined
  /** The keys of cancelled sets by their `writeId`, oldest first. */
  readonly #cancels = new Map<string, string>()
  #nextRound = 1
  /** The promise for the callers who wait for the next round. Undefined if nobody has asked for that round. */
  #next: PromiseWithResolvers<void> | undefined
  /** Whether a round runs, or is scheduled. */
  #isBusy = false

  constructor(clock: Clock, target: RemovalTarget) {
    this.#clock = clock
    this.#target = target
  }

  /**
   * Whether a pending removal may apply to this key, so that its cached value may be stale. The backlog does not know
   * which tags an item has, so any pending tag counts.
   */
  concerns(key: string): boolean {
    return this.#clearRound !== undefined || this.#tags.size > 0 || this.#keys.has(key)
  }

  /** Adds a removal to the backlog. Settles like `flush`. */
  add(removal: Removal): Promise<void> {
    if (removal.op === 'delete') this.#keep(this.#keys, removal.keys)
    if (removal.op === 'invalidate') this.#keep(this.#tags, removal.tags)
    if (removal.op === 'cancel') {
      this.#keep(this.#keys, [removal.key])
      this.#cancels.set(removal.writeId, removal.key)
      if (this.#cancels.size > MAX_CANCELS) this.#cancels.delete(this.#cancels.keys().next().value!)
    }
    const isFull =
      this.#keys.size > BACKLOG.keys || this.#tags.size > BACKLOG.tags || this.bytes > BACKLOG.bytes
    if (removal.op === 'clear' || isFull) {
      const hadTags = this.#tags.size > 0
      this.#reset(this.#nextRound)
      // A clear cannot fully replace the dropped tags. The adapter for Next.js also serves values that a clear leaves,
      // such as pages from the build, and asks the cache when their tags were last invalidated. So also invalidate
      // `EVERY_TAG`, a reserved tag whose invalidation counts for all tags.
      if (hadTags) this.#keep(this.#tags, [EVERY_TAG])
    }
    return this.flush()
  }

  /**
   * Starts a round, unless one is running or scheduled. The next round to begin sends all that has been added so far,
   * and the promise resolves when that round succeeds. It rejects if that round fails, even if the removals will be
   * retried. The caller may ignore the promise without causing an unhandled rejection.
   */
  flush(): Promise<void> {
    if (this.#next === undefined) {
      this.#next = Promise.withResolvers()
      this.#next.promise.catch(() => undefined)
    }
    // Start in a microtask, so that removals that are added in one go share a round. `untraced` keeps the round out of
    // the application's OpenTelemetry traces.
    if (!this.#isBusy) void Promise.resolve().then(() => untraced(() => this.#run()))
    this.#isBusy = true
    return this.#next.promise
  }

  #keep(pending: Map<string, number>, texts: readonly string[]): void {
    for (const text of texts) {
      if (!pending.has(text)) this.bytes += bytesOf(text)
      pending.set(text, this.#nextRound)
    }
  }

  /** Drops all pending keys and tags. If `clearRound` is given, a pending clear of the whole cache replaces them. */
  #reset(clearRound: number | undefined): void {
    this.#clearRound = clearRound
    this.#keys.clear()
    this.#tags.clear()
    this.bytes = 0
  }

  /** Runs rounds until nobody waits for another one, or until one fails and a retry is scheduled. Never rejects. */
  async #run(): Promise<void> {
    do {
      const waiting = this.#next
      this.#next = undefined
      try {
        await this.#send(this.#nextRound++)
        waiting?.resolve()
      } catch (error) {
        waiting?.reject(error)
        this.hasFailed = !this.#target.givesUp(error)
        if (this.hasFailed)
          return void this.#clock.after(RETRY_MS, () => void this.#run(), { keepAlive: false })
        this.#drop(error)
      }
      this.hasFailed = false
    } while (this.#next !== undefined)
    this.#isBusy = false
    this.#target.onEmpty?.()
  }

  #drop(error: unknown): void {
    this.#reset(undefined)
    this.#cancels.clear()
    this.#next?.reject(error)
    this.#next = undefined
  }

  /** Runs one round. It stops at the first failure, and what has not been applied by then stays pending. */
  async #send(round: number): Promise<void> {
    const [dueTags, dueKeys] = [[...this.#tags.keys()], [...this.#keys.keys()]]
    // Send the cancels first. Their keys are also in `#keys`, and must stay pending until no late `set` can bring them
    // back.
    const cancels = [...this.#cancels]
    while (cancels.length > 0) {
      const sending = cancels.splice(0, CANCELS_AT_ONCE).map(async ([writeId, key]) => {
        await this.#apply({ op: 'cancel', key, writeId })
        this.#cancels.delete(writeId)
      })
      await Promise.all(sending)
    }
    if (this.#clearRound !== undefined) {
      await this.#apply({ op: 'clear' })
      if (this.#clearRound <= round) this.#clearRound = undefined
    }
    for (const tags of batchesOf(dueTags, BATCH.tags)) {
      await this.#apply({ op: 'invalidate', tags })
      this.#forget(this.#tags, tags, round)
    }
    for (const keys of batchesOf(dueKeys, BATCH.keys)) {
      await this.#apply({ op: 'delete', keys })
      this.#forget(this.#keys, keys, round)
    }
  }

  /**
   * Makes one attempt to apply a removal.
   *
   * A running attempt keeps the process alive, but the pause between rounds does not. If the retries of several
   * backlogs overlapped, one might always be running, and the process could never exit. So a retry times out when the
   * clock next reaches a multiple of `timeoutMs` (`untilBeat`). The backlogs then fail together and pause together.
   */
  #apply(removal: Removal): Promise<unknown> {
    const { timeoutMs } = this.#target
    return this.#target.apply(removal, this.hasFailed ? untilBeat(this.#clock, timeoutMs) : timeoutMs)
  }

  /** Takes applied keys or tags out of the backlog, except those that were added again after `round` began. */
  #forget(pending: Map<string, number>, texts: readonly string[], round: number): void {
    for (const text of texts) {
      if ((pending.get(text) ?? Infinity) > round) continue
      pending.delete(text)
      this.bytes -= bytesOf(text)
    }
  }
}

const bytesOf = (text: string): number => ENTRY_BYTES + text.length

/** Splits keys or tags into batches that fit one call. */
export function batchesOf(texts: readonly string[], maxCount: number): string[][] {
  const batches: string[][] = []
  let length = Infinity
  for (const text of texts) {
    if (length >= BATCH_LENGTH || batches.at(-1)!.length === maxCount) {
      batches.push([])
      length = 0
    }
    batches.at(-1)!.push(text)
    length += text.length
  }
  return batches
}
