/**
 * The event loop of a process whose application blocks it for a fixed time in each pass.
 *
 * As in Node.js, a pass runs the timers that are due, then the results from the network and the disk, and then the
 * callbacks of `Clock.soon`. A callback that is added to the running phase, or to an earlier one, waits for the next
 * pass. So work that a node spreads over several passes is as slow here as in a real application.
 *
 * Applying writes also takes time here. Otherwise a node's time limit for applying would never run out.
 */
import type { Change } from '../../../../engine/plugin.ts'
import type { EventLoop, Phase } from '../../../../runtime/testing/process.ts'
import type { Simulation } from '../../../../runtime/testing/simulation.ts'
import type { LoopLimit } from './limits.ts'

const PHASES: readonly Phase[] = ['timers', 'arrivals', 'soon']

export class BusyLoop implements EventLoop {
  readonly #simulation: Simulation
  readonly #limit: LoopLimit
  readonly #waiting: Record<Phase, (() => void)[]> = { timers: [], arrivals: [], soon: [] }
  /** `draining`: the application has stopped its work, but callbacks still wait. */
  #state: 'busy' | 'draining' | 'idle' = 'busy'
  /** When the node will have applied what it was charged for. */
  #blockedUntilMs = 0

  constructor(simulation: Simulation, limit: LoopLimit) {
    this.#simulation = simulation
    this.#limit = limit
    simulation.after(limit.passMs, () => this.#beginPhase(0))
  }

  get blockedForMs(): number {
    return Math.max(0, this.#blockedUntilMs - this.#simulation.now)
  }

  add(phase: Phase, run: () => void): void {
    if (this.#state === 'idle') run()
    else this.#waiting[phase].push(run)
  }

  /** Lets the time pass that the node needs to apply these changes. */
  chargeFor(changes: readonly Pick<Change, 'valueBytes'>[]): void {
    if (this.#state !== 'busy') return
    const bytes = changes.reduce((sum, { valueBytes }) => sum + valueBytes, 0)
    const applyMs = (1000 * bytes) / this.#limit.appliedBytesPerSecond
    this.#blockedUntilMs = this.#simulation.now + this.blockedForMs + applyMs
  }

  /** The application stops its work. Once no callback waits, each further one runs as soon as it is due. */
  endSlowness(): void {
    this.#state = 'draining'
  }

  #beginPhase(position: number): void {
    const phase = PHASES[position]
    if (phase === undefined) this.#endPass()
    else this.#runEach(this.#waiting[phase].splice(0), () => this.#beginPhase(position + 1))
  }

  /** Gives each callback an event of its own, so that its promise callbacks run before the next callback. */
  #runEach(callbacks: (() => void)[], done: () => void): void {
    if (this.blockedForMs > 0)
      return void this.#simulation.after(this.blockedForMs, () => this.#runEach(callbacks, done))
    const run = callbacks.shift()
    if (run === undefined) return done()
    run()
    // Take two steps. A call of `Clock.soon` reaches this loop through an event, which must come before the next phase.
    this.#simulation.after(0, () => {
      if (callbacks.length > 0) this.#runEach(callbacks, done)
      else this.#simulation.after(0, () => this.#runEach(callbacks, done))
    })
  }

  #endPass(): void {
    if (this.#state === 'busy') this.#simulation.after(this.#limit.passMs, () => this.#beginPhase(0))
    else if (PHASES.some((phase) => this.#waiting[phase].length > 0)) this.#beginPhase(0)
    else this.#state = 'idle'
  }
}
