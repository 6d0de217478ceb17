/**
 * Accepts commands for the log, and knows which caller waits for which. A command is checked against the limits and
 * encoded once, into the open batch; a refused command changes nothing. A turn takes the batches, appends them as
 * entries, on this node or on the leader, and records the (index, term) of each. A waiter is answered when its entry
 * is applied on this node, or when its deadline passes.
 *
 * The outcome is exact: a command that is in no entry yet is removed from its batch when its caller gives up,
 * so it never takes effect. One that is in an entry may still take effect, and the error says so (H71). Batches whose
 * entries a new leader has dropped wait for the log again, ahead of the newer ones.
 */
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'
import { Writer } from '../codec/bytes.ts'
import { holdSlab, type Release } from '../codec/slabs.ts'
import { AbortError, ConcordError } from '../errors.ts'
import { type CommandResult, encodeInto } from '../machine/index.ts'
import type { EntryId, Index, Term } from '../raft/index.ts'
import { CommandSlabs } from './command-slabs.ts'
import type { NodeState } from './node-state.ts'
import { type CallDeadline, PostponedProposal } from './replicated-log.ts'
import { failureText, stoppedError } from './state-errors.ts'
import {
  type Awaiting,
  type Observer,
  Tally,
  type Waiter,
  deliver,
  expireIn,
  relay,
  overwritten,
  rejectWaiter,
  skippedBySnapshot,
  rejectAll,
  timedOut,
} from './waiters.ts'

/** How long a command of the node itself may wait to be applied. */
const INTERNAL_TIMEOUT_MS = 5000

/**
 * Implements `ReplicatedLog.propose`.
 *
 * @param isInternal for commands of the node itself: the limits of the queue, the disk and the memory do not apply,
 *   and the answer is not delayed.
 */
export function propose<R>(
  node: NodeState,
  encode: (writer: Writer) => void,
  deadline: CallDeadline,
  map: ((result: CommandResult) => R) | undefined,
  isInternal: boolean,
  observer?: Observer,
): Promise<R> {
  const { proposals, memory, commandRefusal } = node
  if (commandRefusal !== undefined) return rejected(commandRefusal, observer)
  if (!isInternal) {
    const refusal = proposals.isFull ? overloadedError() : backlogRefusal(node)
    if (refusal !== undefined) return rejected(refusal, observer)
  }
  const { writer } = proposals
  let start: number
  try {
    start = encodeInto(writer, encode)
  } catch (error) {
    if (error instanceof PostponedProposal) return relay(error.instead(), observer) as Promise<R>
    return rejected(error, observer)
  }
  if (isInternal) return addWaiter(node, start, deadline, map, observer)
  // Checked after encoding, because the command itself may be larger than the free space.
  if (!node.hasSpaceFor(proposals.queuedBytes)) {
    writer.truncate(start)
    // The next turn may free space, or hand leadership to a node that has some.
    node.schedule()
    return rejected(noSpaceError(node), observer)
  }
  const bytes = writer.length - start
  if (memory.isFarFromQuota(proposals.queuedBytes) || deadline.freesMemory === true)
    return node.pacing.pace(addWaiter(node, start, deadline, map, observer), bytes, deadline)
  let release: (() => void) | undefined
  try {
    release = memory.reserve(writer.buffer.subarray(start, writer.length))
  } catch (error) {
    writer.truncate(start)
    return rejected(error, observer)
  }
  const result = addWaiter(node, start, deadline, map, observer)
  return node.pacing.pace(release === undefined ? result : result.finally(release), bytes, deadline)
}

/** Implements `NodeState.proposeInternal`. */
export function proposeInternal<R>(
  node: NodeState,
  encode: (writer: Writer) => void,
  timeoutMs = INTERNAL_TIMEOUT_MS,
): Promise<R> {
  return propose<R>(node, encode, { deadlineMs: node.nowMs() + timeoutMs }, undefined, true)
}

