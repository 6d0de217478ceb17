/**
 * Slabs that a `Writer` fills again and again: fresh memory costs a page fault for each 4 KiB, and garbage collections.
 *
 * Code that is given a view of a slab may use it until it returns. To use it longer, it calls `holdSlab`, or copies it
 * if it cannot tell for how long. A slab is reused when all its holds are released. One that is never released is left
 * to the garbage collector, so a forgotten release costs only time. A forgotten hold is a bug, which is made visible:
 * slabs are overwritten with invalid bytes before they are reused.
 */

/** Ends a hold. Further calls have no effect. */
export type Release = () => void

interface Slab {
  readonly memory: Buffer
  holds: number
  /** Its pool's set of slabs whose last hold was released. */
  readonly released: Set<Slab>
}

/** Not a valid length, version or tag in any format. */
const INVALID_BYTE = 0xff

const slabs = new WeakMap<ArrayBufferLike, Slab>()

const NOT_HELD: Release = () => {}

/** Keeps `view` valid until the release. Has no effect on memory that is not from a pool. */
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
  readonly #released = new Set<Slab>()
  readonly #free: Slab[] = []
  /** Ends the writer's hold on the slab that it fills. */
  #releaseCurrent = NOT_HELD

  /** @param maxFree most slabs that wait to be reused. */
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

  /** Takes back the slabs without holds. Until this call their views stay valid, so it must not interrupt their users. */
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
