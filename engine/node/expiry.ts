/**
 * Deletes keys whose time to live has run out. Such a key is called "due". All members must delete it at the same point
 * in the log, so a node proposes an `expire` command that names the due keys. Which node does so depends on where the
 * log is kept:
 *
 * - Under Raft, only the leader proposes these commands.
 * - On PostgreSQL, one process normally does. Another process steps in after a delay, or if its own read finds a due
 *   key.
 *
 * A command names a limited number of keys. A node proposes its commands in rounds, and has one round under way at a
 * time. A round normally has one command. It has more if commits are slow (expiry-rounds.ts).
 * The cost depends only on the keys that expire, not on the size of the store.
 *
 * A command carries the term in which its keys were chosen, and has no effect in any other term. So a leader's decision
 * is not applied after the leadership has changed (H23 in docs/internals/hazards.md).
 *
 * A read that finds a due key waits for its deletion, by calling `gone`. The read proposes no command of its own.
 * Instead, its key gets priority in the next command. So if a thousand reads wait for one key, they share a command.
 */
import { sleep } from '../../core/base/time.ts'
import { collectDue, encodeExpire, nextDue, type ExpireDone } from '../../core/machine/index.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import { codesOf } from '../helpers/temporary-errors.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../ports.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import { ExpiryRounds } from './expiry-rounds.ts'
import type { CallDeadline } from './replicated-log.ts'
import type { NodeState } from './node-state.ts'

/** Timeout of an `expire` command. Reads that wait for it have their own deadlines. */
const EXPIRE_TIMEOUT_MS = 60_000
/** The pause between two attempts of `retryExpiry`. It is shorter than an election. */
const RETRY_MS = 50
/**
 * The errors after which `retryExpiry` tries again, because another attempt or another leader may succeed.
 * `CANNOT_CONNECT` is among them because the leader may have crashed.
 *
 * Two codes are left out on purpose:
 *
 * - `TIMEOUT`: an attempt may use all the time of its read, so none remains for another attempt.
 * - `STOPPED`: it comes from this node, and a read that kept trying would delay the node's close. See `asLostLeader`.
 */
export const TRANSIENT = codesOf(['noLeader', 'overloaded', 'connectionLost'], { also: ['CANNOT_CONNECT'] })

/** A key that a read has found to be due. */
export type DueKey = { readonly space: number; readonly key: string }

/** A key that reads wait for. */
interface Awaited {
  readonly due: DueKey
  readonly gone: PromiseWithResolvers<void>
}

/** Decides whether this node may expire keys, and up to which time. Raft and PostgreSQL each have their own policy. */
export interface ExpiryPolicy {
  /** The term in which this node may propose `expire` commands now, or undefined if it may not. */
  term(): number | undefined
  /**
   * The cutoff, in cluster time (the clock for TTLs). The node expires the keys that are due by this time. It also
   * expires the keys that reads wait for, whatever the cutoff.
   */
  dueTime(): number
}

export class Expiry {
  readonly #node: NodeState
  readonly #policy: ExpiryPolicy
  readonly #cleanup: TelemetryEvent<TelemetryEvents['ttl.cleanup']>
  /** The keys that reads wait for, by `idOf`, in the order in which the reads have found them. */
  readonly #awaited = new Map<string, Awaited>()
  readonly #rounds = new ExpiryRounds()
  #commandsUnderWay = 0

  constructor(
    node: NodeState,
    policy: ExpiryPolicy,
    cleanup: TelemetryEvent<TelemetryEvents['ttl.cleanup']>,
  ) {
    this.#node = node
    this.#policy = policy
    this.#cleanup = cleanup
  }

  /** How many `expire` commands have been proposed, and have neither been applied nor failed yet. */
  get commandsUnderWay(): number {
    return this.#commandsUnderWay
  }