/** Proposes a command of the node itself that belongs to writes which it has accepted, even while the node drains. */
export async function proposeFollowUp(
  node: NodeState,
  encode: (writer: Writer) => void,
  deadline: CallDeadline,
): Promise<unknown> {
  return addWaiter(node, encodeInto(node.proposals.writer, encode), deadline, undefined, undefined)
}

/** Registers the caller of the command that was encoded from `start` on. */
function addWaiter<R>(
  node: NodeState,
  start: number,
  deadline: CallDeadline,
  map: ((result: CommandResult) => R) | undefined,
  observer: Observer | undefined,
): Promise<R> {
  const { promise, resolve } = Promise.withResolvers<R>()
  const waiter: Waiter = {
    resolve: resolve as (result: unknown) => void,
    deadlineMs: deadline.deadlineMs,
    hasRequestId: deadline.requestId !== undefined,
    map,
    observer,
    bytes: 0,
    placed: false,
    settled: false,
  }
  node.proposals.add(start, waiter)
  node.schedule()
  if (deadline.signal !== undefined) abortBy(deadline.signal, node.proposals, waiter)
  return promise
}

/** The listener is removed when the call ends: a signal may be used for a million calls. */
function abortBy(signal: AbortSignal, proposals: Proposals, waiter: Waiter): void {
  const abort = (): void => {
    if (waiter.settled) return
    const outcome = proposals.withdraw(waiter) ? 'not-applied' : 'unknown'
    rejectWaiter(waiter, new AbortError(signal.reason, outcome))
  }
  if (signal.aborted) return abort()
  addAbortListener(signal, abort)
  // Cheaper than `finally`, which makes three more promises: every write of a client has a signal.
  const { resolve } = waiter
  waiter.resolve = (result) => {
    removeAbortListener(signal, abort)
    resolve(result)
  }
}

/** Rejects the callers of all commands, because the node stops. */
export function failProposals(proposals: Proposals, cause: Error): void {
  const why = failureText(cause)
  const text = `the node stopped while the write was under way; it may have happened${why && `. The node has stopped${why}`}`
  proposals.failAll(
    () => stoppedError(cause),
    (hasRequestId) =>
      new ConcordError('STOPPED', text, {
        outcome: 'unknown',
        retryable: hasRequestId,
        cause,
      }),
  )
}

/** The error for new writes while snapshots or a restore are too far behind the log. */
export function backlogRefusal({ snapshots, memory, applier }: NodeState): ConcordError | undefined {
  return applier.isBacklogFull ? overloadedError() : snapshots.refusal(memory.spareBytes)
}

function rejected(error: unknown, observer: Observer | undefined): Promise<never> {
  observer?.failed(error)
  return Promise.reject(error)
}

export const overloadedError = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait for the log; slow down and try again')

export function noSpaceError({ ports }: NodeState): ConcordError {
  const text =
    ports.log?.isOutOfFiles === true
      ? 'the log cannot be written: too many files are open; writes resume when some have been closed'
      : 'no space is left for the log; writes resume when space has been freed'
  return new ConcordError('STORAGE_FULL', text)
}

/** Commands that are, or will be, one entry: the waiters' bytes one after another. */
interface Batch extends Awaiting {
  data: Uint8Array
  /** Ends the hold on `data`, when the batch will not be sent again. */
  readonly release: Release
}

interface Placed extends Batch {
  readonly index: Index
  readonly term: Term
}

/** Batches that this node or the leader is appending to the log: from here on they may take effect. */
export interface TakenBatches {
  /** The data of the future entries, oldest first. */
  readonly datas: readonly Uint8Array[]
}

/** So that an entry of many tiny commands is still applied in a few milliseconds. */
const MAX_COMMANDS = 4096

export interface ProposalLimits {
  /** An entry closes when it has grown to this; a larger command is an entry of its own. */
  readonly entryBytes: number
  /** Bound of all that is encoded and not yet applied. */
  readonly queueBytes: number
}

