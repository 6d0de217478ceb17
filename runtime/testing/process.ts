/**
 * Lets a test kill or pause one node, although all simulated nodes run in the same real process.
 *
 * A simulated node does its work in callbacks: its timers fire, and results arrive from the network and the disk. Each
 * such event passes through the node's `SimulatedProcess`, which decides whether the callback runs.
 *
 * - If the process is alive and not paused, the callback runs at once.
 * - If the process was killed, the callback is dropped. So the node simply stops, without any cleanup.
 * - If the process is paused, as by SIGSTOP or a blocked event loop, the callback waits. When the process resumes, the
 *   waiting callbacks run in the order of a real event loop: timers first, then network and disk.
 * - If a test has given the process an `EventLoop`, that loop decides when the callback runs.
 */
import type { Clock, Entropy } from '../../engine/ports.ts'
import { type Clocks, readClocks } from './clocks.ts'
import type { Stream } from './prng.ts'
import { type Event, type Simulation, callOff } from './simulation.ts'

/** The phases of a pass of the event loop: timers, then network and disk, then the callbacks of `Clock.soon`. */
export type Phase = 'timers' | 'arrivals' | 'soon'

/** An event loop whose passes take time. */
export interface EventLoop {
  /** How much longer the present work blocks the loop. The clocks of the process show the time at the end of that work. */
  readonly blockedForMs: number
  /** Calls `run` when the loop next reaches this phase. */
  add(phase: Phase, run: () => void): void
}

export class SimulatedProcess {
  /** The time and the timers for the node in this process. */
  readonly clock: Clock
  /** Random numbers and ids for the node. They come from a seeded generator, so a run can be repeated. */
  readonly entropy: Entropy
  isAlive = true
  isPaused = false
  /** Without a loop, each callback runs as soon as it is due, and takes no time. */
  loop: EventLoop | undefined
  readonly #simulation: Simulation
  /** The callbacks of timers that became due during a pause. */
  #timers: (() => void)[] = []
  /** All other callbacks that became due during a pause. */
  #arrivals: (() => void)[] = []

  /**
   * @param clocks the clocks of the simulated computer, which can differ from the time of the simulation.
   * @param chance the seeded random numbers behind `entropy`.
   */
  constructor(simulation: Simulation, clocks: Clocks, chance: Stream) {
    this.#simulation = simulation
    this.clock = this.#clockOver(clocks)
    this.entropy = { random: () => chance.float(), id: () => idFrom(chance) }
  }

  kill(): void {
    this.isAlive = false
  }

  pause(): void {
    this.isPaused = true
  }

  /** Ends a pause. Each waiting callback becomes an event of its own, so its promise callbacks run before the next. */
  resume(): void {
    this.isPaused = false
    for (const run of [...this.#timers.splice(0), ...this.#arrivals.splice(0)]) {
      this.#simulation.after(0, () => this.#meet(run, this.#arrivals))
    }
  }

  /** Delivers an event to the process. `run` is called now, or after a pause, or never if the process was killed. */
  reach(run: () => void): void {
    this.#enter('arrivals', run)
  }

  #enter(phase: Phase, run: () => void): void {
    const waiting = phase === 'timers' ? this.#timers : this.#arrivals
    if (this.loop === undefined) this.#meet(run, waiting)
    else this.loop.add(phase, () => this.#meet(run, waiting))
  }

  /** Calls `run`, or adds it to `waiting` if the process is paused, or drops it if the process was killed. */
  #meet(run: () => void, waiting: (() => void)[]): void {
    if (!this.isAlive) return
    if (this.isPaused) waiting.push(run)
    else run()
  }

  #clockOver(clocks: Clocks): Clock {
    const simulation = this.#simulation
    const blockedForMs = (): number => this.loop?.blockedForMs ?? 0
    return {
      monotonicMs: () => readClocks(clocks, simulation.now + blockedForMs()).monotonicMs,
      wallMs: () => readClocks(clocks, simulation.now + blockedForMs()).wallMs,
      after: (delayMs, run): SimulatedTimer => {
        const fire = (): void => {
          timer.run?.()
          timer.run = undefined
        }
        // The delay is measured on this computer's clock, which runs `rate` times as fast as the simulation's time.
        const event = simulation.after(blockedForMs() + delayMs / clocks.rate, () =>
          this.#enter('timers', fire),
        )
        const timer: SimulatedTimer = { event, run }
        return timer
      },
      cancel: (timer) => {
        if (timer === undefined) return
        const { event } = timer as SimulatedTimer
        callOff(event)
        // Cancelling the event is not enough. The timer may have become due during a pause, and be waiting in
        // `#timers`. Without its callback, it will do nothing when the process resumes.
        ;(timer as SimulatedTimer).run = undefined
      },
      soon: (run) => void simulation.after(0, () => this.#enter('soon', run)),
      endOfTick: (run) => simulation.ahead(() => this.#meet(run, this.#arrivals)),
    }
  }
}

interface SimulatedTimer {
  /** The event in the simulation at which the timer becomes due. */
  readonly event: Event
  /** Undefined once the timer has fired or was cancelled. */
  run: (() => void) | undefined
}

const LETTERS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'

/** Returns a random id of 21 URL-safe characters. */
function idFrom(chance: Stream): string {
  let id = ''
  for (let at = 0; at < 21; at++) id += LETTERS[chance.below(64)]
  return id
}
