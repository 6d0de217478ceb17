/**
 * Keeps writes in order while permissions change. A node admits (authorizes) a write by the permissions that it
 * knows, and notes their version, the permissions revision, in the command. If the permissions have changed by the time the
 * command is applied, it is refused. write/revocable-write.ts then authorizes the write again, and proposes it again to
 * the replicated log.
 *
 * That could reorder writes. Suppose that write A is admitted at permissions revision 40, the permissions change, and write B is
 * admitted at revision 41. A is refused and proposed again, so it would be applied after B.
 *
 * To prevent this, B waits until no write that was admitted by older permissions is in progress. A write is in progress from
 * its proposal until it completes or is refused. Refused writes wait for the same moment. Then all are proposed
 * together, the refused writes first. If each refused write were proposed again at once, a further change of permissions
 * could refuse an earlier write once more, and let a later write through.
 *
 * A node has one `PermissionsOrder`, which all its callers share. Only urgent writes (backend.ts) have their own.
 */
import { inMicrotask } from '../../helpers/deferred.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { PermissionsRevision } from '../../../core/machine/index.ts'
import { asPromise } from '../../helpers/maybe-promise.ts'

/** Memory of a waiting write, besides its command. */
const WAITING_BYTES = 512

/** Waits for `started`, but rejects if the write's call times out or is aborted first. */
type WithDeadline = (started: Promise<void>) => Promise<void>

export class PermissionsOrder {
  readonly #limitBytes: number
  /** The permissions revision that admitted the writes in progress. */
  #permissions: PermissionsRevision | undefined
  /** The number of calls of `begin` whose `end` has not been called yet. */
  #inProgress = 0
  /** For each refused write, the function that proposes it again. In the order of the refusals. */
  readonly #refused = new Set<() => void>()
  /** For each write that waits for its first proposal, the function that proposes it. Oldest first. */
  readonly #waiting = new Set<() => void>()
  #waitingBytes = 0

  /** @param limitBytes bound of the memory of all waiting commands. */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /** Returns an order whose writes do not wait for those of this one. */
  another(): PermissionsOrder {
    return new PermissionsOrder(this.#limitBytes)
  }

  /** Whether a write that was admitted by `permissions` may be proposed now, without overtaking an earlier write. */
  mayPropose(permissions: PermissionsRevision | undefined): boolean {
    return !this.#hasWaiting && (this.#inProgress === 0 || isSameRevision(permissions, this.#permissions))
  }

  get #hasWaiting(): boolean {
    return this.#refused.size > 0 || this.#waiting.size > 0
  }

  /** Counts a write as in progress, until `end`. */
  begin(permissions: PermissionsRevision | undefined): void {
    this.#permissions = permissions
    this.#inProgress++
  }

  /**
   * Queues a write for which `mayPropose` was false, and calls `go` when the write may be proposed. If `deadline`
   * rejects first, `go` is not called.
   *
   * @throws `OVERLOADED` - the waiting writes use too much memory already.
   */
  enqueue<R>(bytes: number, deadline: WithDeadline, go: () => Promise<R>): Promise<R> {
    const heldBytes = bytes + WAITING_BYTES
    if (this.#waitingBytes + heldBytes > this.#limitBytes) return Promise.reject(tooManyWait())
    return this.#waitIn(this.#waiting, heldBytes, deadline, go)
  }

  /**
   * Like `enqueue`, but for a refused write. Call it before the write's `end`, because `end` starts only a queue that
   * is not empty. Refused writes need no memory limit of their own, because the limit on writes in progress has covered
   * them.
   */
  retry<R>(deadline: WithDeadline, go: () => Promise<R>): Promise<R> {
    return this.#waitIn(this.#refused, 0, deadline, go)
  }

  async #waitIn<R>(
    queue: Set<() => void>,
    heldBytes: number,
    deadline: WithDeadline,
    go: () => Promise<R>,
  ): Promise<R> {
    let begun: Promise<R> | undefined
    const { promise: started, resolve } = Promise.withResolvers<void>()
    const begin = (): void => {
      begun = asPromise(go)
      resolve()
    }
    queue.add(begin)
    this.#waitingBytes += heldBytes
    try {
      await deadline(started)
    } catch (error) {
      // If `go` has been called already, ignore the deadline. The result of `go` tells what became of the write.
      if (begun === undefined) throw error
    } finally {
      queue.delete(begin)
      this.#waitingBytes -= heldBytes
    }
    return begun!
  }

  /**
   * Counts a write as no longer in progress. After the last such write, the queued writes start. They start in a
   * microtask, because `end` is called while the node delivers results, and nothing may be proposed during that.
   */
  end(): void {
    if (--this.#inProgress === 0 && this.#hasWaiting) inMicrotask(() => this.#beginWaiting())
  }

  /**
   * Starts all queued writes in order. They need not wait for each other, because this loop is synchronous, so all of
   * them are authorized by the same state of this node.
   */
  #beginWaiting(): void {
    const waiting = [...this.#refused, ...this.#waiting]
    this.#refused.clear()
    this.#waiting.clear()
    for (const begin of waiting) begin()
  }
}

export const isSameRevision = (
  a: PermissionsRevision | undefined,
  b: PermissionsRevision | undefined,
): boolean =>
  a?.revision === b?.revision && a?.key === b?.key && a?.space === b?.space && hasSameOtherKeys(a, b)

function hasSameOtherKeys(a: PermissionsRevision | undefined, b: PermissionsRevision | undefined): boolean {
  if (a?.otherKeys === undefined || b?.otherKeys === undefined) return a?.otherKeys === b?.otherKeys
  const { otherKeys } = b
  return (
    a.otherKeys.length === otherKeys.length &&
    a.otherKeys.every(({ plugin, key, revision }, at) => {
      const other = otherKeys[at]!
      return plugin === other.plugin && key === other.key && revision === other.revision
    })
  )
}

const tooManyWait = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait while rights change; slow down and try again')
