/**
 * The removals that one cache has yet to apply. They are sent in rounds, one round at a time, until they succeed.
 *
 * Removing more than was asked for, or removing it again, only causes misses. So a backlog that is too large becomes a clear.
 */
import { EVERY_TAG } from './cache-tags.ts'
import { type Clock, untilBeat } from '../../core/base/time.ts'
import { untraced } from './untraced.ts'

export type Removal =
  | { readonly op: 'delete'; readonly keys: readonly string[] }
  | { readonly op: 'invalidate'; readonly tags: readonly string[] }
  | { readonly op: 'clear' }
  /** Deletes a key, and keeps a `set` that was sent for it from being applied late. */
  | { readonly op: 'cancel'; readonly key: string; readonly writeId: string }

export interface RemovalTarget {
  /** The deadline of one attempt. */
  readonly timeoutMs: number
  apply(removal: Removal, timeoutMs: number): Promise<unknown>
  /** Called after a failed round. If it returns true, the backlog is dropped. */
  givesUp(error: unknown): boolean
  onEmpty?(): void
}

/** The most keys and tags in one call of `apply`. */
export const BATCH = { keys: 1024, tags: 256 } as const
/** The total length of a batch, in UTF-16 code units. Its last text may exceed it. */
const BATCH_LENGTH = 2 ** 17
/** The limits of a backlog. If it exceeds one, the whole cache is cleared instead. */
export const BACKLOG = { keys: 65_536, tags: 10_000, bytes: 2 ** 24 } as const
/**
 * The most cancels that are kept. A store has fewer sets in progress, so older sets have ended, and deleting their keys is
 * enough.
 */
const MAX_CANCELS = 4096
const CANCELS_AT_ONCE = 256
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
   * The pending keys and tags, each with the number of the round that has to send it. One that is added again therefore
   * outlasts the current round.
   */
  readonly #keys = new Map<string, number>()
  readonly #tags = new Map<string, number>()
  #clearRound: number | undefined
  /** The keys of cancelled sets by their `writeId`, oldest first. */
  readonly #cancels = new Map<string, string>()
  #nextRound = 1
  #next: PromiseWithResolvers<void> | undefined
  /** Whether a round runs, or is scheduled. */
  #isBusy = false

  constructor(clock: Clock, target: RemovalTarget) {
    this.#clock = clock
    this.#target = target
  }

  /** Whether the cached value of the key may be stale. Any pending tag counts, because the tags of items are unknown here. */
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
      if (hadTags) this.#keep(this.#tags, [EVERY_TAG])
    }
    return this.flush()
  }

  /** Starts a round unless one is due. Settles with the next one, which sends all that was added so far. The caller may ignore a rejection. */
  flush(): Promise<void> {
    if (this.#next === undefined) {
      this.#next = Promise.withResolvers()
      this.#next.promise.catch(() => undefined)
    }
    // Deferred, so that the calls of one turn share a round.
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

  #reset(clearRound: number | undefined): void {
    this.#clearRound = clearRound
    this.#keys.clear()
    this.#tags.clear()
    this.bytes = 0
  }

  /** Never rejects. */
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

  async #send(round: number): Promise<void> {
    const [dueTags, dueKeys] = [[...this.#tags.keys()], [...this.#keys.keys()]]
    // Cancels come first: the keys stay in the backlog until no late set can follow their deletion.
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
   * Makes one attempt. An attempt keeps the process alive, so overlapping attempts of several backlogs could keep it alive
   * for ever. Retries therefore time out at common moments, after which all backlogs pause.
   */
  #apply(removal: Removal): Promise<unknown> {
    const { timeoutMs } = this.#target
    return this.#target.apply(removal, this.hasFailed ? untilBeat(this.#clock, timeoutMs) : timeoutMs)
  }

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
