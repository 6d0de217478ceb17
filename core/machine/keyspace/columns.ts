/**
 * Records as rows of numbers beside their keys: a record is a slot, and its fields are elements of arrays. A million
 * objects with six fields would take twice the memory, and the garbage collector would visit each. Values are stored
 * elsewhere, as bytes: the row says where, and `values.ts` reads and writes them.
 *
 * Fields that are read together are stored together, because memory access dominates the cost of writing one key
 * among millions. Arrays consist of pages and are never copied, so no write pays for growth. Freed slots are reused.
 * The column of deadlines exists only in pages where a key expires, that of large values only in pages that have any.
 */
import { type Arena, createArena } from './arena.ts'

/**
 * A row has 32 bytes: two floats, then four words. Hashes are signed, so that V8 needs no heap number for them; the
 * version is unsigned, and is read with `>>> 0`.
 */
const ROW_FLOATS = 4
const ROW_WORDS = 8
const VERSION = 4
const CONTENT = 5
const KEY_HASH = 6
const PLACE = 7
const MAX_VERSION = 0xffffffff

/** In place of a cell number: the value has memory of its own. */
export const LARGE = -1

export interface Page {
  readonly keys: (string | undefined)[]
  /** Where the values are: places in the arena, or `LARGE`. This is a separate column because a read needs nothing else. */
  readonly cells: Int32Array
  /** revision, createRevision, and the four words in the same bytes. */
  readonly floats: Float64Array
  readonly words: Int32Array
  /** 0 when the key does not expire. */
  expiresAt: Float64Array | undefined
  /** The bytes of values that are too large for a cell. Never modified, so they can be shared. */
  large: (Buffer | undefined)[] | undefined
}

export interface Columns {
  readonly pages: Page[]
  readonly arena: Arena
  /** A page has 2^bits slots. */
  readonly bits: number
  /** Number of slots that have been in use, which is also the first unused one. */
  end: number
  /** Head of the list of freed slots, plus 1; 0 when there is none. */
  free: number
  /** Total size and number of the values that have memory of their own. */
  largeBytes: number
  largeCount: number
}

export function createColumns(bits: number): Columns {
  const pages: Page[] = []
  const arena = createArena((slot, place) => setCell(columns, slot, place))
  const columns: Columns = { pages, arena, bits, end: 0, free: 0, largeBytes: 0, largeCount: 0 }
  return columns
}

export const keyAt = (columns: Columns, slot: number): string =>
  pageOf(columns, slot).keys[rowOf(columns, slot)] as string

export const revisionAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).floats[ROW_FLOATS * rowOf(columns, slot)]!

export const createRevisionAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).floats[ROW_FLOATS * rowOf(columns, slot) + 1]!

/** Number of changes since the key was created; the first is 1. */
export const versionAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + VERSION]! >>> 0

export const keyHashAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + KEY_HASH]!

/** Reads a part of each column of a row, and its key; see preload.ts. */
export function loadRow(columns: Columns, slot: number): number {
  const page = pageOf(columns, slot)
  const row = rowOf(columns, slot)
  return page.words[ROW_WORDS * row + VERSION]! ^ page.cells[row]! ^ (page.keys[row] === undefined ? 1 : 0)
}

/** The place of the value in the arena, or `LARGE`. */
export const cellAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).cells[rowOf(columns, slot)]!

export function setCell(columns: Columns, slot: number, cell: number): void {
  pageOf(columns, slot).cells[rowOf(columns, slot)] = cell
}

/** The bytes of a value whose cell is `LARGE`. */
export const largeAt = (columns: Columns, slot: number): Buffer =>
  pageOf(columns, slot).large![rowOf(columns, slot)]!

export function setLarge(columns: Columns, slot: number, bytes: Buffer | undefined): void {
  const page = pageOf(columns, slot)
  page.large ??= Array<undefined>(1 << columns.bits).fill(undefined)
  const row = rowOf(columns, slot)
  columns.largeBytes += (bytes?.length ?? 0) - (page.large[row]?.length ?? 0)
  columns.largeCount += (bytes === undefined ? 0 : 1) - (page.large[row] === undefined ? 0 : 1)
  page.large[row] = bytes
}

/** Memory of one key in all columns, without its string. */
const SLOT_BYTES = 8 + 4 + ROW_FLOATS * 8

