/**
 * Watches the log store of a node: what it has reported as durable must be there at every later start, after
 * any crash or power loss, unless the log was truncated or reset meanwhile, or its disk was replaced.
 */
import type { NodeStorage } from '../../../runtime/lifecycle/node-storage.ts'
import { isPooled } from '../../../core/codec/slabs.ts'
import type { LogStore, RecoveredLog } from '../../../engine/ports.ts'
import type { Entry, HardState, Membership } from '../../../core/raft/types.ts'
import { Violation } from '../raft/invariants.ts'
import type { Counters } from './counters.ts'

/** Of this many reads of entries, one fails. */
const FAILING_READ = 10

export class DurableLog {
  readonly #name: string
  readonly #counters: Counters
  readonly #hear: (membership: Membership) => void
  /** The terms of the durable entries, by index, and the hard state. */
  #terms = new Map<number, number>()
  /** The sizes of the entries that were appended, by index. */
  readonly #sizes = new Map<number, number>()
  #last = 0
  /**
   * Where the last write began: damage after it cannot be distinguished from a torn write (by design of the
   * log).
   */
  #lastBatch = 0
  #term = 0
  #votedFor: string | null = null
  #snapshot = 0
  /** A start has begun to read the log, and has not finished. */
  #isRecovering = false
  #reads = 0
  /** The index of the entry at the start of each slab. */
  readonly #slabs = new WeakMap<ArrayBufferLike, number>()
  /** A byte of the log was changed. */
  isRotten = false

  /** @param hear gets each membership before it is on this disk. */
  constructor(name: string, counters: Counters, hear: (membership: Membership) => void) {
    this.#name = name
    this.#counters = counters
    this.#hear = hear
  }

  /** The disk was replaced. */
  forget(): void {
    this.#terms.clear()
    this.#last = 0
    this.#lastBatch = 0
    this.#term = 0
    this.#votedFor = null
    this.#snapshot = 0
    this.isRotten = false
  }

  /** The size of the durable entries after the index `after`, up to the index `through`. */
  bytesBetween(after: number, through: number): number {
    let bytes = 0
    for (let index = after + 1; index <= through; index++)
      if (this.#terms.has(index)) bytes += this.#sizes.get(index)!
    return bytes
  }

  over(storage: NodeStorage): NodeStorage {
    return {
      ...storage,
      log: this.#watch(storage.log),
      // Known after the log has been read.
      get tailInDoubt() {
        return storage.tailInDoubt
      },
    }
  }

  #watch(log: LogStore): LogStore {
    return {
      failed: log.failed,
      hasRoom: (bytes) => log.hasRoom(bytes),
      room: () => log.room(),
      close: (clean) => log.close(clean),
      compact: (index) => log.compact(index),
      readEntries: async (from, through) => {
        const entries = await log.readEntries!(from, through)
        const fails = ++this.#reads % FAILING_READ === 0
        if (fails) this.#counters.entryReadsFailed++
        if (fails) throw new Error('a simulated read has failed')
        if (entries.length > 0) this.#counters.entryReads++
        return entries
      },
      recover: async (index, term) => {
        // An earlier start that did not finish may have truncated the log already, without a report.
        const mayBeCut = this.#isRecovering
        this.#isRecovering = true
        const recovered = await log.recover(index, term)
        this.#isRecovering = false
        this.#check(index, recovered, mayBeCut || recovered.cut !== undefined)
        this.#counters.recoveries++
        if (recovered.cut !== undefined) this.#counters.recoveriesThatCut++
        if (index > 0) this.#counters.fromSnapshot++
        return recovered
      },
      append: async (batch) => {
        if (batch.truncateFrom !== undefined) this.#truncate(batch.truncateFrom)
        for (const { membership } of batch.entries) if (membership !== undefined) this.#hear(membership)
        for (const entry of batch.entries) this.#countReuse(entry)
        for (const { index, data } of batch.entries) this.#sizes.set(index, data.length)
        await log.append(batch)
        for (const { index, term } of batch.entries) this.#terms.set(index, term)
        this.#last = batch.entries.at(-1)?.index ?? this.#last
        this.#lastBatch = batch.entries[0]?.index ?? this.#last + 1
        if (batch.hardState !== undefined) this.#keep(batch.hardState)
      },
      reset: async (meta, hardState) => {
        this.#truncate(0)
        // Before the installation is complete: a node that ends meanwhile may have the leader's snapshot at
        // its next start.
        this.#counters.snapshotsInstalled++
        await log.reset(meta, hardState)
        this.#snapshot = meta.index
        this.#last = Math.max(this.#last, meta.index)
        this.#keep(hardState)
      },
    }
  }

  #countReuse({ index, data }: Entry): void {
    if (!isPooled(data) || data.byteOffset > 0) return
    if ((this.#slabs.get(data.buffer) ?? index) !== index) this.#counters.slabsReused++
    this.#slabs.set(data.buffer, index)
  }

  #keep({ term, votedFor }: HardState): void {
    this.#term = term
    this.#votedFor = votedFor
  }

  /** Entries that are being truncated are in doubt from now on. */
  #truncate(from: number): void {
    for (let index = from; index <= this.#last; index++) this.#terms.delete(index)
    this.#last = Math.min(this.#last, Math.max(0, from - 1))
  }

  #check(snapshot: number, { entries, hardState }: RecoveredLog, mayBeCut: boolean): void {
    const last = entries.at(-1)?.index ?? snapshot
    const isForgetful = forgets(hardState, { term: this.#term, votedFor: this.#votedFor })
    if (last < this.#last || snapshot < this.#snapshot || isForgetful) {
      if (this.isRotten && mayBeCut && last >= this.#lastBatch - 1) throw new LostTail()
      const found = `entries up to ${last} behind a snapshot of ${snapshot}, term ${hardState.term}`
      const had = `${this.#last}, ${this.#snapshot}, ${this.#term} for ${this.#votedFor}`
      throw new Violation('what was durable is there', `${this.#name} has ${found}; had ${had}`)
    }
    for (const { index, term } of entries) {
      const known = this.#terms.get(index)
      if (known !== undefined && known !== term && index <= this.#last) {
        throw new Violation('what was durable is there', `${this.#name}: entry ${index} is of term ${term}`)
      }
    }
    this.#last = last
    this.isRotten = false
  }
}

/**
 * The changed byte is in the last write before an unclean end, which cannot be distinguished from a torn
 * write: the only loss that recovery does not detect. The computer is replaced.
 */
export class LostTail extends Error {}

const forgets = (found: HardState, had: HardState): boolean =>
  found.term < had.term ||
  (found.term === had.term && had.votedFor !== null && found.votedFor !== had.votedFor)