  /**
   * Begins a round for the due keys, unless one is under way. If this node may not expire keys, rejects the waiting
   * reads instead. Called at every tick of the node's timer, by `gone`, and after each successful command.
   */
  maybeExpire(): void {
    const term = this.#policy.term()
    if (this.#commandsUnderWay > 0) return
    if (term === undefined) {
      if (this.#awaited.size === 0) return
      const error = new ConcordError('NO_LEADER', 'this node no longer leads')
      this.#answer([...this.#awaited.keys()], ({ gone }) => gone.reject(error))
      return
    }
    const keys = this.#collectRound()
    // Even without due keys, propose a command if expired request ids take memory that writes may need. The store
    // remembers request ids to recognize repeated writes, and each log entry removes a few expired ones. A store that
    // refuses writes gets no other entries, so it needs this empty command to remove them.
    if (keys.length === 0 && !this.#node.memory.hasExpiredRequests(this.#policy.dueTime())) return
    const { batch } = this.#node.machine.settings
    this.#expire(term, keys.splice(0, batch))
    while (keys.length > 0) {
      // Each command gets an entry of its own, because an entry is applied in one step, and hooks get all its changes.
      this.#node.proposals.seal()
      this.#expire(term, keys.splice(0, batch))
    }
    this.#rounds.begun(this.#commandsUnderWay, this.#node.nowMs())
  }

  /** Proposes one command, and tells its outcome to the reads that wait for its keys. */
  #expire(term: number, keys: readonly DueKey[]): void {
    this.#commandsUnderWay++
    this.#propose(term, keys).then(
      () => {
        if (--this.#commandsUnderWay === 0) this.#rounds.ended(this.#node.nowMs())
        this.#answer(keys.map(idOf), ({ gone }) => gone.resolve())
        this.maybeExpire()
      },
      // The command has failed, for example because the node has stopped or lost leadership. Keys that were not deleted
      // stay due, so a later command or the next leader finds them again.
      (error: Error) => {
        this.#commandsUnderWay--
        this.#answer(keys.map(idOf), ({ gone }) => gone.reject(error))
      },
    )
  }

  /** Resolves when these keys, which a read has found to be due, are deleted. */
  async gone(keys: readonly DueKey[]): Promise<void> {
    const awaited = keys.map((due) => this.#await(due))
    this.maybeExpire()
    await Promise.all(awaited)
  }

  #await(due: DueKey): Promise<void> {
    const id = idOf(due)
    const awaited = this.#awaited.getOrInsertComputed(id, () => ({ due, gone: Promise.withResolvers() }))
    return awaited.gone.promise
  }

  /** Stops waiting for these keys. Calls `settle` for each key that reads were waiting for, to settle its promise. */
  #answer(ids: Iterable<string>, settle: (awaited: Awaited) => void): void {
    for (const id of ids) {
      const awaited = this.#awaited.get(id)
      if (awaited === undefined) continue
      this.#awaited.delete(id)
      settle(awaited)
    }
  }

  /** Chooses the keys for the next round. A full disk keeps only a small reserve, so it gets a single command. */
  #collectRound(): DueKey[] {
    const { batch } = this.#node.machine.settings
    const keys = [...this.#collect(this.#rounds.mostKeys(batch)).values()]
    if (keys.length <= batch) return keys
    const bytes = keys.reduce((sum, due) => sum + mostBytesOf(due), 0)
    return this.#node.hasSpaceFor(bytes) ? keys : keys.slice(0, batch)
  }

  /** Chooses at most `limit` keys: first the keys that reads wait for, then other due keys. */
  #collect(limit: number): Map<string, DueKey> {
    const machine = this.#node.machine
    const keys = new Map<string, DueKey>()
    for (const [id, { due }] of this.#awaited) {
      if (keys.size === limit) return keys
      keys.set(id, due)
    }
    const now = this.#policy.dueTime()
    if (nextDue(machine) > now) return keys
    for (const due of collectDue(machine, now, limit - keys.size)) keys.set(idOf(due), due)
    return keys
  }

  async #propose(term: number, keys: readonly DueKey[]): Promise<void> {
    const startedMs = this.#node.nowMs()
    const encode = (writer: Writer): void => encodeExpire(writer, term, keys)
    const { expired } = await this.#node.proposeInternal<ExpireDone>(encode, EXPIRE_TIMEOUT_MS)
    if (keys.length === 0 || !this.#cleanup.isWanted) return
    this.#cleanup.emit({ durationMs: this.#node.nowMs() - startedMs, deletedCount: expired })
  }
}

const idOf = ({ space, key }: DueKey): string => `${space}/${key}`

/** The most that a key takes in a command: three bytes for each character, and its length and space. */
const mostBytesOf = ({ key }: DueKey): number => 3 * key.length + 8

/**
 * Calls `ask`, which requests the expiry of keys, and repeats it after a `TRANSIENT` error until the deadline is near.
 * This lets a read survive the loss of the leader. Repeating is safe, because expiring a key twice is harmless.
 */
export async function retryExpiry(
  clock: Clock,
  { deadlineMs, signal }: CallDeadline,
  ask: () => Promise<void>,
): Promise<void> {
  for (;;) {
    try {
      return await ask()
    } catch (error) {
      const isTransient = ConcordError.is(error) && TRANSIENT.has(error.code)
      const isLate = clock.monotonicMs() + RETRY_MS >= deadlineMs || signal?.aborted === true
      if (!isTransient || isLate) throw error
    }
    await sleep(clock, RETRY_MS, { keepAlive: false })
  }
}

/**
 * Rethrows the error with which a leader has refused to expire keys. `STOPPED` becomes `NO_LEADER`, so that the read
 * asks the next leader, instead of telling its caller that this node has stopped.
 */
export function asLostLeader(error: unknown): never {
  if (!ConcordError.is(error) || error.code !== 'STOPPED') throw error
  throw new ConcordError('NO_LEADER', 'the leader has stopped', { cause: error })
}
