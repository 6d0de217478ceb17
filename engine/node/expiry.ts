/**
 * One node, under Raft the leader, expires keys when they are due: by `expire` commands for a limited number of keys, one in flight
 * at a time, fenced by the term in which they were decided (H23). The cost depends only on the keys that
 * expire.
 *
 * A read that finds a due key waits for the same commands, and its key goes into the next of them: however
 * many reads there are, a due key is proposed once, and the log gets one such command at a time.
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
/** Delay between two attempts of a reader; shorter than an election. */
const RETRY_MS = 50
/**
 * Errors that may not occur with another attempt, or another leader. An attempt has the deadline of its read, so no time is
 * left after a `TIMEOUT`. A leader that has crashed cannot be connected to. `STOPPED` may be this node's own refusal, and a
 * read that waited it out would delay the close.
 */
export const TRANSIENT = codesOf(['noLeader', 'overloaded', 'connectionLost'], { also: ['CANNOT_CONNECT'] })

/** A key that a read has found to be due. */
export type DueKey = { readonly space: number; readonly key: string }

/** A key that reads wait for. */
interface Awaited {
  readonly due: DueKey
  readonly gone: PromiseWithResolvers<void>
}

/** When this node is the one to expire keys. */
export interface ExpiryPolicy {
  /** The term in which it may propose `expire` commands now; undefined if it may not. */
  term(): number | undefined
  /** It expires the keys that are due by this cluster time, besides those that reads wait for. */
  dueTime(): number
}

export class Expiry {
  readonly #node: NodeState
  readonly #policy: ExpiryPolicy
  readonly #cleanup: TelemetryEvent<TelemetryEvents['ttl.cleanup']>
  /** In the order in which reads have found them. */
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

  /** An `expire` command waits to be applied. */
  get isUnderWay(): boolean {
    return this.#underWay
  }

  /** Proposes what is due, if this node may. Called at every tick, and again while there is more. */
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
    // Every log entry removes a few expired request ids. A store that refuses writes gets no entries, so it needs a
    // command even if no key is due.
    if (keys.size === 0 && !this.#node.memory.hasExpiredRequests(this.#policy.dueTime())) return
    this.#underWay = true
    this.#propose(term, [...keys.values()]).then(
      () => {
        this.#underWay = false
        this.#answer(keys.keys(), ({ gone }) => gone.resolve())
        this.maybeExpire()
      },
      // The node has stopped or lost leadership: the next leader finds the same keys due.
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

  #answer(ids: Iterable<string>, how: (awaited: Awaited) => void): void {
    for (const id of ids) {
      const awaited = this.#awaited.get(id)
      if (awaited === undefined) continue
      this.#awaited.delete(id)
      how(awaited)
    }
  }

  /** Keys for the next command: first those that reads wait for. */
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
 * Requests an expiry until it is answered: expiring a key twice is harmless, so a read whose deadline
 * has not passed survives the loss of the leader.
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
