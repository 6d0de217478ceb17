/**
 * The log of a cluster member, which knows only after it has caught up with a leader once whether it lacks a plugin: auth for the
 * cluster's tokens (docs/decisions/0009), or one that every member must run. Until then every call waits for that, so that it
 * bypasses neither. `eventual` reads do not wait: they depend only on the state that is applied here.
 * The exception is `holdEventualReads`.
 */
import { Writer } from '../../../core/codec/bytes.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type CommandResult, type Machine, encodeInto } from '../../../core/machine/index.ts'
import type { DueKey } from '../../../core/node/expiry.ts'
import type { AdminResult, AdminRequest } from '../../../core/node/admin.ts'
import type { ReadPoint } from '../../../core/node/read-waiters.ts'
import {
  type AuthorizedCall,
  type LogStatus,
  type CallDeadline,
  type ReplicatedLog,
  PostponedProposal,
} from '../../../core/node/replicated-log.ts'
import { type Observer, relay } from '../../../core/node/waiters.ts'
import { asPromise } from '../../../core/store/write/postponed-writes.ts'
import type { Consistency, Member, MemberStatus } from '../../../core/api/types.ts'

export class CatchUpLog implements ReplicatedLog {
  readonly #log: ReplicatedLog
  readonly #refusal: () => Error | undefined
  readonly #bytes = new Writer()
  readonly #maxBytes: number
  /** For each write that waits, in the order of the calls: proposes it, or rejects it with the error. */
  readonly #held = new Set<(error?: Error) => void>()
  #heldBytes = 0
  /** True once the node is ready, or earlier after a linearizable read: a node that awaits a vote or leaves serves calls, too. */
  #admitsCalls: boolean
  #holdsEventualReads = false

  /**
   * @param maxBytes of the writes that wait.
   * @param refusal the error for all calls, according to the current state; undefined: they are permitted.
   * @param opensCaughtUp the node catches up before it accepts calls.
   */
  constructor(
    log: ReplicatedLog,
    maxBytes: number,
    refusal: () => Error | undefined = () => undefined,
    opensCaughtUp = false,
  ) {
    this.#admitsCalls = opensCaughtUp
    this.#log = log
    this.#maxBytes = maxBytes
    this.#refusal = refusal
  }

  /** For a node that rejoins: its callers have seen the data, and must not see the empty store with which it begins. */
  holdEventualReads(): void {
    this.#holdsEventualReads = true
  }

  /** Proposes all writes that wait at once: otherwise a new write could pass those whose own read is still pending. */
  caughtUp(): void {
    this.#admitsCalls = true
    for (const release of this.#held) release()
  }

  propose<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map?: (result: CommandResult) => R,
    observer?: Observer,
  ): Promise<R> {
    return this.#admitsCalls
      ? this.#log.propose(encode, deadline, map, observer)
      : this.#proposeLate(encode, deadline, map, observer)
  }

  /** Encodes the command now, because the caller may change its objects afterwards. */
  async #proposeLate<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map: ((result: CommandResult) => R) | undefined,
    observer: Observer | undefined,
  ): Promise<R> {
    let command: Uint8Array
    try {
      encodeInto(this.#bytes, encode)
      command = this.#bytes.take()
      if (this.#held.size > 0 && this.#heldBytes + command.length > this.#maxBytes) throw this.#overloaded()
    } catch (error) {
      if (error instanceof PostponedProposal) return relay(error.instead(), observer) as Promise<R>
      observer?.failed(error)
      throw error
    }
    return new Promise((resolve, reject) => {
      const release = (error = this.#refusal()): void => {
        if (!this.#held.delete(release)) return
        this.#heldBytes -= command.length
        if (error === undefined)
          return resolve(
            asPromise(() => this.#log.propose((to) => to.bytes(command), deadline, map, observer)),
          )
        observer?.failed(error)
        reject(error)
      }
      this.#held.add(release)
      this.#heldBytes += command.length
      this.readPoint('leader', 0, deadline).catch(release)
    })
  }

  #overloaded(): ConcordError {
    const text = `this node has yet to catch up with a leader, and ${this.#heldBytes} bytes of writes wait for that (limits.queueBytes)`
    return new ConcordError('OVERLOADED', text, { details: { limit: this.#maxBytes } })
  }

  canReadNow(consistency: Consistency): boolean {
    return (
      (this.#admitsCalls || (consistency === 'eventual' && !this.#holdsEventualReads)) &&
      this.#log.canReadNow(consistency)
    )
  }

  async readPoint(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    if (consistency === 'eventual' && this.#holdsEventualReads && !this.#admitsCalls)
      return this.readPoint('leader', minRevision, deadline)
    const point = await this.#log.readPoint(consistency, minRevision, deadline)
    if (consistency !== 'eventual' && !this.#admitsCalls) this.caughtUp()
    const refusal = this.#refusal()
    if (refusal !== undefined) throw refusal
    return point
  }

  async operate(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    if (!this.#admitsCalls) await this.readPoint('leader', 0, call)
    return this.#log.operate(operation, call)
  }

  // ------------------------------------------------------------------------------------- unchanged

  get machine(): Machine {
    return this.#log.machine
  }

  get isStopped(): boolean {
    return this.#log.isStopped
  }

  get stopCause(): Error | undefined {
    return this.#log.stopCause
  }

  nowMs(): number {
    return this.#log.nowMs()
  }

  clusterTimeNow(): number {
    return this.#log.clusterTimeNow()
  }

  get isReadOnly(): boolean | undefined {
    return this.#log.isReadOnly
  }

  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.#log.expireDue(keys, deadline)
  }

  within<R>(work: PromiseLike<R>, deadline: CallDeadline): Promise<R> {
    return this.#log.within(work, deadline)
  }

  pause(): Promise<void> {
    return this.#log.pause()
  }

  status(): LogStatus {
    return this.#log.status()
  }

  members(deadline: CallDeadline): Promise<Member[]> {
    return this.#log.members(deadline)
  }

  memberStates(deadline: CallDeadline): Promise<MemberStatus[]> {
    return this.#log.memberStates(deadline)
  }

  confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void> {
    return this.#log.confirmSlice(name, version, deadline)
  }

  confirmRetirement(deadline: CallDeadline): Promise<string[]> {
    return this.#log.confirmRetirement(deadline)
  }

  confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return this.#log.confirmApplyVersion(applyVersion, deadline)
  }

  raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return this.#log.raiseApplyVersion(applyVersion, deadline)
  }

  snapshot(): ReturnType<ReplicatedLog['snapshot']> {
    return this.#log.snapshot()
  }
}
