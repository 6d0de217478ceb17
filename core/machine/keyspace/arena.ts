/**
 * Stores the bytes of small values outside V8's heap, so that the garbage collector neither visits nor moves them. A
 * new value of about the same size overwrites the old one in place. docs/decisions/0004-values-outside-of-the-heap.md
 * has the reasons and the measurements.
 *
 * Terms:
 * - A slab is one `Buffer`, divided into cells of equal size. A cell holds one value, behind a short header.
 * - A value gets the smallest cell size that fits. For example, 100 bytes and the header go into a cell of 112 bytes.
 * - A place is the address of a cell: the id of its slab and its number in that slab, packed into 32 bits.
 * - A slot is the number of a key's row in columns.ts, which owns the arena. The row stores the place of the value.
 *
 * Freed cells are reused, and empty slabs are released. But after many deletions, a few values could keep many slabs
 * alive. So when more than a quarter of the cells of one size are free, a sparse slab is emptied: each `release` moves
 * a few of its values to other slabs. This keeps memory use near the size of the live data. A cell's header holds its
 * slot, so the arena can tell its owner which row has a new place.
 *
 * Cells are overwritten and moved, so no view of a slab's bytes may be handed to code outside core/machine.
 */
import { assert } from '../../base/assert.ts'

/** A cell's header is the slot (4 bytes) and the length of the value (2 bytes). The length is 0 in a free cell. */
const HEADER_BYTES = 6
const LENGTH_AT = 4

/** The largest value that a cell can hold. Larger values are stored outside the arena. */
export const MAX_CELL_BYTES = 32 * 1024

const MIN_CELL_BYTES = 16
const FIRST_SLAB_BYTES = 4 * 1024
const SLAB_BYTES = 256 * 1024
/** How many low bits of a place hold the cell's number. That is enough for the largest slab of the smallest cells. */
const CELL_BITS = 14
const CELL_MASK = (1 << CELL_BITS) - 1
/** The highest slab id is left unused, so that a place never has all 32 bits set, which would be -1. */
const MAX_SLABS = 2 ** (32 - CELL_BITS) - 1
/**
 * A new slab gets this fraction of the memory that its cell size already has. The result is clamped between
 * `FIRST_SLAB_BYTES` and `SLAB_BYTES`.
 */
const GROWTH = 0.25
/** If more than this fraction of the cells of one size are free, a slab of that size is emptied. */
const MAX_FREE = 0.25
/**
 * The maximum number of values that one `release` moves. At least 4 are needed to keep up with the releases, and the
 * rest is a margin:
 * 1. `MAX_FREE` allows 1 free cell for every 3 used cells.
 * 2. Releasing 3 values frees 3 cells, and lowers that allowance by 1. So 4 free cells have to go.
 * 3. Emptying a slab that is three quarters full removes 1 free cell for every 3 moves.
 * 4. So 3 releases need 12 moves, which is 4 for each release.
 */
const MOVES = 8
/** The maximum number of cells, used or free, that one `release` examines in the slab that is being emptied. */
const LOOKS = 64
/** Number of slabs that are examined to find a sparse one. */
const CANDIDATES = 8

/** The cell sizes in bytes, including the header. */
const SIZES = cellSizes()
/** Element n is the index in `SIZES` of the smallest cell that holds n words of 4 bytes. */
const SIZE_OF_WORDS = sizesByWords()

export interface Slab {
  readonly id: number
  /** The index of the slab's cell size, in `SIZES` and in `Arena.sizes`. */
  readonly size: number
  readonly cellBytes: number
  readonly cells: number
  readonly bytes: Buffer
  readonly view: DataView
  used: number
  /** Cells from here on have never been used. */
  end: number
  /**
   * The start of a linked list of freed cells: the number of the first one plus 1, or 0 if the list is empty. Each
   * freed cell stores the next link where its slot used to be.
   */
  free: number
  /** The slab's index in `Size.open`. It is -1 if the slab is full or is being emptied. */
  at: number
}

/** The slabs that have one cell size. `cells` and `used` count the cells of all these slabs. */
interface Size {
  cells: number
  used: number
  /** Slabs with free cells; new values go into the last one. */
  readonly open: Slab[]
  /** The slab that is being emptied. */
  leaving: Slab | undefined
  /** The number of the next cell to examine in `leaving`. */
  left: number
  /** Index of the first candidate in the next search for a sparse slab. */
  next: number
  /**
   * An empty slab of at most `FIRST_SLAB_BYTES`, whose memory is kept for the next slab. Otherwise a single value that
   * comes and goes, such as a message in a queue, would allocate a slab each time.
   */
  spare: Slab | undefined
}

export interface Arena {
  readonly slabs: (Slab | undefined)[]
  readonly freeIds: number[]
  readonly sizes: Size[]
  /** Tells the owner that the value of `slot` has moved to a new `place`. */
  readonly moved: (slot: number, place: number) => void
  /** The size of all slabs, not counting spares. */
  heldBytes: number
  /** The size of all stored values. */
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

/**
 * Copies the value of a slot into a free cell, and returns the cell's place, which is never -1. Any later `release` may
 * move the value, and then reports the new place through `moved`.
 */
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

/** Takes a cell of the size `SIZES[sizeAt]`, and returns its place. Within a slab, freed cells are used first. */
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

/** Puts a cell on its slab's list of freed cells, or drops the slab if this was its last value. */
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

/** Removes a slab from `size.open`, so that it gets no new values. The last slab of that list fills the gap. */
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

/**
 * Moves a few values out of the slab that is being emptied. If no slab is being emptied and too many cells are free,
 * first chooses a sparse slab to empty.
 */
function leaveSparse(arena: Arena, size: Size): void {
  if (size.leaving === undefined) {
    const slab = size.cells - size.used > size.cells * MAX_FREE ? sparsest(size) : undefined
    // The free cells of the other slabs must be able to take this slab's values. Adding this slab's own free cells to
    // both sides gives the test below: all free cells together must be at least `slab.cells`.
    if (slab === undefined || size.cells - size.used < slab.cells) return
    close(size, slab)
    size.leaving = slab
    size.left = 0
  }
  leave(arena, size, size.leaving)
}

/** Moves up to `MOVES` values to other slabs. Moving the last value drops the slab, which clears `size.leaving`. */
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

/** Examines the next `CANDIDATES` slabs with free cells, and returns the one with the smallest fraction in use. */
function sparsest(size: Size): Slab | undefined {
  const { open: slabs } = size
  let sparsestSlab: Slab | undefined
  for (let i = Math.min(CANDIDATES, slabs.length); i > 0; i--) {
    size.next = (size.next + 1) % slabs.length
    const slab = slabs[size.next]!
    if (sparsestSlab === undefined || slab.used * sparsestSlab.cells < sparsestSlab.used * slab.cells)
      sparsestSlab = slab
  }
  return sparsestSlab
}

// ------------------------------------------------------------------------------------------------ sizes

/** Returns the index in `SIZES` of the smallest cell that holds a value of this many bytes and the header. */
const sizeOf = (bytes: number): number => SIZE_OF_WORDS[(bytes + HEADER_BYTES + 3) >>> 2]!

/**
 * Lists the cell sizes, which are multiples of 4 bytes. From 32 bytes on there are eight sizes for each doubling, so
 * each size is at most an eighth larger than the one before.
 */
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
