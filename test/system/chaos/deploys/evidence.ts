/** What a run of deploys has observed, and its judgement by the checkers of histories, locks and schedules. */
import { join } from 'node:path'
import { CoordinationChecker } from '../../../support/coordination/checker.ts'
import { FENCED, type Observation } from '../../../support/coordination/observations.ts'
import { ScheduleChecker } from '../../../support/coordination/schedule-checker.ts'
import type { ScheduleObservation } from '../../../support/coordination/schedule-observations.ts'
import { until } from '../../../support/until.ts'
import { checkHistory } from '../checker/checker.ts'
import type { Hashed } from '../history.ts'
import { readObservedHistories } from '../observed-changes.ts'
import { renumbered } from '../postgres/consecutive.ts'
import { EXPECTED, Recorder } from '../recorder.ts'
import type { Failure, Probed } from './application.ts'

/** What sessions, the lock and the schedule write. */
const FOREIGN_PREFIXES = ['sessions/', FENCED, 'schedules/', 'scheduled/']
/** The space and the slice of `coordination` take one each, and each of up to nine founders may raise the apply version. */
const KEYLESS_REVISIONS = 2 + 9
const OF_LOST_LOCKS: ReadonlySet<string> = new Set(['LOCK_LOST', 'GUARD_FAILED'])
/** Far longer than any step takes on an overloaded machine. */
const STEP_MS = 60_000

export class Evidence {
  /** For the data, the logs and the recorded changes of the pods. */
  readonly dir: string
  readonly violations: string[] = []
  readonly counts: Record<string, number> = {}
  readonly timesMs = { ready: [] as number[], stop: [] as number[], repair: [] as number[] }
  readonly recorder = new Recorder()
  /** Until a fault sets this, every failed request is a violation, except on a pod that was killed. */
  mayFail = false
  readonly #locks = new CoordinationChecker()
  readonly #schedule = new ScheduleChecker()
  readonly #sources: string[] = []
  readonly #hashes: Hashed[] = []
  readonly #clusterIds = new Set<string>()
  readonly #tell: (line: string) => void

  constructor(dir: string, tell: (line: string) => void) {
    this.dir = dir
    this.#tell = tell
  }

  violation(message: string): void {
    if (this.violations.push(message) === 1) this.#tell('the first violation')
  }

  count(what: string, by = 1): void {
    this.counts[what] = (this.counts[what] ?? 0) + by
  }

  failed(what: string, { code, message }: Failure, wasKilled = false): void {
    this.count(`failed with ${code}`)
    if (!(this.mayFail || wasKilled) || !(EXPECTED.has(code) || OF_LOST_LOCKS.has(code)))
      this.violation(`${what} has failed, and no fault explains it: ${code} ${message}`)
  }

  /** Rejects if the condition stays false, and at once after a violation. */
  async until(what: string, condition: () => unknown, withinMs = STEP_MS): Promise<void> {
    await until(what, () => this.violations.length > 0 || condition(), withinMs)
    if (this.violations.length > 0) throw new Error(`the run has ended while it waited until ${what}`)
  }

  /** Returns the file in which that process records its changes. */
  addSource(source: string): string {
    this.#sources.push(source)
    return this.#changesFile(source)
  }

  observeLock(observation: Observation): void {
    this.#locks.observe(observation)
  }

  observeRun(observation: ScheduleObservation): void {
    if (observation.kind === 'started') this.count('runs')
    this.#schedule.observe(observation)
  }

  observeProbe(source: string, { clusterId, ready, stateHash }: Probed): void {
    if (ready) this.#hashes.push({ source, ...stateHash })
    if (clusterId === '' || this.#clusterIds.has(clusterId)) return
    if (this.#clusterIds.add(clusterId).size > 1)
      this.violation(`${source} is in another cluster: ${[...this.#clusterIds].join(', ')}`)
  }

  /** @param alive the processes that still run, and whose jobs have been stopped. */
  async requireOwedRuns(alive: readonly string[]): Promise<void> {
    const findMissed = (): Error | undefined => this.#schedule.findMissed(alive)
    try {
      await this.until('every planned time has started', () => findMissed() === undefined)
    } catch (error) {
      throw findMissed() ?? error
    }
  }

  /** To be called when all pods have ended. */
  async judge(): Promise<void> {
    const histories = await Promise.all(
      this.#sources.map((source) => readObservedHistories(source, this.#changesFile(source))),
    )
    // A cluster that was founded with autopilot takes its first revision from the clock, but the checker counts from 1.
    const observed = { operations: this.recorder.operations, histories: histories.flat() }
    const skipped = Math.min(...observed.histories.map(({ changes }) => changes[0]?.revision ?? Infinity)) - 1
    const problems = checkHistory({
      keylessRevisions: KEYLESS_REVISIONS,
      foreignPrefixes: FOREIGN_PREFIXES,
      ...renumbered(observed, (revision) => Math.max(0, revision - skipped)),
      hashes: this.#hashes,
    })
    for (const { rule, message, evidence } of problems)
      this.violation(`${rule}: ${message} ${JSON.stringify(evidence).slice(0, 1000)}`)
    for (const checker of [this.#locks, this.#schedule]) {
      try {
        checker.check(true)
      } catch (error) {
        this.violation((error as Error).message)
      }
    }
  }

  #changesFile(source: string): string {
    return join(this.dir, `${source}.changes`)
  }
}
