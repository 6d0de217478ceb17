/**
 * Keeps transactions on the same key from wasting each other's work. A transaction function reads keys, and commits
 * only if their revisions are unchanged. Otherwise it runs again. If 100 transactions change one key at once, 99 must
 * run again, then 98, and so on. With these locks they wait for each other instead, and the oldest call goes first.
 *
 * Each node and each client has one `KeyLocks`. txn/optimistic.ts creates a `LockOwner` for each transaction, which
 * normally keeps its locks until it has committed. Transactions that only read a key do not wait for each other. The
 * oldest of them holds the lock, which keeps writers out, and the others run beside it.
 *
 * The locks are advisory. It is the comparison of revisions at the commit that isolates transactions. So a transaction
 * can safely continue without a lock, and at worst a transaction has to run again. This happens, for example, if
 * waiting would be a deadlock. A lock is also taken from a holder whose "own code" (its function, between two calls of
 * the store) takes too long.
 *
 * Transactions on other nodes do not see these locks. The leader has the lowest latency to the log, so the next
 * transaction in its queue would always commit before them, and they would starve. So after a transaction from another
 * node has failed on a key, the queue "yields": once the lock is released, it stays free for about as long as that
 * transaction needs to run again.
 */
import { bisect } from '../../helpers/bisect.ts'
import { assert } from '../../../core/base/assert.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Clock, Timer } from '../../ports.ts'
import type { Key } from '../../../core/api/types.ts'

/**
 * How long a holder's own code may run between two calls of the store while others wait for its lock. The limit is
 * needed because that code may itself await one of the waiting transactions. Such a deadlock cannot be detected: a call
 * of the store from inside a transaction function looks like any other call.
 */
const HOLD_MS = 250
/**
 * The least time that a holder gets. `HOLD_MS` is halved for each transaction that has lost a lock and still runs. So a
 * series of slow holders delays the others by 250 + 125 + 62 + … ms, which is about half a second, and then by this
 * much for each further holder.
 */
const MIN_HOLD_MS = 10
/** The most transactions that may wait in all queues together. A node has the same limit for waiting reads. */
const MAX_WAITING = 65_536
/**
 * A queue yields for this many times as long as the last holder had the lock, up to `MAX_YIELD_MS`. That holder took
 * about one round trip, and a transaction from another node needs a few to run again.
 */
const YIELD_FACTOR = 3
const MAX_YIELD_MS = 250

/**
 * The lock of one key, and the transactions that wait for it. It exists only while the lock is held or the queue
 * yields.
 */
interface KeyQueue {
  readonly key: Key
  /** Undefined while the queue yields to a transaction from another node. */
  holder: LockOwner | undefined
  /** When the lock was last granted. */
  grantedMs: number
  /** Oldest call first. */
  waiting: Waiting[]
  /**
   * The timer that checks whether the holder takes too long. While the queue yields, it is the timer that ends the
   * yield.
   */
  timer: Timer | undefined
  /**
   * A commit has failed on the key. It is presumed to come from a transaction on another node, which will run again.
   */
  hasFailedElsewhere: boolean
}

interface Waiting {
  readonly owner: LockOwner
  readonly isWriter: boolean
  readonly grant: () => void
  readonly reject: (error: Error) => void
}

export class KeyLocks {
  readonly #clock: Clock
  readonly #queues = new Map<Key, KeyQueue>()
  readonly #maxWaiting: number
  /** Invariant: this is the total length of the `waiting` lists of all queues. */
  #waiting = 0
  /** Counts how often a transaction, or a write with a condition, has had to run again. txn/optimistic.ts increments it. */
  reruns = 0
  /**
   * The transactions that have lost a lock because their own code took too long, and have not ended or queued since.
   */
  readonly #overdue = new Set<LockOwner>()

  /** @param maxWaiting how many transactions may wait, for all keys together. */
  constructor(clock: Clock, maxWaiting = MAX_WAITING) {
    this.#clock = clock
    this.#maxWaiting = maxWaiting
  }

  /** The number of transactions that wait for a lock. */
  get waiting(): number {
    return this.#waiting
  }

