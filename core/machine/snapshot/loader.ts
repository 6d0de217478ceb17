/**
 * Loads a machine from a snapshot. Frames are read in place; only a frame that is split between pieces is copied. The
 * bytes of values are copied once, into the arena.
 */
import { MalformedError, type Reader } from '../../codec/bytes.ts'
import { restoreFacts, restoreSettings, restoreSpaces } from '../facts.ts'
import { type Keyspace, restore } from '../keyspace/keyspace.ts'
import { type Machine, FACTS, FIRST_PLUGIN_SPACE, REQUESTS, createMachine, stateHash } from '../machine.ts'
import { isBefore } from '../keyspace/order.ts'
import { GROUP, preloadPlaces } from '../keyspace/preload.ts'
import type { Slice } from '../slices/slice.ts'
import { END, FORMAT, HEAD, MAGIC, RECORDS } from './format.ts'
import { SnapshotFrameReader, readRecord, readTime, type SavedRecord } from './frames.ts'
import { UnsupportedByThisNode } from '../unsupported.ts'

/**
 * Builds a machine from the bytes of a snapshot, in pieces of any size. `push` takes about 1 us per record: pieces of
 * 256 KiB keep a step below a few milliseconds.
 *
 * Throws `MalformedError` for bytes that are not a snapshot, `UnsupportedByThisNode` for one that this node cannot
 * use: a newer format, a fact, setting or slice that it does not support.
 */
export class SnapshotLoader {
  readonly #machine: Machine
  readonly #frames = new SnapshotFrameReader()
  #stage: 'head' | 'facts' | 'records' | 'done' = 'head'
  #space = -1
  #last = ''
  #count = 0

  constructor(slices: readonly Slice[]) {
    this.#machine = createMachine(slices)
  }

  /** The caller may reuse the array afterwards. */
  push(chunk: Uint8Array): void {
    for (const frame of this.#frames.read(chunk)) this.#load(frame)
  }

  /** The machine, once everything has been pushed. */
  finish(): Machine {
    const { partBytes } = this.#frames
    if (this.#stage !== 'done' || partBytes > 0) {
      throw new MalformedError('expected the end of a snapshot', partBytes)
    }
    return this.#machine
  }

  #load(reader: Reader): void {
    const kind = reader.u8()
    if (this.#stage === 'head' && kind === HEAD) this.#loadHead(reader)
    else if ((this.#stage === 'facts' || this.#stage === 'records') && kind === RECORDS)
      this.#loadRecords(reader)
    else if ((this.#stage === 'facts' || this.#stage === 'records') && kind === END) this.#loadEnd(reader)
    else if (kind > END) throw unsupported('frame', `kind ${kind}`, `kinds up to ${END}`)
    else throw new MalformedError(`an unexpected frame of kind ${kind}`, reader.offset)
    reader.finish()
  }

  #loadHead(reader: Reader): void {
    if (reader.u32le() !== MAGIC) throw new MalformedError('expected a state machine snapshot', reader.offset)
    const format = reader.varint()
    if (format !== FORMAT) throw unsupported('format', `version ${format}`, `version ${FORMAT}`)
    const machine = this.#machine
    machine.revision = readCount(reader)
    machine.clusterTime = readTime(reader)
    machine.wallTime = readTime(reader)
    machine.appliedIndex = readCount(reader)
    machine.appliedTerm = readCount(reader)
    this.#stage = 'facts'
  }

  #loadRecords(reader: Reader): void {
    const id = reader.varint()
    if (id !== this.#space) this.#enter(id, reader)
    const space = this.#machine.spaces.get(id)
    if (space === undefined && id < FIRST_PLUGIN_SPACE)
      throw unsupported('space', `space ${id} of the core`, `spaces up to ${REQUESTS}`)
    if (space === undefined)
      throw new MalformedError(`keys of a space ${id} that no fact names`, reader.offset)
    while (reader.remaining > 0) this.#loadGroup(space, reader)
  }

  /** Reads several records ahead, because adding a key to a large table mostly waits for memory. */
  #loadGroup(space: Keyspace, reader: Reader): void {
    const records: SavedRecord[] = []
    while (records.length < GROUP && reader.remaining > 0) records.push(readRecord(reader))
    preloadPlaces(space, records)
    // The restore of a prefix can leave a plugin's keys one revision ahead of the store (see `expireAll` in rules.ts).
    const newest = this.#machine.revision + (space.id >= FIRST_PLUGIN_SPACE ? 1 : 0)
    for (const { key, value, revision, createRevision, version, deadline } of records) {
      if (revision > newest || (space.count > 0 && !isBefore(space.order, this.#last, key))) {
        throw new MalformedError('expected keys in order, none newer than the store', reader.offset)
      }
      restore(space, key, value, revision, createRevision, version, deadline)
      this.#last = key
      this.#count++
    }
  }

  /** Facts come first, then the other spaces by id, each once. */
  #enter(id: number, reader: Reader): void {
    if (id !== FACTS && this.#stage === 'facts') this.#endFacts()
    const isNext = this.#stage === 'facts' ? this.#space < 0 : id > this.#space && id !== FACTS
    if (!isNext) throw new MalformedError(`keys of space ${id} out of order`, reader.offset)
    this.#space = id
  }

  #endFacts(): void {
    restoreSettings(this.#machine)
    restoreSpaces(this.#machine)
    restoreFacts(this.#machine)
    this.#stage = 'records'
    this.#space = -1
  }

  #loadEnd(reader: Reader): void {
    if (this.#stage === 'facts') this.#endFacts()
    const count = reader.varint()
    if (count !== this.#count) {
      throw new MalformedError(`expected ${count} records, found ${this.#count}`, reader.offset)
    }
    const expected = reader.utf8()
    const found = stateHash(this.#machine)
    if (expected !== found) {
      throw new MalformedError(`expected the state hash ${expected}, found ${found}`, reader.offset)
    }
    this.#stage = 'done'
  }
}

/** @param slices the code of all slices that this node has. */
export function snapshotLoader(slices: readonly Slice[] = []): SnapshotLoader {
  return new SnapshotLoader(slices)
}

const unsupported = (name: string, found: string, supported: string): UnsupportedByThisNode =>
  new UnsupportedByThisNode({ kind: 'snapshot', name, found, supported })

function readCount(reader: Reader): number {
  const count = reader.f64le()
  if (Number.isSafeInteger(count) && count >= 0) return count
  throw new MalformedError(`expected a count, found ${count}`, reader.offset - 8)
}
