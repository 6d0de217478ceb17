/**
 * Lets a `Writer` reuse its memory. A writer encodes messages into large buffers, called slabs, and hands out each
 * message as a view of a slab. Allocating a fresh slab each time is slow, because fresh memory costs a page fault for
 * each 4 KiB and causes garbage collections. So a node encodes its commands into slabs from a `SlabPool`.
 *
 * The pool keeps a reference count for each slab, and calls each reference a hold. It reuses a slab only after the last
 * hold is released. Code that is given a view of a slab must follow these rules:
 * - It may use the view until it returns, without a hold.
 * - To use the view for longer, it calls `holdSlab`, and releases the hold when it has finished.
 * - If it cannot tell for how long it needs the bytes, it copies them.
 *
 * A forgotten release costs only time, because the slab is then left to the garbage collector. A forgotten hold is a
 * bug. To make that bug visible, a slab is overwritten with invalid bytes before it is reused.
 */

/** Ends a hold. Further calls have no effect. */
export type Release = () => void

interface Slab {
  readonly memory: Buffer
  holds: number
  /** The set `#released` of the slab's pool. The slab is added to it when its last hold is released. */
  readonly released: Set<Slab>
}

/** Fills a slab before it is reused. A run of these bytes is neither a valid varint nor an encoded value. */
const INVALID_BYTE = 0xff

/** Finds the slab behind a view, by the `ArrayBuffer` that they share. */
const slabs = new WeakMap<ArrayBufferLike, Slab>()

const NOT_HELD: Release = () => {}

/** Keeps `view` valid until the returned function is called. Has no effect on memory that is not from a pool. */
export function holdSlab(view: Uint8Array): Release {
  let slab = slabs.get(view.buffer)
  if (slab === undefined) return NOT_HELD
  slab.holds++
  return () => {
    if (slab !== undefined && --slab.holds === 0) slab.released.add(slab)
    slab = undefined
  }
}

/** Whether the memory of `view` is from a pool, and so will be overwritten. */
export const isPooled = (view: Uint8Array): boolean => slabs.has(view.buffer)

/** The slabs of one writer. */
export class SlabPool {
  readonly slabBytes: number
  readonly #maxFree: number
  /** The slabs whose last hold was released since the last `recycle`. A slab in here may have been held again. */
  readonly #released = new Set<Slab>()
  /** The slabs that are ready for reuse. There are at most `#maxFree`. */
  readonly #free: Slab[] = []
  /** Ends the writer's hold on the slab that it fills. */
  #releaseCurrent = NOT_HELD

  /** @param maxFree how many slabs may wait for reuse. Further ones are left to the garbage collector. */
  constructor(slabBytes: number, maxFree: number) {
    this.slabBytes = slabBytes
    this.#maxFree = maxFree
  }

  /** The writer's next slab. The writer holds it until it asks for another one. */
  next(): Buffer {
    const slab = this.#free.pop() ?? this.#create()
    this.#releaseCurrent()
    this.#releaseCurrent = holdSlab(slab.memory)
    return slab.memory
  }

  #create(): Slab {
    const slab = { memory: Buffer.allocUnsafeSlow(this.slabBytes), holds: 0, released: this.#released }
    slabs.set(slab.memory.buffer, slab)
    return slab
  }

  /**
   * Overwrites the slabs that have no holds left, and makes them available to `next`, until `#maxFree` slabs are free.
   * Views of a released slab stay valid until this call. So do not call it while code further up the stack may be using
   * a view without a hold.
   */
  recycle(): void {
    if (this.#released.size === 0) return
    for (const slab of this.#released) {
      if (slab.holds > 0 || this.#free.length >= this.#maxFree) continue
      slab.memory.fill(INVALID_BYTE)
      this.#free.push(slab)
    }
    this.#released.clear()
  }
}