/** The memory of values and columns, and the part of it that the values take. */
export const memoryOf = ({ pages, bits, arena, largeBytes }: Columns) => ({
  memoryBytes: pages.length * (1 << bits) * SLOT_BYTES + arena.heldBytes + largeBytes,
  valueBytes: arena.liveBytes + largeBytes,
})

/** Sets the hash of the value, which includes that of the key. */
export function setContent(columns: Columns, slot: number, content: number): void {
  pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + CONTENT] = content
}

/** Index of the slot in the heap of deadlines; meaningless while it has no deadline. */
export const placeAt = (columns: Columns, slot: number): number =>
  pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + PLACE]!

export function setPlace(columns: Columns, slot: number, place: number): void {
  pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + PLACE] = place
}

export function expiresAt(columns: Columns, slot: number): number {
  const column = pageOf(columns, slot).expiresAt
  return column === undefined ? 0 : column[rowOf(columns, slot)]!
}

export function setExpiresAt(columns: Columns, slot: number, time: number): void {
  const page = pageOf(columns, slot)
  if (page.expiresAt === undefined) {
    if (time === 0) return
    page.expiresAt = new Float64Array(1 << columns.bits)
  }
  page.expiresAt[rowOf(columns, slot)] = time
}

/** Adds a record, without a deadline, and without a value until one is written. */
export function addRow(
  columns: Columns,
  key: string,
  keyHash: number,
  revision: number,
  createRevision: number,
  version: number,
): number {
  const slot = takeSlot(columns)
  const page = pageOf(columns, slot)
  const row = rowOf(columns, slot)
  page.keys[row] = key
  page.floats[ROW_FLOATS * row] = revision
  page.floats[ROW_FLOATS * row + 1] = createRevision
  page.words[ROW_WORDS * row + VERSION] = version
  page.words[ROW_WORDS * row + KEY_HASH] = keyHash
  return slot
}

/** Counts one more change of the record. The version stops at its maximum. */
export function setRevision(columns: Columns, slot: number, revision: number): void {
  const page = pageOf(columns, slot)
  const row = rowOf(columns, slot)
  page.floats[ROW_FLOATS * row] = revision
  const version = page.words[ROW_WORDS * row + VERSION]! >>> 0
  if (version < MAX_VERSION) page.words[ROW_WORDS * row + VERSION] = version + 1
}

/** Computes one lane of the state hash from all fields of a record. */
export function foldRow(
  columns: Columns,
  slot: number,
  lane: (content: number, revision: number, created: number, version: number, expiresAt: number) => number,
): number {
  const page = pageOf(columns, slot)
  const row = rowOf(columns, slot)
  return lane(
    page.words[ROW_WORDS * row + CONTENT]!,
    page.floats[ROW_FLOATS * row]!,
    page.floats[ROW_FLOATS * row + 1]!,
    page.words[ROW_WORDS * row + VERSION]!,
    page.expiresAt === undefined ? 0 : page.expiresAt[row]!,
  )
}

/** The slot must have no deadline, and its value must have been released. */
export function freeRow(columns: Columns, slot: number): void {
  const page = pageOf(columns, slot)
  const row = rowOf(columns, slot)
  page.keys[row] = undefined
  page.words[ROW_WORDS * row + VERSION] = columns.free
  columns.free = slot + 1
}

function takeSlot(columns: Columns): number {
  const { free } = columns
  if (free !== 0) {
    const slot = free - 1
    // A freed row stores the next free slot in place of its version.
    columns.free = pageOf(columns, slot).words[ROW_WORDS * rowOf(columns, slot) + VERSION]! >>> 0
    return slot
  }
  const slot = columns.end++
  if (rowOf(columns, slot) === 0) columns.pages.push(createPage(1 << columns.bits))
  return slot
}

const pageOf = (columns: Columns, slot: number): Page => columns.pages[slot >>> columns.bits]!

const rowOf = (columns: Columns, slot: number): number => slot & ((1 << columns.bits) - 1)

function createPage(slots: number): Page {
  const floats = new Float64Array(slots * ROW_FLOATS)
  return {
    // Filled, so that V8 creates an array of tagged values that never turns into one of doubles.
    keys: Array<undefined>(slots).fill(undefined),
    cells: new Int32Array(slots),
    floats,
    words: new Int32Array(floats.buffer),
    expiresAt: undefined,
    large: undefined,
  }
}
