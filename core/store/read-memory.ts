/**
 * The part of the node's read budget (read-budget.ts) that one call holds, and the form in which it holds values. For a caller
 * in another process they stay encoded until they are written to its socket: decoded, they would take many times their size,
 * and take it on the heap.
 */
import type { ResponseMemory } from '../api/operations.ts'
import type { Deadline } from '../base/time.ts'
import { Writer } from '../codec/bytes.ts'
import { Packed, type Stored, encodeValue, openStored, pack, uncompressedBytes } from '../codec/index.ts'
import { AbortError, ConcordError } from '../errors.ts'
import type { RecordedChange } from '../machine/recorded.ts'
import { type Holder, type ReadBudget, SMALL_BYTES } from './read-budget.ts'

/** In the global registry, because a plugin may import another copy of this package. */
export const MEMORY = Symbol.for('concord.readMemory')

/** The memory in the options of a call, or in the request that hooks get, if its gateway has put one there. */
export const memoryIn = (options: unknown): ReadMemory | undefined =>
  (options as { readonly [MEMORY]?: ReadMemory } | null | undefined)?.[MEMORY]

/** Heap for each encoded byte of a decoded value: an empty array takes 2 bytes encoded, and 32 decoded. */
const DECODED_FACTOR = 16
/** Twice the largest answer of `getMany`. Limits of results count compressed bytes, and hooks return uncompressed ones. */
const MAX_REENCODED_BYTES = 128 * 1024 * 1024
const NO_DEADLINE: Deadline = { deadlineMs: Infinity }
const CLOSED = new Error('the call is over')

const scratch = new Writer()
scratch.keepsBuffers = true

export class ReadMemory implements ResponseMemory, Holder {
  readonly #budget: ReadBudget
  readonly client: unknown
  /** False: the caller needs decoded values. */
  readonly isEncoded: boolean
  #state: 'open' | 'closed' | 'detached' = 'open'
  isStream = false
  /** Its reader is in another process, and works through a page for any time. It ends the stream when it drops it. */
  isReadInPages = false
  blocksClient = false
  bytes = 0
  countedBytes = 0
  parkedAtTick: number | undefined
  #onEvicted: ((error: ConcordError) => void) | undefined
  /** For waits without a deadline of their own. */
  deadline = NO_DEADLINE

  /** @param client see `Holder`. */
  constructor(budget: ReadBudget, client: unknown, isEncoded: boolean) {
    this.#budget = budget
    this.client = client
    this.isEncoded = isEncoded
  }

  get options(): object {
    return { [MEMORY]: this }
  }

  /** The call returns a stream. */
  beginStream(): void {
    if (this.isStream) return
    const { bytes } = this
    this.hold(-bytes)
    this.isStream = true
    this.hold(bytes)
  }

  /** Whether this many bytes may be read now. */
  hasRoom(bytes: number): boolean {
    if (this.bytes + this.weigh(bytes) <= SMALL_BYTES || this.#state === 'detached') return true
    return this.#state === 'open' && this.#budget.hasRoomFor(this)
  }

  wait(bytes: number, deadline = this.deadline): Promise<void> | undefined {
    if (this.hasRoom(bytes)) return undefined
    if (this.#state === 'closed') return Promise.reject(new AbortError(CLOSED, 'not-applied'))
    return this.#budget.wait(this, this.weigh(bytes), deadline)
  }

  hold(bytes: number): void {
    this.bytes = Math.max(0, this.bytes + bytes)
    const isCounted = this.bytes > SMALL_BYTES || this.countedBytes > 0
    if (isCounted && this.#state === 'open') this.#budget.count(this, this.bytes)
  }

  /**
   * For the values that a write will return. It cannot wait for room, because later writes would pass it.
   *
   * @throws `OVERLOADED` - the budget is exceeded by its size.
   */
  reserve(bytes: number): void {
    if (bytes > SMALL_BYTES) this.#budget.throwIfOverdrawn()
    this.hold(bytes)
  }

  /** The memory that values of this encoded size take in the form that the caller gets. */
  weigh(bytes: number): number {
    return this.isEncoded ? bytes : bytes * DECODED_FACTOR
  }

  /** A stored value in the form that the caller gets, counted. */
  keepStored(stored: Stored): unknown {
    const bytes = uncompressedBytes(stored)
    this.hold(stored instanceof Packed ? this.weigh(bytes) : bytes)
    return this.isEncoded ? stored : openStored(stored)
  }

  keepChanged(change: RecordedChange, field: 'value' | 'previous'): unknown {
    if (this.#state === 'detached') return change[field]
    const bytes = field === 'value' ? change.uncompressedValueBytes : change.uncompressedPreviousBytes
    this.hold(this.weigh(bytes))
    return this.isEncoded ? change.stored(field) : change[field]
  }

  keep(value: unknown, bytes: number): unknown {
    const isPlain = typeof value === 'string' ? value.length < SMALL_BYTES : typeof value !== 'object'
    if (!this.isEncoded || isPlain) {
      this.hold(typeof value === 'string' ? value.length : this.weigh(bytes))
      return value
    }
    const packed = packedOf(value)
    this.hold(packed?.content.length ?? bytes * DECODED_FACTOR)
    const limitBytes = Math.max(MAX_REENCODED_BYTES, this.#budget.limitBytes)
    if (this.bytes <= limitBytes) return packed ?? value
    const text = `the values of this result take more than ${limitBytes} bytes uncompressed: set a limit, or select fewer keys`
    throw new ConcordError('BATCH_TOO_LARGE', text, { details: { limitBytes } })
  }

  open(value: unknown): unknown {
    return value instanceof Packed ? openStored(value) : value
  }

  park(onEvicted: (error: ConcordError) => void): void {
    this.#onEvicted = onEvicted
    this.parkedAtTick = this.#budget.tick
    if (this.countedBytes > 0) this.#budget.yieldLead(this)
  }

  resume(): void {
    this.parkedAtTick = undefined
  }

  evict(error: ConcordError): void {
    this.#onEvicted?.(error)
  }

  close(): void {
    if (this.#state !== 'open') return
    this.#state = 'closed'
    if (this.countedBytes > 0) this.#budget.count(this, 0)
    this.#budget.forget(this, CLOSED)
  }

  /** The result belongs to the application in this process now, and is no longer counted. */
  detach(): void {
    this.close()
    this.#state = 'detached'
  }
}

/** Undefined for a value that cannot be encoded: its gateway reports that, or can send it as JSON. */
function packedOf(value: unknown): Packed | undefined {
  // A getter of a value may read in the middle of that value.
  if (scratch.busy) return undefined
  try {
    encodeValue(scratch, value)
    const bytes = scratch.take()
    return pack(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length)
  } catch {
    return undefined
  }
}
