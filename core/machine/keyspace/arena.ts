/**
 * The bytes of small values, outside V8's heap: the garbage collector neither visits nor moves them, and a new value
 * of about the same size overwrites the old one in place.
 *
 * Slabs contain cells of one size; sizes differ by at most an eighth. Freed cells are reused, and empty slabs are
 * released. When a quarter of the cells of a size are free, the values of its sparsest slab move to other slabs, a
 * few at each release: after any shift in sizes, memory use stays near the size of the live data. A cell stores the
 * slot of its row, and the owner of the rows is notified of the new place. No view of a slab leaves the machine. The
 * page in docs/decisions/ has the reasons and the measurements.
 */
import { assert } from '../../base/assert.ts'

/** In front of the bytes of a cell: the slot (4 bytes) and the number of bytes (2), which is 0 in a free cell. */
const HEADER_BYTES = 6
const LENGTH_AT = 4

/** Larger values have memory of their own. */
export const MAX_CELL_BYTES = 32 * 1024

const MIN_CELL_BYTES = 16
const FIRST_SLAB_BYTES = 4 * 1024
const SLAB_BYTES = 256 * 1024
/** Enough to number the cells of a slab at the smallest size. */
const CELL_BITS = 14
const CELL_MASK = (1 << CELL_BITS) - 1
/** The last number is not used, so that a place is never -1. */
const MAX_SLABS = 2 ** (32 - CELL_BITS) - 1
/** Size of a new slab, relative to the cells that its size already has. */
const GROWTH = 0.25
/** The part of a size's cells that may be free. */
const MAX_FREE = 0.25
/** At the threshold, a release adds 4/3 cells to the surplus; removing one surplus cell takes at most 3 moves. */
const MOVES = 8
const LOOKS = 64
/** Number of slabs that are examined to find a sparse one. */
const CANDIDATES = 8

/**
 * The cell sizes, including the header; and, by the number of words of 4 bytes, the index of the smallest size that
 * fits.
 */
const SIZES = cellSizes()
const SIZE_OF_WORDS = sizesByWords()

export interface Slab {
  readonly id: number
  /** Index of its size. */
  readonly size: number
  readonly cellBytes: number
  readonly cells: number
  readonly bytes: Buffer
  readonly view: DataView
  used: number
  /** Cells from here on have never been used. */
  end: number
  /** Number of the first free cell, plus 1; each free cell stores that of the next one. */
  free: number
  /** Index among the slabs of its size that have free cells; -1 when it has none, or is being emptied. */
  at: number
}

interface Size {
  cells: number
  used: number
  /** Slabs with free cells; new values go into the last one. */
  readonly open: Slab[]
  /** The slab that is being emptied, and the number of its next cell. */
  leaving: Slab | undefined
  left: number
  /** Index of the first candidate in the next search for a sparse slab. */
  next: number
  /** A first slab that has become empty: a value that comes and goes, like a message, would otherwise allocate one each time. */
  spare: Slab | undefined
}

export interface Arena {
  readonly slabs: (Slab | undefined)[]
  readonly freeIds: number[]
  readonly sizes: Size[]
  /** Called for each value that moves. */
  readonly moved: (slot: number, place: number) => void
  /** Size of all slabs, and of all values in them. */
  heldBytes: number
  liveBytes: number
}

export const createArena = (moved: Arena['moved']): Arena => ({
  slabs: [],
  freeIds: [],
  sizes: [],
  moved,
  heldBytes: 0,
  liveBytes: 0,
})

// ---------------------------------------------------------------------------------------------- reading

export const slabAt = (arena: Arena, place: number): Slab => arena.slabs[place >>> CELL_BITS]!

/** Offset of a value in its slab. */
export const startAt = (slab: Slab, place: number): number =>
  (place & CELL_MASK) * slab.cellBytes + HEADER_BYTES

export const lengthAt = (slab: Slab, start: number): number =>
  slab.view.getUint16(start + LENGTH_AT - HEADER_BYTES, true)

// --------------------------------------------------------------------------------------------- changing

/** Copies in the value of a slot. Returns its place: 32 bits, never -1, valid until a value is released. */
export function store(arena: Arena, slot: number, from: Buffer, start: number, bytes: number): number {
  const place = takeCell(arena, sizeOf(bytes))
  const slab = slabAt(arena, place)
  const at = (place & CELL_MASK) * slab.cellBytes
  slab.view.setInt32(at, slot, true)
  slab.view.setUint16(at + LENGTH_AT, bytes, true)
  from.copy(slab.bytes, at + HEADER_BYTES, start, start + bytes)
  arena.liveBytes += bytes
  return place
}

/** Overwrites a value in place, if the new one needs a cell of the same size. Otherwise returns false. */
export function storeOver(arena: Arena, place: number, from: Buffer, start: number, bytes: number): boolean {
  const slab = slabAt(arena, place)
  if (slab.size !== sizeOf(bytes)) return false
  const at = startAt(slab, place)
  arena.liveBytes += bytes - lengthAt(slab, at)
  slab.view.setUint16(at + LENGTH_AT - HEADER_BYTES, bytes, true)
  from.copy(slab.bytes, at, start, start + bytes)
  return true
}

/** Frees a value. Other values may move. */
export function release(arena: Arena, place: number): void {
  const slab = slabAt(arena, place)
  arena.liveBytes -= lengthAt(slab, startAt(slab, place))
  freeCell(arena, slab, place & CELL_MASK)
  leaveSparse(arena, arena.sizes[slab.size]!)
}

// ------------------------------------------------------------------------------------------------ cells