  /** The number of keys whose lock is held, or whose queue yields. */
  get size(): number {
    return this.#queues.size
  }

  /**
   * Creates the owner of the locks of one transaction. Owners wait in the order of their calls. The caller must call
   * `release` at the end.
   *
   * @param waitedMs how long ago the call was made, if it was made in another process.
   */
  newOwner(waitedMs = 0): LockOwner {
    return new LockOwner(this, this.#clock, waitedMs)
  }

  /**
   * Asks for the lock of one key. If the owner must wait, this returns a promise that resolves when the owner may
   * continue. It returns undefined if the owner may continue now. The owner then has the lock, shares it with other
   * readers, or goes without it. It goes without the lock if waiting would be a deadlock, or if it already waits for a
   * key.
   *
   * @throws `OVERLOADED` - too many transactions wait.
   */
  acquire(owner: LockOwner, key: Key): Promise<void> | undefined {
    const queue = this.#queues.get(key)
    if (queue === undefined) {
      const hasFailedElsewhere = false
      const created = { key, holder: owner, grantedMs: 0, waiting: [], timer: undefined, hasFailedElsewhere }
      this.#queues.set(key, created)
      this.#grant(created, owner)
      return undefined
    }
    const { holder } = queue
    if (holder === owner || owner.waitsIn !== undefined) return undefined
    const isWriter = owner.written.has(key)
    if (holder !== undefined && !holder.written.has(key) && !isWriter) {
      if (owner.calledMs < holder.calledMs) this.#grant(queue, owner)
      return undefined
    }
    if (isDeadlock(owner, queue)) {
      owner.hasSkippedLock ||= holder!.isKnownToNode
      return undefined
    }
    if (this.#waiting >= this.#maxWaiting) throw tooManyWait(this.#maxWaiting)
    return new Promise((grant, reject) => {
      // Insert the owner behind all earlier calls. That is not always the end of the queue: a transaction that has
      // already waited for another key is older than most.
      const place = bisect(queue.waiting, (waiter) => waiter.owner.calledMs <= owner.calledMs)
      queue.waiting.splice(place, 0, { owner, isWriter, grant, reject })
      this.#waiting++
      this.#overdue.delete(owner)
      owner.waitsIn = queue
      queue.timer ??= this.#timeHolder(queue)
    })
  }

  /**
   * Passes each lock of a transaction on to the next in its queue, either at once or after a yield. If the transaction
   * is still waiting for a lock, that wait rejects.
   */
  release(owner: LockOwner): void {
    this.#overdue.delete(owner)
    const { waitsIn } = owner
    if (waitsIn !== undefined) {
      const at = waitsIn.waiting.findIndex((waiting) => waiting.owner === owner)
      assert(at !== -1, 'a waiting transaction is in the queue of its key')
      const [waiting] = waitsIn.waiting.splice(at, 1)
      this.#waiting--
      owner.waitsIn = undefined
      waiting?.reject(transactionEnded(waitsIn.key))
    }
    for (const queue of owner.held.values()) {
      if (queue.hasFailedElsewhere) this.#yield(queue)
      else this.#grantNext(queue)
    }
    owner.held.clear()
  }

  /**
   * Records that a commit has failed because `key` had changed. The node calls this for transactions from any node or
   * client. If the failure was the holder's own, `LockOwner.conflicted` clears the mark again.
   */
  failed(key: Key): void {
    const queue = this.#queues.get(key)
    if (queue !== undefined) queue.hasFailedElsewhere = true
  }

  #grant(queue: KeyQueue, owner: LockOwner): void {
    queue.holder?.held.delete(queue.key)
    queue.holder = owner
    queue.grantedMs = this.#clock.monotonicMs()
    owner.held.set(queue.key, queue)
  }

  /**
   * Grants the lock to the oldest waiting transaction, or removes the queue if none waits. If that transaction only
   * reads the key, all other waiting readers continue with it.
   */
  #grantNext(queue: KeyQueue): void {
    const next = queue.waiting.shift()
    if (next === undefined) {
      this.#clock.cancel(queue.timer)
      this.#queues.delete(queue.key)
      return
    }
    assert(next.owner.waitsIn === queue, 'a lock goes to a transaction that waits for it')
    this.#grant(queue, next.owner)
    const readers = next.isWriter ? [] : queue.waiting.filter(({ isWriter }) => !isWriter)
    if (readers.length > 0) queue.waiting = queue.waiting.filter(({ isWriter }) => isWriter)
    for (const { owner, grant } of [next, ...readers]) {
      this.#waiting--
      owner.granted(queue.key)
      grant()
    }
    if (queue.waiting.length > 0) queue.timer ??= this.#timeHolder(queue)
  }

