/**
 * Lets plugins make some of this node's writes wait. For example, a put must not enter the log before the unique index
 * that has to check it. A write that is held back counts as postponed (postponed-writes.ts), so it keeps its order, its
 * deadline and its share of the memory for waiting writes.
 *
 * A delete is never held back, because it is often the way to remove the cause of the wait.
 */
import type { Write } from '../../../core/api/hook-events.ts'
import type { Key } from '../../../core/api/types.ts'
import type { Deadline } from '../../../core/base/time.ts'

interface WriteHold {
  /** Whether this write has to wait now. It is asked for every write, so it must be quick. */
  covers(write: Write): boolean
  /** Resolves when the write may go on. Rejects to refuse the write. */
  pass(deadline: Deadline): Promise<void>
}

export class WriteHolds {
  readonly #holds = new Set<WriteHold>()

  get isEmpty(): boolean {
    return this.#holds.size === 0
  }

  /** Adds a hold for as long as the node runs. */
  add(hold: WriteHold): void {
    this.#holds.add(hold)
  }

  /** Holds back the writes of these keys until `work` has ended. */
  async during<R>(keys: readonly Key[], work: () => Promise<R>): Promise<R> {
    const heldKeys = new Set(keys)
    const end = Promise.withResolvers<void>()
    const hold: WriteHold = { covers: ({ key }) => heldKeys.has(key), pass: () => end.promise }
    this.#holds.add(hold)
    try {
      return await work()
    } finally {
      this.#holds.delete(hold)
      end.resolve()
    }
  }

  holdsBack(writes: readonly Write[]): boolean {
    for (const hold of this.#holds) if (coversAny(hold, writes)) return true
    return false
  }

  /** Resolves when the writes have passed the holds that cover them now. Later holds do not delay them again. */
  async pass(writes: readonly Write[], deadline: Deadline): Promise<void> {
    const covering = [...this.#holds].filter((hold) => coversAny(hold, writes))
    for (const hold of covering) await hold.pass(deadline)
  }
}

const coversAny = (hold: WriteHold, writes: readonly Write[]): boolean =>
  writes.some((write) => write.op !== 'delete' && hold.covers(write))
