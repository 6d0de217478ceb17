/** Judges which planned times have started, and the overlap and the guards of their runs. */
import { Violation } from '../../sim/raft/invariants.ts'
import { CoordinationChecker } from './checker.ts'
import { type Passed, SCHEDULE, type ScheduleObservation } from './schedule-observations.ts'

const textOf = (timeMs: number): string => new Date(timeMs).toISOString()

export class ScheduleChecker {
  /** The applications that have started each planned time. */
  readonly #starts = new Map<number, string[]>()
  readonly #mutex = new CoordinationChecker()
  readonly #claimed = new Set<number>()
  /** The latest report of each application, and that of its stop. */
  readonly #passed = new Map<string, Passed>()
  readonly #passedAtStop = new Map<string, Passed>()

  observe(observation: ScheduleObservation): void {
    if (observation.kind === 'held' || observation.kind === 'applied') this.#mutex.observe(observation)
    else if (observation.kind === 'claimed') this.#claimed.add(observation.plannedMs)
    else if (observation.kind === 'started') {
      const { plannedMs, runner } = observation
      this.#starts.set(plannedMs, [...(this.#starts.get(plannedMs) ?? []), runner])
    } else (observation.isAtStop ? this.#passedAtStop : this.#passed).set(observation.runner, observation)
  }

  /**
   * @param hasSoundClocks false if a machine has slept or a wall clock was set. Only the overlap in real time depends on it.
   * @throws Violation
   */
  check(hasSoundClocks: boolean): void {
    for (const [plannedMs, runners] of this.#starts) {
      if (runners.length > 1)
        throw new Violation('no planned time starts twice', `${textOf(plannedMs)}: ${runners.join(', ')}`)
      if (plannedMs % SCHEDULE.periodMs !== 0)
        throw new Violation('a run has a planned time', textOf(plannedMs))
    }
    this.#mutex.check(hasSoundClocks)
  }

  /**
   * A planned time is owed if it has passed on the clock of an application that reached a quorum afterwards. An application
   * that has ended excuses one, which it has claimed without calling the job. For clocks that were not set.
   *
   * @param alive the applications that still run, and have reported their stop.
   * @returns the violation if owed times have not started yet.
   */
  findMissed(alive: readonly string[]): Violation | undefined {
    const missed = new Set<number>()
    const { periodMs } = SCHEDULE
    for (const [runner, latest] of this.#passed) {
      const { sinceMs, untilMs } = (alive.includes(runner) && this.#passedAtStop.get(runner)) || latest
      for (
        let timeMs = (Math.floor(sinceMs / periodMs) + 1) * periodMs;
        timeMs <= untilMs;
        timeMs += periodMs
      )
        if (!this.#starts.has(timeMs)) missed.add(timeMs)
    }
    const ended = [...this.#passed.keys()].filter((runner) => !alive.includes(runner)).length
    const unclaimed = [...missed].filter((timeMs) => !this.#claimed.has(timeMs))
    if (unclaimed.length === 0 && missed.size <= ended) return undefined
    const text =
      unclaimed.length > 0
        ? `never claimed: ${unclaimed.map(textOf).join(', ')}`
        : `claimed and not started, although only ${ended} applications have ended: ${[...missed].map(textOf).join(', ')}`
    return new Violation('no planned time is missed', text)
  }
}
