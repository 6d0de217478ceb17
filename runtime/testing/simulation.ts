/**
 * Provides simulated time, so that tests of a cluster need not wait for real timers and can be repeated exactly.
 *
 * Everything that happens later, such as a timer or the arrival of a message, is an event in one queue that is ordered
 * by time. `step` takes the earliest event, sets the time to that event's time, and runs it. For example, if the only
 * event is a timer in one hour, one step lets the hour pass.
 *
 * All promise callbacks that an event causes run before the next event. Nodes reach the outside only through objects
 * that are passed to them (clock, random numbers, network and disk), and tests pass simulated ones. So the same seed
 * gives the same run.
 */
import type { Clock } from '../../engine/ports.ts'
import { systemPorts } from '../system/system-ports.ts'
import { EventQueue, type QueuedEvent } from './event-queue.ts'
import { Stream } from './prng.ts'

/** A callback in the queue. It is due at the time `at`. The queue sets `sequence` to order events of equal time. */
export interface Event extends QueuedEvent {
  /** Undefined once the event was cancelled or has been processed. */
  run: (() => void) | undefined
}

/**
 * A positive delay is raised to at least this value. A smaller delay could be lost to floating-point rounding when it
 * is added to `now`. The timer would then fire without any time having passed, and code that sets a new timer for the
 * remaining delay would loop forever.
 */
const SHORTEST_MS = 1e-6

export class Simulation {
  readonly seed: number
  /** The clock of the simulation itself, for the network between nodes. */
  readonly clock: Clock
  /** The simulated time since the start, in fractional ms. Nodes do not see it, because each has its own clock. */
  now = 0
  /** Number of processed events. */
  events = 0
  readonly #settle: (done: () => void) => void
  readonly #queue = new EventQueue<Event>()

  /**
   * @param settle a function that calls `done` when all promise callbacks have run. By default it waits for the next
   * pass of the real event loop. Real I/O, such as a plugin that reads a file, can then progress between two events.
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

  /** Returns a seeded random generator for one purpose, such as `dns`. Drawing from it affects no other generator. */
  stream(purpose: string): Stream {
    return new Stream(this.seed, purpose)
  }

  /** Schedules `run` for `delayMs` from now. Pass the result to `callOff` to cancel it. */
  after(delayMs: number, run: () => void): Event {
    const event = { at: this.now + (delayMs > 0 ? Math.max(SHORTEST_MS, delayMs) : 0), sequence: 0, run }
    this.#queue.add(event)
    return event
  }

  /** Schedules `run` directly after the current event and its promise callbacks, ahead of the events from `after`. */
  ahead(run: () => void): void {
    this.#queue.addAhead({ at: this.now, sequence: 0, run })
  }

  /** The time of the next event, or undefined if there is none. Drops cancelled events from the front of the queue. */
  get nextAt(): number | undefined {
    let next = this.#queue.first
    while (next !== undefined && next.run === undefined) {
      this.#queue.next()
      next = this.#queue.first
    }
    return next?.at
  }

  /** Processes the next event and its promise callbacks. Returns false if there is no event. */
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

/** Cancels an event. It stays in the queue, and is dropped when it reaches the front. */
export function callOff(event: Event): void {
  event.run = undefined
}
