/**
 * Deletes keys whose time to live has run out. Such a key is called "due". All members must delete it at the same point
 * in the log, so a node proposes an `expire` command that names the due keys. Which node does so depends on where the
 * log is kept:
 *
 * - Under Raft, only the leader proposes these commands.
 * - On PostgreSQL, one process normally does. Another process steps in after a delay, or if its own read finds a due
 *   key.
 *
 * A command names a limited number of keys, and a node has only one such command under way at a time. The cost depends
 * only on the keys that expire, not on the size of the store.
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
 * - `STOPPED`: it may come from this node, and a read that kept trying would delay the node's close.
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
  #underWay = false

  constructor(
    node: NodeState,
    policy: ExpiryPolicy,
    cleanup: TelemetryEvent<TelemetryEvents['ttl.cleanup']>,
  ) {
    this.#node = node
    this.#policy = policy
    this.#cleanup = cleanup
  }

  /** Whether an `expire` command has been proposed, and has neither been applied nor failed yet. */
  get isUnderWay(): boolean {
    return this.#underWay
  }

  /**
   * Proposes a command for the due keys, unless one is under way. If this node may not expire keys, rejects the waiting
   * reads instead. Called at every tick of the node's timer, by `gone`, and after each successful command.
   */
  maybeExpire(): void {
    const term = this.#policy.term()
    if (this.#underWay) return
    if (term === undefined) {
      if (this.#awaited.size === 0) return
      const error = new ConcordError('NO_LEADER', 'this node no longer leads')
      this.#answer([...this.#awaited.keys()], ({ gone }) => gone.reject(error))
      return
    }
    const keys = this.#collect()
    // Even without due keys, propose a command if expired request ids take memory that writes may need. The store
    // remembers request ids to recognize repeated writes, and each log entry removes a few expired ones. A store that
    // refuses writes gets no other entries, so it needs this empty command to remove them.
    if (keys.size === 0 && !this.#node.memory.hasExpiredRequests(this.#policy.dueTime())) return
    this.#underWay = true
    this.#propose(term, [...keys.values()]).then(
      () => {
        this.#underWay = false
        this.#answer(keys.keys(), ({ gone }) => gone.resolve())
        this.maybeExpire()
      },
      // The command has failed, for example because the node has stopped or lost leadership. Keys that were not deleted
      // stay due, so a later command or the next leader finds them again.
      (error: Error) => {
        this.#underWay = false
        this.#answer(keys.keys(), ({ gone }) => gone.reject(error))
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
    const awaited = this.#awaited.get(id) ?? { due, gone: Promise.withResolvers() }
    this.#awaited.set(id, awaited)
    return awaited.gone.promise
  }

  /** Stops waiting for these keys. Calls `how` for each key that reads were waiting for, to settle its promise. */
  #answer(ids: Iterable<string>, how: (awaited: Awaited) => void): void {
    for (const id of ids) {
      const awaited = this.#awaited.get(id)
      if (awaited === undefined) continue
      this.#awaited.delete(id)
      how(awaited)
    }
  }

  /** Chooses at most `batch` keys for the next command: first the keys that reads wait for, then other due keys. */
  #collect(): Map<string, DueKey> {
    const machine = this.#node.machine
    const { batch } = machine.settings
    const keys = new Map<string, DueKey>()
    for (const [id, { due }] of this.#awaited) {
      if (keys.size === batch) return keys
      keys.set(id, due)
    }
    const now = this.#policy.dueTime()
    if (nextDue(machine) > now) return keys
    for (const due of collectDue(machine, now, batch - keys.size)) keys.set(idOf(due), due)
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
