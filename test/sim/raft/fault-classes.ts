/**
 * Faults by class, as data: the seed turns each class on or off, and each has its own random stream and
 * interval.
 */
import { Stream } from '../../../runtime/testing/prng.ts'

export type FaultSource<F> = (stream: Stream, at: number) => F

export class FaultClasses<F extends { readonly at: number; readonly kind: string }> {
  readonly #seed: number
  readonly #swarm: Stream
  readonly #horizonMs: number
  readonly #isCalm: boolean
  readonly #faults: F[] = []

  /** @param calm the probability of a seed without faults. */
  constructor(seed: number, swarm: Stream, horizonMs: number, calm: number) {
    this.#seed = seed
    this.#swarm = swarm
    this.#horizonMs = horizonMs
    this.#isCalm = swarm.chance(calm)
  }

  /**
   * `on` is the probability of the class; its mean interval is random between the two bounds, in
   * milliseconds.
   */
  add(kind: F['kind'], on: number, minMs: number, maxMs: number, draw: FaultSource<F>): void {
    const meanMs = this.#swarm.scaled(minMs, maxMs)
    if (!this.#swarm.chance(on) || this.#isCalm) return
    const stream = new Stream(this.#seed, `faults:${kind}`)
    for (let at = stream.exponential(meanMs); at < this.#horizonMs; at += stream.exponential(meanMs)) {
      this.#faults.push(draw(stream, at))
    }
  }

  /** All faults, in the order of time. */
  get drawn(): readonly F[] {
    return this.#faults.sort((a, b) => a.at - b.at)
  }
}
