/**
 * Iterators that a client reads page by page: over the entries of the store at one moment, or over the stream
 * of an operation or a command. Each takes resources of the node, so their number is limited, and they end
 * with their connection. Entries of one moment keep old versions, so their iterator is closed when it is not
 * read for a while. A stream keeps a page at most, and its reader may take any time, unless other reads need its memory.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Clock, Timer } from '../../core/ports.ts'
import type { Entries, Entry } from '../../core/api/types.ts'
import type { ReadMemory } from '../../core/store/read-memory.ts'
import type { MessageEncoder } from '../protocol/encoder.ts'
import { type Answer, ITERATOR_IDLE_MS, type Page, setAside } from '../protocol/messages.ts'
import { PAGE_BYTES, PAGE_RECORDS, ReadAhead } from './read-ahead.ts'

/** Maximum number of open iterators over entries; each holds old versions of keys. */
const MAX_ENTRIES = 16
/** Maximum number of open streams; each buffers at most one page. */
const MAX_STREAMS = 128

interface Open {
  readonly iterator: AsyncIterator<unknown>
  /** For a stream; undefined for entries, which never have to be waited for. */
  readonly ahead: ReadAhead | undefined
  readonly abort: AbortController
  /** What its source holds, and the page that is being filled. */
  readonly memory: ReadMemory
  idle: Timer | undefined
  isReading: boolean
  /** An error that occurred after records which must be returned first. */
  error: unknown
}

/** The request that opens an iterator. */
interface Opening {
  readonly abort: AbortController
  readonly memory: ReadMemory
}

export class Iterators {
  readonly #encoder: MessageEncoder
  readonly #open = new Map<number, Open>()
  /** The errors for the next read of iterators that were closed for their memory. */
  readonly #evicted = new Map<number, ConcordError>()
  readonly #memories = new Set<ReadMemory>()
  readonly #clock: Clock
  readonly #idleMs: number
  #nextId = 1

  constructor(encoder: MessageEncoder, clock: Clock, idleMs = ITERATOR_IDLE_MS) {
    this.#encoder = encoder
    this.#clock = clock
    this.#idleMs = idleMs
  }

  /** Takes over the memory of the request, whose `abort` ends the source of the iterator. */
  open(iterable: AsyncIterable<unknown>, isEntries: boolean, request: Opening): number {
    const { abort, memory } = request
    const alike = [...this.#open.values()].filter(({ ahead }) => (ahead === undefined) === isEntries)
    const most = isEntries ? MAX_ENTRIES : MAX_STREAMS
    if (alike.length >= most) {
      abort.abort(new Error('the connection has too many iterators'))
      const kind = isEntries ? 'iterators' : 'streams'
      throw new ConcordError('OVERLOADED', `${most} ${kind} are open on this connection; close one`)
    }
    const id = this.#nextId++
    memory.beginStream()
    const iterator = iterable[Symbol.asyncIterator]()
    const opened: Open = {
      iterator,
      ahead: isEntries ? undefined : new ReadAhead(iterator, this.#encoder, memory),
      abort,
      memory,
      idle: undefined,
      isReading: false,
      error: undefined,
    }
    this.#open.set(id, opened)
    this.#memories.add(memory)
    this.#watch(id, opened)
    return id
  }

  /** The next page; for a stream, all records that are available, as soon as there is one. */
  async next(id: unknown): Promise<Answer> {
    const open = this.#open.get(id as number)
    if (open === undefined) {
      throw (
        this.#evicted.get(id as number) ??
        new ConcordError(
          'SNAPSHOT_TOO_OLD',
          `the iterator was closed, perhaps after ${this.#idleMs} ms without a call; continue after the last key`,
        )
      )
    }
    if (open.isReading) {
      throw new ConcordError('INVALID_ARGUMENT', 'the iterator is being read: request one page at a time')
    }
    this.#clock.cancel(open.idle)
    open.isReading = true
    open.memory.resume()
    const values: unknown[] = []
    const records: unknown[] = []
    try {
      const isLast = await fill(open, records, values, this.#encoder)
      if (isLast) this.close(id)
      const { revision } = open.iterator as Partial<Entries>
      const page: Page = {
        records,
        ...(isLast ? {} : { iterator: id as number }),
        ...(open.ahead === undefined ? { revision } : revision !== undefined && { viewRevision: revision }),
      }
      return { head: page, values }
    } catch (error) {
      this.close(id)
      throw error
    } finally {
      open.isReading = false
      this.#watch(id as number, open)
    }
  }

  /** Whether the next page may take any time, because the client waits for something to happen. */
  isStream(id: unknown): boolean {
    return this.#open.get(id as number)?.ahead !== undefined
  }

  /** Whether an open iterator has taken over this memory. */
  has(memory: ReadMemory): boolean {
    return this.#memories.has(memory)
  }

  close(id: unknown): void {
    this.#evicted.delete(id as number)
    const open = this.#open.get(id as number)
    if (open === undefined) return
    this.#open.delete(id as number)
    this.#clock.cancel(open.idle)
    open.abort.abort(new Error('the iterator was closed'))
    this.#memories.delete(open.memory)
    open.memory.close()
    // A generator that waits for something returns only when that has ended; this does not wait for it.
    open.iterator.return?.().catch(() => undefined)
  }

  closeAll(): void {
    for (const id of this.#open.keys()) this.close(id)
  }

  #watch(id: number, open: Open): void {
    if (this.#open.get(id) !== open) return
    open.memory.park((error) => this.#evict(id, error))
    if (open.ahead === undefined) open.idle = this.#clock.after(this.#idleMs, () => this.close(id))
  }

  /** Entries get the error of an idle iterator instead, with which clients report their cursor. */
  #evict(id: number, error: ConcordError): void {
    const isStream = this.isStream(id)
    this.close(id)
    if (isStream) this.#evicted.set(id, error)
    if (this.#evicted.size > MAX_STREAMS) this.#evicted.delete(this.#evicted.keys().next().value!)
  }
}

/** True after the last record. */
async function fill(
  open: Open,
  records: unknown[],
  values: unknown[],
  encoder: MessageEncoder,
): Promise<boolean> {
  if (open.ahead !== undefined) {
    const { records: taken, isLast } = await open.ahead.take()
    for (const record of taken) records.push(record === null ? null : setAside(values, record))
    return isLast
  }
  if (open.error !== undefined) throw open.error
  let bytes = 0
  try {
    while (records.length < PAGE_RECORDS && bytes < PAGE_BYTES) {
      const { done, value } = await open.iterator.next()
      if (done === true) return true
      const entry = value as Entry
      const encoded = encoder.value(entry.value)
      bytes += encoded.bytes.length
      open.memory.hold(encoded.bytes.length)
      records.push({ ...entry, value: setAside(values, encoded) })
    }
  } catch (error) {
    if (records.length === 0) throw error
    open.error = error
  } finally {
    open.memory.hold(-bytes)
  }
  return false
}
