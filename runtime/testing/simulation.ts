/**
 * A discrete event simulation: processes one event after another, in the order of simulated time.
 *
 * All promise callbacks that an event causes run before the next event. Nodes interact with the outside only through
 * their ports, so the same seed always gives the same run.
 */
import type { Clock } from '../../engine/ports.ts'
import { systemPorts } from '../system/system-ports.ts'
import { EventQueue, type QueuedEvent } from './event-queue.ts'
import { Stream } from './prng.ts'

export interface Event extends QueuedEvent {
  /** Undefined: the event was cancelled, or has been processed. */
  run: (() => void) | undefined
}

/**
 * Shortest delay of a timer. A shorter one is lost when it is added to the time, and code that sets the rest of a delay
 * again would do so for ever.
 */
const SHORTEST_MS = 1e-6

export class Simulation {
  readonly seed: number
  /** The clock of the simulation itself, for the network between nodes. */
  readonly clock: Clock
  /** Simulated milliseconds since the start, fractional. Nodes do not see it: each has its own clock. */
  now = 0
  /** Number of processed events. */
  events = 0
  readonly #settle: (done: () => void) => void
  readonly #queue = new EventQueue<Event>()

  /**
   * @param settle calls back when all microtasks have run. By default in the next macrotask, so that real I/O, such as a
   *   plugin that reads a file, makes progress between two events.
   */
  constructor(seed: number, settle: (done: () => void) => void = (done) => systemPorts.clock.soon(done)) {
    this.seed = seed
    this.#settle = settle
    this.clock = {
      monotonicMs: () => this.now,
      wallMs: () => this.now,
      after: (delayMs, run) => this.after(delayMs, run),
      cancel: (timer) => callOff(timer as Event),
      soon: (run) => void this.after(0, run),
      endOfTick: (run) => this.ahead(run),
    }
  }

  /** The random numbers for one purpose, independent of all others. */
  stream(purpose: string): Stream {
    return new Stream(this.seed, purpose)
  }

  after(delayMs: number, run: () => void): Event {
    const event = { at: this.now + (delayMs > 0 ? Math.max(SHORTEST_MS, delayMs) : 0), sequence: 0, run }
    this.#queue.add(event)
    return event
  }

  /** Continues the current event: `run` is called after its promise callbacks, before all other events. */
  ahead(run: () => void): void {
    this.#queue.addAhead({ at: this.now, sequence: 0, run })
  }

  /** Time of the next event; undefined if there is none. */
  get nextAt(): number | undefined {
    let next = this.#queue.first
    while (next !== undefined && next.run === undefined) {
      this.#queue.next()
      next = this.#queue.first
    }
    return next?.at
  }

  /** Processes the next event and its promise callbacks. False if there is none. */
  async step(): Promise<boolean> {
    if (this.nextAt === undefined) return false
    const event = this.#queue.next()!
    const run = event.run!
    event.run = undefined
    this.now = event.at
    this.events++
    run()
    await this.settled()
    return true
  }

  /** Resolves when all promise callbacks of the last event have run. */
  settled(): Promise<void> {
    return new Promise(this.#settle)
  }
}

export function callOff(event: Event): void {
  event.run = undefined
}