  /** Leaves a released lock free for a while, so that a transaction from another node can commit. */
  #yield(queue: KeyQueue): void {
    this.#clock.cancel(queue.timer)
    // Measure from the end of the holder's last wait for any lock. Those waits include the yields of other queues, so
    // counting them would make each yield lengthen the next.
    const tookMs = this.#clock.monotonicMs() - Math.max(queue.grantedMs, queue.holder!.waitedUntilMs)
    queue.holder = undefined
    const yieldMs = Math.min(MAX_YIELD_MS, YIELD_FACTOR * tookMs)
    queue.timer = this.#clock.after(yieldMs, () => {
      queue.timer = undefined
      queue.hasFailedElsewhere = false
      this.#grantNext(queue)
    })
  }

  get #holdMs(): number {
    return Math.max(MIN_HOLD_MS, HOLD_MS / 2 ** this.#overdue.size)
  }

  /**
   * Starts the timer that checks whether the holder takes too long. A queue keeps its timer when the holder changes,
   * because nearly every holder releases the lock long before the timer fires.
   */
  #timeHolder(queue: KeyQueue): Timer {
    const { isBusy, waitsIn, ownSinceMs } = queue.holder!
    const nowMs = this.#clock.monotonicMs()
    // Only time in the holder's own code counts. Calls of the store and waits for a lock end at their deadline anyway.
    const sinceMs = isBusy || waitsIn !== undefined ? nowMs : ownSinceMs
    return this.#clock.after(Math.max(0, sinceMs + this.#holdMs - nowMs), () => this.#revokeOverdue(queue))
  }

  /** Takes the lock from a holder whose own code has run for too long. */
  #revokeOverdue(queue: KeyQueue): void {
    queue.timer = undefined
    if (queue.waiting.length === 0) return
    const holder = queue.holder!
    const nowMs = this.#clock.monotonicMs()
    const isOwnCode = !holder.isBusy && holder.waitsIn === undefined
    // Add the times exactly as `#timeHolder` does. Another order may round differently. The timer could then fire, find
    // the holder not quite overdue, and be set again for 0 ms, forever.
    if (isOwnCode && nowMs >= holder.ownSinceMs + this.#holdMs) {
      this.#overdue.add(holder)
      // If the holder has to run again, it queues behind the transactions that have waited for it.
      holder.calledMs = nowMs
      this.#grantNext(queue)
    } else queue.timer = this.#timeHolder(queue)
  }
}

/**
 * One transaction, as the owner of locks. It normally keeps its locks, and its position in a queue, when it runs again.
 */
export class LockOwner {
  readonly #locks: KeyLocks
  readonly #clock: Clock
  /** The key that is blamed for the transaction's last conflict (see `conflicted`). */
  #changed: Key | undefined
  /** The last key whose lock the transaction has waited for. `waitedUntilMs` is when that wait ended. */
  #waitedFor: Key | undefined
  waitedUntilMs = 0
  #isReleased = false
  /** Whether the transaction has asked for locks. From then on its reads take locks too. */
  isLocking = false
  /** Whether the transaction of a client has also asked the node for locks. */
  isKnownToNode = false
  /**
   * Whether the transaction has skipped a lock to avoid a deadlock, since its last conflict. This matters in a client,
   * whose transactions take locks both there and at the node. It is set only if the lock's holder has asked the node
   * for locks. This transaction then asks the node for none, because it would meet the same deadlock there.
   */
  hasSkippedLock = false
  /**
   * The keys that the transaction is known to write. It locks these exclusively, and shares the locks of other keys.
   */
  readonly written = new Set<Key>()
  /**
   * When the transaction was called, on the monotonic clock. Of the waiting transactions, the earliest gets the lock.
   * This time is reset to the present when the transaction loses a lock for being slow.
   */
  calledMs: number
  /** The locks that the transaction holds. Invariant: it is the `holder` of each of these queues. */
  readonly held = new Map<Key, KeyQueue>()
  /**
   * The one queue in which the transaction waits, if any. Invariant: that queue's `waiting` list has an item for it.
   */
  waitsIn: KeyQueue | undefined
  /** Whether the transaction is waiting for a call of the store, in `during`. */
  isBusy = false
  /** When its own code was last resumed. */
  ownSinceMs: number

