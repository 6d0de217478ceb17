/**
 * An application in a separate process, which watches the nodes for the whole run. It sometimes changes the
 * node, and sometimes reads nothing for some seconds.
 */
import { ConcordError } from '../../../../core/errors.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { Application } from '../../../support/watches/application.ts'
import { seenOf } from '../../../support/watches/change-history.ts'
import type { WatchPlan } from '../../../support/watches/watch-plan.ts'
import { pause } from '../node-cluster.ts'
import { heldOf } from '../history.ts'
import type { WatchEvent, WatchRecord } from './watch-record.ts'
import { WATCH_TRANSPORTS, type Watched } from './watch-transports.ts'

/** Permanent errors of a watch, whose text must say how to continue. */
const LASTING: ReadonlySet<string> = new Set([
  'COMPACTED',
  'REVISION_UNKNOWN',
  'INVALID_ARGUMENT',
  'FORBIDDEN',
])

export interface WatcherOptions {
  readonly name: string
  readonly way: string
  readonly plan: WatchPlan
  readonly random: Stream
  readonly targets: () => readonly Watched[]
}

export class Watcher {
  readonly #options: WatcherOptions
  readonly #application: Application
  readonly #heard: WatchEvent[] = []
  readonly #stop = new AbortController()
  #isHurried = false
  /** The number of pauses without reading. */
  rests = 0

  constructor(options: WatcherOptions) {
    this.#options = options
    this.#application = new Application(options.plan)
  }

  /** Runs until it is stopped. */
  async run(): Promise<void> {
    const { random } = this.#options
    while (!this.#stop.signal.aborted) {
      await this.#watch()
      await pause(random.between(10, 300))
    }
  }

  /** Reads without pauses from now on. */
  hurry(): void {
    this.#isHurried = true
  }

  get position(): number {
    return this.#application.position ?? 0
  }

  stop(): void {
    this.#stop.abort()
  }

  record(isWhole: boolean): WatchRecord {
    return { name: this.#options.name, plan: this.#options.plan, events: this.#heard, isWhole }
  }

  async #watch(): Promise<void> {
    const { random, targets, way } = this.#options
    const all = targets()
    const forMs = Math.round(random.scaled(500, 20_000))
    const signal = AbortSignal.any([this.#stop.signal, AbortSignal.timeout(forMs)])
    this.#heard.push({ kind: 'begins' })
    try {
      for await (const received of WATCH_TRANSPORTS[way]!(
        random.pick(all),
        this.#application.begin(),
        signal,
        all,
      )) {
        if (signal.aborted) return
        const batch = seenOf(received, (value) => String(heldOf(value)))
        this.#heard.push({ kind: 'batch', batch })
        this.#application.receive(batch)
        if (this.#isHurried || !random.chance(0.002)) continue
        this.rests++
        await pause(random.between(1000, 8000))
      }
    } catch (error) {
      if (!ConcordError.is(error) || signal.aborted || !LASTING.has(error.code)) return
      const { code, message: text } = error
      this.#heard.push({ kind: 'refused', code, text })
      this.#application.followAdvice(text)
    }
  }
}