/** The commands of this node's callers, from their encoding until they are applied. */
export class Proposals {
  /** The next command is encoded here, then `add`ed; a caller whose encoding fails truncates it again. */
  readonly writer: Writer
  readonly slabs: CommandSlabs
  /** Since the start of the node. */
  readonly tally = new Tally()
  readonly #limits: ProposalLimits
  #gathering: Waiter[] = []
  #earliestMs = Infinity
  #sealed: Batch[] = []
  readonly #taken = new Map<TakenBatches, readonly Batch[]>()
  #appliedIndex: Index = 0
  #appliedTerm: Term = 0
  /** The results of entries up to here are not known, because of a snapshot. */
  #skippedIndex: Index = 0
  #placed: Placed[] = []
  #head = 0
  #queuedBytes = 0

  constructor(limits: ProposalLimits) {
    this.#limits = limits
    this.slabs = new CommandSlabs(limits.entryBytes)
    this.writer = new Writer(0, this.slabs.pool)
  }

  get hasUnplaced(): boolean {
    return this.#gathering.length > 0 || this.#sealed.length > 0
  }

  /** No caller waits. An entry may still be committed after all its callers have been answered. */
  get isIdle(): boolean {
    if (this.hasUnplaced) return false
    for (let at = this.#head; at < this.#placed.length; at++) if (isAwaited(this.#placed[at]!)) return false
    for (const batches of this.#taken.values()) if (batches.some(isAwaited)) return false
    return true
  }

  /** Commands whose caller still waits. */
  get awaitedCount(): number {
    let count = 0
    for (const waiters of this.#waiterLists()) for (const { settled } of waiters) if (!settled) count++
    return count
  }

  /** Whether a caller still waits for one of these batches. */
  isAwaited(taken: TakenBatches): boolean {
    return this.#taken.get(taken)?.some(isAwaited) === true
  }

  /** Encoded and not yet applied. */
  get queuedBytes(): number {
    return this.#queuedBytes + this.writer.length
  }

  /** Commands of callers that are not applied yet, those whose caller has left included. */
  get count(): number {
    let count = 0
    for (const waiters of this.#waiterLists()) count += waiters.length
    return count
  }

  *#waiterLists(): Generator<readonly Waiter[]> {
    yield this.#gathering
    for (const { waiters } of this.#sealed) yield waiters
    for (const batches of this.#taken.values()) for (const { waiters } of batches) yield waiters
    for (let at = this.#head; at < this.#placed.length; at++) yield this.#placed[at]!.waiters
  }

  get isFull(): boolean {
    return this.queuedBytes >= this.#limits.queueBytes
  }

  /**
   * Adds the command that was encoded into `writer` from `start` on, preceded by its length, for `waiter`.
   */
  add(start: number, waiter: Waiter): void {
    this.writer.insertVarint(start, this.writer.length - start)
    waiter.bytes = this.writer.length - start
    if (start > 0 && this.writer.length > this.#limits.entryBytes) this.#sealBefore(start)
    this.#gathering.push(waiter)
    if (waiter.deadlineMs < this.#earliestMs) this.#earliestMs = waiter.deadlineMs
    const isWhole = this.writer.length >= this.#limits.entryBytes || this.#gathering.length >= MAX_COMMANDS
    if (isWhole) this.#seal()
  }

  /**
   * Takes the commands that are in no entry yet, up to `maxBytes` or one batch that is larger; undefined when
   * all of them were withdrawn. The caller reports the outcome by `place`, `requeue` or `failUnknown`.
   */
  take(maxBytes = Infinity): TakenBatches | undefined {
    this.#seal()
    this.#prune()
    if (this.#sealed.length === 0) return undefined
    let bytes = 0
    const first = this.#sealed.findIndex(({ data }, at) => (bytes += data.length) > maxBytes && at > 0)
    const batches = this.#sealed.splice(0, first < 0 ? Infinity : first)
    for (const { waiters } of batches) for (const waiter of waiters) waiter.placed = true
    const taken: TakenBatches = { datas: batches.map(({ data }) => data) }
    this.#taken.set(taken, batches)
    return taken
  }

  /**
   * Whether batches are in entries of a term before `term` that this node has not applied. They may have to be sent again,
   * so newer commands wait for them.
   */
  hasPlacedBefore(term: Term): boolean {
    return (this.#placed[this.#head]?.term ?? term) < term
  }

  /** The leader has appended them at these positions, which are after those of all earlier batches. */
  place(taken: TakenBatches, ids: readonly EntryId[]): void {
    for (const [position, batch] of this.#endTaking(taken).entries()) {
      const { index, term } = ids[position] as EntryId
      this.#placed.push({ ...batch, index, term })
    }
    // If a snapshot has hidden the first entry, the others may have been applied without being recognised.
    if (ids[0]!.index <= this.#skippedIndex) this.#skippedIndex = this.#appliedIndex
    this.#dropPassed()
  }

  /** They are certainly in no log that can be committed: they wait for the next leader. */
  requeue(taken: TakenBatches): void {
    this.#putBack(this.#endTaking(taken))
  }

  /** It will never be known whether they are in a log: their callers get this error. */
  failUnknown(taken: TakenBatches, error: (hasRequestId: boolean) => Error): void {
    for (const { data, waiters, release } of this.#endTaking(taken)) {
      release()
      this.#queuedBytes -= data.length
      rejectAll(waiters, error, this.tally)
    }
  }

  /** The entry was applied: its waiters get their results. Returns true at a new term, when waiting commands may proceed. */
  settle({ index, term }: EntryId, results: readonly CommandResult[]): boolean {
    this.#appliedIndex = index
    const isNewTerm = this.#reachTerm(term)
    const batch = this.#placed[this.#head]
    if (batch?.index === index && batch.term === term) deliver(this.#finishHead(), results, this.tally)
    return isNewTerm
  }

  /** A snapshot brought this node to this entry: the outcome of those up to there is not known here. Returns as `settle` does. */
  skipTo({ index, term }: EntryId): boolean {
    this.#appliedIndex = this.#skippedIndex = index
    this.#dropPassed()
    return this.#reachTerm(term)
  }

  #reachTerm(term: Term): boolean {
    if (term <= this.#appliedTerm) return false
    this.#appliedTerm = term
    this.#dropPassed()
    return true
  }

  /** Removes the batches that this node will not apply: those in a snapshot, and those of terms that the log has left. */
  #dropPassed(): void {
    while ((this.#placed[this.#head]?.index ?? Infinity) <= this.#skippedIndex)
      rejectAll(this.#finishHead(), skippedBySnapshot, this.tally)
    if (!this.hasPlacedBefore(this.#appliedTerm)) return
    if (this.#taken.size === 0 && this.#placed.at(-1)!.term < this.#appliedTerm) {
      this.#putBack(this.#placed.splice(this.#head))
      return
    }
    // Newer commands are with a leader that may append them in any term, so these would lose their order. COMPAT(wire, e3792eb9)
    while (this.hasPlacedBefore(this.#appliedTerm)) rejectAll(this.#finishHead(), overwritten, this.tally)
  }

  /** Answers callers whose deadline has passed: with `unsent` if their command is in no entry, else with `sent`. */
  expire(nowMs: number, unsent: () => ConcordError, sent = timedOut): void {
    for (let at = this.#head; at < this.#placed.length; at++) {
      expireIn(this.#placed[at] as Placed, nowMs, sent, this.tally)
    }
    for (const batches of this.#taken.values()) {
      for (const batch of batches) expireIn(batch, nowMs, sent, this.tally)
    }
    if (this.#earliestMs <= nowMs) this.#seal()
    for (const batch of this.#sealed) expireIn(batch, nowMs, unsent, this.tally)
    this.#prune()
  }

  /**
   * The caller gives up. True: the command was in no entry, and now never will be. False: it may still take
   * effect. The command is only marked here, because this may be called while another command is being
   * encoded.
   */
  withdraw(waiter: Waiter): boolean {
    waiter.settled = true
    this.tally.add(waiter.placed ? 'unknown' : 'not-applied')
    return !waiter.placed
  }

  /** The node stops: commands in the log may have taken effect, the others have not. */
  failAll(refused: () => Error, unknown: (hasRequestId: boolean) => Error): void {
    this.#seal()
    for (const batch of this.#sealed) rejectAll(batch.waiters, refused, this.tally)
    for (const batches of this.#taken.values())
      for (const { waiters } of batches) rejectAll(waiters, unknown, this.tally)
    for (let at = this.#head; at < this.#placed.length; at++) {
      rejectAll((this.#placed[at] as Placed).waiters, unknown, this.tally)
    }
    this.#sealed = []
    this.#taken.clear()
    this.#placed = []
    this.#head = 0
    this.#queuedBytes = 0
  }

  #seal(): void {
    if (this.#gathering.length > 0) this.#close(this.writer.take())
  }

  /** The last command would make the entry too large: it opens the next one. */
  #sealBefore(start: number): void {
    const data = this.writer.take()
    if (this.#gathering.length > 0) this.#close(data.subarray(0, start))
    this.writer.bytes(data.subarray(start))
  }

  #close(data: Uint8Array): void {
    this.#sealed.push({
      data,
      waiters: this.#gathering,
      earliestMs: this.#earliestMs,
      release: holdSlab(data),
    })
    this.#queuedBytes += data.length
    this.#gathering = []
    this.#earliestMs = Infinity
  }

  /** Removes the commands of callers that have given up from batches that are in no entry yet. */
  #prune(): void {
    for (const batch of this.#sealed) if (batch.waiters.some(({ settled }) => settled)) this.#cut(batch)
    if (this.#sealed.some(({ waiters }) => waiters.length === 0)) {
      this.#sealed = this.#sealed.filter(({ waiters }) => waiters.length > 0)
    }
  }

  #cut(batch: Batch): void {
    const kept = new Writer(batch.data.length)
    let at = 0
    for (const { settled, bytes } of batch.waiters) {
      if (!settled) kept.bytes(batch.data.subarray(at, at + bytes))
      at += bytes
    }
    this.#queuedBytes -= batch.data.length - kept.length
    batch.data = kept.take()
    batch.release()
    batch.waiters = batch.waiters.filter(({ settled }) => !settled)
    batch.earliestMs = batch.waiters.reduce(
      (earliest, { deadlineMs }) => Math.min(earliest, deadlineMs),
      Infinity,
    )
  }

  /** None when the node has stopped meanwhile: then all callers have been answered. */
  #endTaking(taken: TakenBatches): readonly Batch[] {
    const batches = this.#taken.get(taken) ?? []
    this.#taken.delete(taken)
    return batches
  }

  #putBack(batches: readonly Batch[]): void {
    for (const { waiters } of batches) for (const waiter of waiters) waiter.placed = false
    this.#sealed = [...batches, ...this.#sealed]
  }

  /** Removes the oldest placed batch, and returns its waiters. */
  #finishHead(): Waiter[] {
    const { data, release, waiters } = this.#placed[this.#head] as Placed
    release()
    this.#queuedBytes -= data.length
    this.#head++
    if (this.#head === this.#placed.length || this.#head > 1024) {
      this.#placed = this.#placed.slice(this.#head)
      this.#head = 0
    }
    return waiters
  }
}

const isAwaited = ({ waiters }: Batch): boolean => waiters.some(({ settled }) => !settled)