  constructor(locks: KeyLocks, clock: Clock, waitedMs: number) {
    this.#locks = locks
    this.#clock = clock
    this.ownSinceMs = clock.monotonicMs()
    this.calledMs = this.ownSinceMs - waitedMs
  }

  noteKnownToNode(): void {
    this.isKnownToNode = true
  }

  /**
   * Returns the key to blame if the transaction misses its deadline, so that the error can be `CONFLICT` instead of a
   * timeout. That is the key for which it waits now, or else the key of its last conflict. Otherwise it is the key for
   * which it last waited, if that wait ended in the second half of its time so far. Undefined if other transactions are
   * not to blame.
   */
  get contended(): Key | undefined {
    if (this.waitsIn !== undefined) return this.waitsIn.key
    if (this.#changed !== undefined) return this.#changed
    const sinceMs = this.#clock.monotonicMs() - this.waitedUntilMs
    return this.waitedUntilMs - this.calledMs > sinceMs ? this.#waitedFor : undefined
  }

  /** Locks `keys`: those in `written` exclusively, the others shared. Undefined if that needs no wait. */
  acquire(keys: readonly Key[], written = keys): Promise<void> | undefined {
    if (this.#isReleased) return undefined
    this.isLocking = true
    for (const key of written) this.written.add(key)
    // Sorted, so that two transactions that read the same keys in one call cannot deadlock.
    const sorted = keys.length > 1 ? keys.toSorted() : keys
    for (const [at, key] of sorted.entries()) {
      const lock = this.#locks.acquire(this, key)
      if (lock !== undefined) return lock.then(() => this.acquire(sorted.slice(at + 1), []))
    }
    return undefined
  }

  /** Called when the transaction gets the lock of `key` after waiting for it. */
  granted(key: Key): void {
    this.waitsIn = undefined
    this.#waitedFor = key
    this.waitedUntilMs = this.ownSinceMs = this.#clock.monotonicMs()
  }

  /** Waits for a call of the store, which does not count as the transaction's own code. */
  async during<R>(answer: Promise<R>): Promise<R> {
    this.isBusy = true
    try {
      return await answer
    } finally {
      this.isBusy = false
      this.ownSinceMs = this.#clock.monotonicMs()
    }
  }

  /**
   * Records that others changed a key after this transaction had read it. `key` is the key to blame. After a failed
   * commit, it may be just the first of the compared keys.
   */
  conflicted(key: Key): void {
    this.#changed = key
    this.hasSkippedLock = false
    // `KeyLocks.failed` may have marked these queues for this very failure. It did not come from another node, so the
    // queues need not yield.
    for (const queue of this.held.values()) queue.hasFailedElsewhere = false
  }

  release(): void {
    this.#isReleased = true
    this.#locks.release(this)
  }
}

/** Whether the holder of the queue waits for `owner`, directly or through others. */
function isDeadlock(owner: LockOwner, queue: KeyQueue): boolean {
  for (let at: KeyQueue | undefined = queue; at !== undefined; at = at.holder?.waitsIn) {
    if (at.holder === owner) return true
  }
  return false
}

const transactionEnded = (key: Key): ConcordError =>
  new ConcordError(
    'CONFLICT',
    `the transaction ended while it waited for the lock of ${JSON.stringify(key)}`,
    { details: { key } },
  )

const tooManyWait = (limit: number): ConcordError =>
  new ConcordError('OVERLOADED', `${limit} transactions already wait for keys that others change`)
