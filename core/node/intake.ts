/**
 * Takes commands for the log. Each is encoded once, directly into the entry that is being collected, and its
 * caller gets a promise. Commands that followers forward arrive already encoded. A command that cannot be
 * accepted is refused, and changes nothing.
 */
import type { Writer } from '../codec/bytes.ts'
import { AbortError, ConcordError } from '../errors.ts'
import { type CommandResult, encodeInto } from '../machine/index.ts'
import type { LogStore } from '../ports.ts'
import { propose, quorumRoomBytes, status, uncommittedBytes } from '../raft/index.ts'
import type { EntryId } from '../raft/index.ts'
import type { MemoryQuota } from './memory-quota.ts'
import { PostponedProposal } from './postponed.ts'
import type { Proposals } from './proposals.ts'
import type { CallDeadline } from './replicated-log.ts'
import { type Observer, type Waiter, observe, refuse } from './waiters.ts'
import type { NodeContext } from './node-context.ts'

type IntakeOwner = Pick<
  NodeContext,
  'refusalOfCommands' | 'raft' | 'time' | 'isFarBehind' | 'plan' | 'appended'
>

export class CommandIntake {
  readonly #proposals: Proposals
  readonly #log: Pick<LogStore, 'hasRoom' | 'isOutOfFiles'>
  readonly #memory: MemoryQuota
  readonly #queueBytes: number
  readonly #owner: IntakeOwner

  constructor(
    proposals: Proposals,
    log: Pick<LogStore, 'hasRoom' | 'isOutOfFiles'>,
    memory: MemoryQuota,
    queueBytes: number,
    owner: IntakeOwner,
  ) {
    this.#proposals = proposals
    this.#log = log
    this.#memory = memory
    this.#queueBytes = queueBytes
    this.#owner = owner
  }

  propose<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map: ((result: CommandResult) => R) | undefined,
    mayUseReserve: boolean,
    observer?: Observer,
  ): Promise<R> {
    const refusal = this.#owner.refusalOfCommands()
    if (refusal !== undefined) return refused(refusal, observer)
    if (!mayUseReserve && (this.#proposals.isFull || this.#owner.isFarBehind()))
      return refused(overloaded(), observer)
    const { writer } = this.#proposals
    let start: number
    try {
      start = encodeInto(writer, encode)
    } catch (error) {
      if (error instanceof PostponedProposal) return observe(error.instead(), observer) as Promise<R>
      return refused(error, observer)
    }
    // Checked after encoding, because the command itself may be larger than the free space.
    if (!mayUseReserve && !this.#hasRoom(this.#proposals.queuedBytes)) {
      writer.truncate(start)
      // The next turn may free space, or hand leadership to a node that has some.
      this.#owner.plan()
      return refused(this.#noRoom(), observer)
    }
    if (
      mayUseReserve ||
      this.#memory.isFarFromQuota(this.#proposals.queuedBytes) ||
      deadline.freesMemory === true
    )
      return this.#wait(start, deadline, map, observer)
    return this.#waitWithinQuota(start, deadline, map, observer)
  }

  #waitWithinQuota<R>(
    start: number,
    deadline: CallDeadline,
    map: ((result: CommandResult) => R) | undefined,
    observer: Observer | undefined,
  ): Promise<R> {
    const { writer } = this.#proposals
    let release: (() => void) | undefined
    try {
      release = this.#memory.reserve(writer.buffer.subarray(start, writer.length))
    } catch (error) {
      writer.truncate(start)
      return refused(error, observer)
    }
    const result = this.#wait(start, deadline, map, observer)
    return release === undefined ? result : result.finally(release)
  }

  /** A command of the node itself that belongs to writes which it has accepted: also taken while the node drains. */
  async proposeFollowUp(encode: (writer: Writer) => void, deadline: CallDeadline): Promise<unknown> {
    return this.#wait(encodeInto(this.#proposals.writer, encode), deadline, undefined, undefined)
  }

  /**
   * Appends entries that a follower has collected, if this node leads.
   *
   * @throws the reason when they cannot be appended; then none of them is.
   */
  append(datas: readonly Uint8Array[]): EntryId {
    const refusal = this.#owner.refusalOfCommands()
    if (refusal !== undefined) throw refusal
    const raft = this.#owner.raft()
    const bytes = datas.reduce((sum, data) => sum + data.length, 0)
    if (this.#owner.isFarBehind() || uncommittedBytes(raft) + bytes > this.#queueBytes) throw overloaded()
    if (!this.#hasRoom(this.#proposals.queuedBytes + bytes)) {
      this.#owner.plan()
      throw this.#noRoom()
    }
    const ids = propose(raft, this.#owner.time(), datas)
    this.#owner.plan()
    if (ids !== undefined) {
      this.#owner.appended(ids)
      return ids[0]!
    }
    const { role, transferTo } = status(raft)
    if (role === 'leader' && transferTo === null) throw overloaded()
    throw new ConcordError('NOT_LEADER', 'this node is handing over its leadership')
  }

  /**
   * Whether the command fits on this node's disk, where it is applied, and on the disks of a quorum, without
   * which it cannot be committed.
   */
  #hasRoom(bytes: number): boolean {
    return this.#log.hasRoom(bytes) && bytes <= quorumRoomBytes(this.#owner.raft())
  }

  #noRoom(): ConcordError {
    const text =
      this.#log.isOutOfFiles === true
        ? 'the log cannot be written: too many files are open; writes resume when some have been closed'
        : 'no space is left for the log; writes resume when space has been freed'
    return new ConcordError('STORAGE_FULL', text)
  }

  #wait<R>(
    start: number,
    deadline: CallDeadline,
    map: ((result: CommandResult) => R) | undefined,
    observer: Observer | undefined,
  ): Promise<R> {
    const { promise, resolve } = Promise.withResolvers<R>()
    const waiter: Waiter = {
      resolve: resolve as (result: unknown) => void,
      deadlineMs: deadline.deadlineMs,
      guarded: deadline.requestId !== undefined,
      map,
      observer,
      bytes: 0,
      placed: false,
      settled: false,
    }
    this.#proposals.add(start, waiter)
    this.#owner.plan()
    return deadline.signal === undefined ? promise : this.#abortable(promise, waiter, deadline.signal)
  }

  /** The listener is removed when the call ends: a signal may be used for a million calls. */
  #abortable<R>(result: Promise<R>, waiter: Waiter, signal: AbortSignal): Promise<R> {
    const abort = (): void => {
      if (waiter.settled) return
      const outcome = this.#proposals.withdraw(waiter) ? 'not-applied' : 'unknown'
      refuse(waiter, new AbortError(signal.reason, outcome))
    }
    if (signal.aborted) abort()
    signal.addEventListener('abort', abort)
    return result.finally(() => signal.removeEventListener('abort', abort))
  }
}

function refused(error: unknown, observer: Observer | undefined): Promise<never> {
  observer?.failed(error)
  return Promise.reject(error)
}

const overloaded = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait for the log; slow down and try again')
