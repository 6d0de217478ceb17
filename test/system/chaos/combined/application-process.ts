/** A process of the combined workload (application.ts), from the outside and under a watchdog. */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import type { Observation } from '../../../support/coordination/observations.ts'
import type { ScheduleObservation } from '../../../support/coordination/schedule-observations.ts'
import { childEnvironment } from '../process.ts'
import { STOPPED_MS, watchEventLoop } from '../watchdog.ts'
import type { Command, Orders, Report } from './application.ts'

const SCRIPT = join(import.meta.dirname, 'application.ts')

export class ApplicationProcess {
  /** Resolves when the workload has begun, or the process has ended. */
  readonly ready: Promise<void>
  counts: Readonly<Record<string, number>> = {}
  /** Another process of the run, or this one itself, has the order to kill it. */
  mayBeKilled = false
  readonly ended: Promise<void>
  readonly #child: ChildProcess
  #answered = Promise.withResolvers<void>()
  #isPaused = false
  #signal: NodeJS.Signals | undefined

  /** @param records the directory for its log. */
  constructor(
    orders: Orders,
    records: string,
    onViolation: (message: string) => void,
    onObservation: (observation: Observation) => void,
    onSchedule: (observation: ScheduleObservation) => void,
  ) {
    const violation = (message: string): void => onViolation(`${orders.name}: ${message}`)
    const log = openSync(join(records, `${orders.name}.log`), 'a')
    const child = spawn(process.execPath, [SCRIPT, JSON.stringify(orders)], {
      stdio: ['ignore', log, log, 'ipc'],
      env: childEnvironment(records),
    })
    closeSync(log)
    this.#child = child
    child.on('message', (report: Report) => {
      if (report.kind === 'counts') this.counts = report.counts
      else if (report.kind === 'observation') onObservation(report.observation)
      else if (report.kind === 'schedule') onSchedule(report.observation)
      else if (report.kind === 'violation') violation(report.message)
      else if (report.kind === 'ready' || report.kind === 'done') this.#answered.resolve()
    })
    this.ended = new Promise((resolve) => {
      child.once('exit', (code, signal) => {
        const isKilled = this.#signal === 'SIGKILL' || (this.mayBeKilled && signal === 'SIGKILL')
        const isExpected = isKilled || (this.#signal === 'SIGTERM' && code === 0)
        if (!isExpected) violation(`the process has ended: ${code ?? signal}`)
        resolve()
      })
    })
    this.ready = Promise.race([this.#answered.promise, this.ended])
    watchEventLoop(
      child,
      () => this.#isPaused,
      () => {
        violation(`the event loop has not turned for ${STOPPED_MS} ms`)
        void this.end('SIGKILL')
      },
    )
  }

  get pid(): number {
    return this.#child.pid!
  }

  /** Resolves when it has done that, or has ended. */
  ask(command: Command): Promise<void> {
    this.#answered = Promise.withResolvers()
    this.#child.send(command, () => {})
    return Promise.race([this.#answered.promise, this.ended])
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused
    this.#child.kill(isPaused ? 'SIGSTOP' : 'SIGCONT')
  }

  end(signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    this.#signal = signal
    this.#child.kill(signal)
    return this.ended
  }
}