function takeCell(arena: Arena, sizeAt: number): number {
  const size = (arena.sizes[sizeAt] ??= createSize())
  const slab = size.open.at(-1) ?? addSlab(arena, size, sizeAt)
  let cell = slab.end
  if (slab.free === 0) {
    slab.end++
  } else {
    cell = slab.free - 1
    slab.free = slab.view.getInt32(cell * slab.cellBytes, true)
  }
  size.used++
  if (++slab.used === slab.cells) close(size, slab)
  return (slab.id << CELL_BITS) | cell
}

function freeCell(arena: Arena, slab: Slab, cell: number): void {
  const size = arena.sizes[slab.size]!
  size.used--
  if (--slab.used === 0) {
    dropSlab(arena, size, slab)
    return
  }
  const at = cell * slab.cellBytes
  slab.view.setInt32(at, slab.free, true)
  slab.view.setUint16(at + LENGTH_AT, 0, true)
  slab.free = cell + 1
  if (slab.at < 0 && slab !== size.leaving) open(size, slab)
}

function open(size: Size, slab: Slab): void {
  slab.at = size.open.push(slab) - 1
}

function close(size: Size, slab: Slab): void {
  const last = size.open.pop()!
  if (last !== slab) {
    size.open[slab.at] = last
    last.at = slab.at
  }
  slab.at = -1
}

// ------------------------------------------------------------------------------------------------ slabs

const createSize = (): Size => ({
  cells: 0,
  used: 0,
  open: [],
  leaving: undefined,
  left: 0,
  next: 0,
  spare: undefined,
})

function allocate(length: number): Pick<Slab, 'bytes' | 'view'> {
  const bytes = Buffer.allocUnsafeSlow(length)
  return { bytes, view: new DataView(bytes.buffer) }
}

function addSlab(arena: Arena, size: Size, sizeAt: number): Slab {
  const cellBytes = SIZES[sizeAt]!
  const wanted = Math.min(SLAB_BYTES, Math.max(FIRST_SLAB_BYTES, size.cells * cellBytes * GROWTH))
  const cells = Math.max(2, Math.floor(wanted / cellBytes))
  const id = arena.freeIds.pop() ?? arena.slabs.length
  assert(id < MAX_SLABS, 'an arena holds at most 64 GiB')
  const { bytes, view } = size.spare?.cells === cells ? size.spare : allocate(cells * cellBytes)
  size.spare = undefined
  const slab: Slab = { id, size: sizeAt, cellBytes, cells, bytes, view, used: 0, end: 0, free: 0, at: -1 }
  arena.slabs[id] = slab
  arena.heldBytes += bytes.length
  size.cells += cells
  open(size, slab)
  return slab
}

function dropSlab(arena: Arena, size: Size, slab: Slab): void {
  if (slab.bytes.length <= FIRST_SLAB_BYTES) size.spare = slab
  if (slab.at >= 0) close(size, slab)
  if (size.leaving === slab) size.leaving = undefined
  arena.slabs[slab.id] = undefined
  arena.freeIds.push(slab.id)
  arena.heldBytes -= slab.bytes.length
  size.cells -= slab.cells
}

/** Continues to empty a slab, or starts with one when too many cells are free. */
function leaveSparse(arena: Arena, size: Size): void {
  if (size.leaving === undefined) {
    const slab = size.cells - size.used > size.cells * MAX_FREE ? sparsest(size) : undefined
    // The other slabs must have space for all of its values.
    if (slab === undefined || size.cells - size.used < slab.cells) return
    close(size, slab)
    size.leaving = slab
    size.left = 0
  }
  leave(arena, size, size.leaving)
}

function leave(arena: Arena, size: Size, slab: Slab): void {
  let moves = MOVES
  for (let looks = LOOKS; looks > 0 && moves > 0 && size.leaving === slab; looks--) {
    const cell = size.left++
    const at = cell * slab.cellBytes
    const bytes = slab.view.getUint16(at + LENGTH_AT, true)
    if (bytes === 0) continue
    const slot = slab.view.getInt32(at, true)
    const place = takeCell(arena, slab.size)
    const to = slabAt(arena, place)
    slab.bytes.copy(to.bytes, (place & CELL_MASK) * to.cellBytes, at, at + HEADER_BYTES + bytes)
    arena.moved(slot, place)
    freeCell(arena, slab, cell)
    moves--
  }
}

/** Of a few slabs with free cells, the one with the smallest part in use. */
function sparsest(size: Size): Slab | undefined {
  const { open: slabs } = size
  let found: Slab | undefined
  for (let i = Math.min(CANDIDATES, slabs.length); i > 0; i--) {
    size.next = (size.next + 1) % slabs.length
    const slab = slabs[size.next]!
    if (found === undefined || slab.used * found.cells < found.used * slab.cells) found = slab
  }
  return found
}

// ------------------------------------------------------------------------------------------------ sizes

const sizeOf = (bytes: number): number => SIZE_OF_WORDS[(bytes + HEADER_BYTES + 3) >>> 2]!

/** Eight sizes for each doubling, in whole words. */
function cellSizes(): number[] {
  const most = (MAX_CELL_BYTES + HEADER_BYTES + 3) & ~3
  const sizes = [MIN_CELL_BYTES]
  for (let size = MIN_CELL_BYTES; size < most;) {
    size = Math.min(most, size + Math.max(4, 2 ** (Math.floor(Math.log2(size)) - 3)))
    sizes.push(size)
  }
  return sizes
}

function sizesByWords(): Uint8Array {
  const byWords = new Uint8Array(SIZES.at(-1)! / 4 + 1)
  let size = 0
  for (let words = 0; words < byWords.length; words++) {
    if (words * 4 > SIZES[size]!) size++
    byWords[words] = size
  }
  return byWords
}
