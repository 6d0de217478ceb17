/**
 * The locks of one client's transactions on its node. Transaction functions run in the client. For the keys
 * that they read, they use the same locks as the node's own transactions and those of other clients. Each
 * request names the transaction it belongs to, and the client reports when that has ended. A client that
 * does not, because it is of an earlier version, holds no locks and waits for none. COMPAT(wire, b806cff)
 */
import { conflict } from '../../core/store/txn/optimistic.ts'
import type { KeyLocks, LockOwner } from '../../core/store/txn/key-locks.ts'
import { within } from '../../core/base/deadline.ts'
import type { Clock } from '../../core/ports.ts'
import type { Key, TxnResult } from '../../core/api/types.ts'
import type { ClientTransaction } from '../protocol/messages.ts'

/** Most transactions of one client that hold locks; further ones continue without. */
const MAX_TRANSACTIONS = 1024
/**
 * Most requests of one client that wait for a lock; further ones continue without. Fewer than a client may
 * have in flight, so that the commit of a transaction that the others wait for is always accepted.
 */
const MAX_WAITING = 128

/** Sends a request to the node's store, with a timeout in ms, or without one. */
type Send = (timeoutMs: number | undefined) => Promise<TxnResult>

export class ClientLocks {
  readonly #locks: KeyLocks
  readonly #clock: Clock
  readonly #owners = new Map<number, LockOwner>()
  #waiting = 0

  constructor(locks: KeyLocks, clock: Clock) {
    this.#locks = locks
    this.#clock = clock
  }

  /** Reads `keys` when the transaction holds their locks. */
  async read(transaction: unknown, keys: readonly Key[], send: Send, limits: CallLimits): Promise<TxnResult> {
    const { timeoutMs = Infinity, signal } = limits
    const deadlineMs = this.#clock.monotonicMs() + timeoutMs
    // Before any wait, because the transaction may end during this read.
    const owner = this.#ownerOf(transaction)
    if (owner === undefined) return send(limits.timeoutMs)
    // Read before waiting: a client without permission for a key must not keep others from it.
    const found = await owner.during(send(limits.timeoutMs))
    const lock = this.#waiting < MAX_WAITING ? owner.acquire(keys, writtenOf(transaction, keys)) : undefined
    if (lock === undefined) return found
    this.#waiting++
    const late = (): Error => conflict(owner.contended ?? keys[0]!)
    try {
      await within(this.#clock, { deadlineMs, signal }, lock, late)
    } finally {
      this.#waiting--
    }
    const leftMs = deadlineMs - this.#clock.monotonicMs()
    return owner.during(send(leftMs === Infinity ? undefined : Math.max(1, leftMs)))
  }

  /**
   * The transaction has ended when its commit has succeeded; otherwise it keeps its locks, and runs again.
   *
   * @param key one that it has read.
   */
  async commit(
    transaction: unknown,
    key: Key | undefined,
    send: () => Promise<TxnResult>,
  ): Promise<TxnResult> {
    const owner = isTransaction(transaction) ? this.#owners.get(transaction.id) : undefined
    if (owner === undefined || !isTransaction(transaction)) return send()
    const done = await owner.during(send())
    if (done.succeeded) this.release(transaction.id)
    else if (key !== undefined) owner.conflicted(key)
    return done
  }

  /**
   * Commits a run that has read `keys` without their locks. If another transaction holds one of the locks, the commit would
   * fail, or make that transaction fail. The commit is then refused, and the next run waits with its first read.
   */
  async lockAndCommit(
    transaction: ClientTransaction,
    keys: readonly Key[],
    send: () => Promise<TxnResult>,
    refuse: () => Promise<TxnResult>,
  ): Promise<TxnResult> {
    const owner = this.#ownerOf(transaction)
    if (owner === undefined) return send()
    let keepsLocks = false
    try {
      const lock = owner.acquire(keys, writtenOf(transaction, keys))
      if (lock === undefined) {
        // The locks stay revocable (no `during`): the commit may wait for an earlier call that needs them.
        const done = await send()
        keepsLocks = !done.succeeded
        if (keepsLocks) owner.conflicted(keys[0]!)
        return done
      }
      // The release below ends this wait with an error.
      lock.catch(() => undefined)
    } finally {
      if (!keepsLocks) this.release(transaction.id)
    }
    return refuse()
  }

  /** Whether the transaction may hold locks. */
  has(id: unknown): boolean {
    return this.#owners.has(id as number)
  }

  release(id: unknown): void {
    const owner = this.#owners.get(id as number)
    this.#owners.delete(id as number)
    owner?.release()
  }

  /** The client has disconnected. */
  end(): void {
    for (const id of this.#owners.keys()) this.release(id)
  }

  #ownerOf(transaction: unknown): LockOwner | undefined {
    if (!isTransaction(transaction)) return undefined
    const known = this.#owners.get(transaction.id)
    if (known !== undefined || this.#owners.size >= MAX_TRANSACTIONS) return known
    const owner = this.#locks.newOwner(transaction.waitedMs)
    this.#owners.set(transaction.id, owner)
    return owner
  }
}

export interface CallLimits {
  /** Undefined: no timeout. */
  readonly timeoutMs: number | undefined
  readonly signal: AbortSignal
}

export const namesWrittenKeys = (found: unknown): found is ClientTransaction =>
  isTransaction(found) && Array.isArray(found.written)

/**
 * Returns the keys that the transaction locks exclusively. COMPAT(wire, 610fec7c): for clients of that build, these are all
 * `keys`.
 */
function writtenOf(transaction: unknown, keys: readonly Key[]): readonly Key[] {
  if (!namesWrittenKeys(transaction)) return keys
  const written = new Set(transaction.written)
  return keys.filter((key) => written.has(key))
}

function isTransaction(found: unknown): found is ClientTransaction {
  const { id, waitedMs } = (found ?? {}) as Partial<ClientTransaction>
  return Number.isSafeInteger(id) && typeof waitedMs === 'number' && waitedMs >= 0
}
