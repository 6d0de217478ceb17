/**
 * The metrics of one node: counts events, polls other figures in the background, and writes a page on request. All
 * state belongs to the node, so another copy of this module in the process does not affect it.
 */
import type { Context, DeclaredMetric, Status, Timer } from '../../engine/plugin.ts'
import type { EventStream } from '../event-stream/index.ts'
import { Calls } from './calls.ts'
import { Clients } from './clients.ts'
import { type Sources, writeCurrent } from './current-page.ts'
import { EventLoopDelay, ROTATE_MS } from './event-loop-delay.ts'
import { MemberStates } from './member-states.ts'
import { NodeEvents, PluginEvents } from './node-events.ts'
import type { Names, PrometheusConfig } from './options.ts'
import { Page, type Format } from './page.ts'
import { withoutCollisions, writePluginMetrics } from './plugin-metrics.ts'
import { ProcessMetrics } from './process-metrics.ts'
import { RecentQuantiles, WINDOW_MS } from './recent.ts'
import { writeSeed } from './seed-page.ts'

/** Interval for polling figures that take too long for a scrape. */
const POLL_MS = 10_000

/** Delay of an additional poll after a start, or a change of the leader: until then, connections may be missing. */
const SETTLE_MS = 1000

/** Number of samples written in one turn of the event loop, which takes a few hundred microseconds. */
const SAMPLES_PER_TURN = 250

const NO_WATCHES = { watches: 0, historyLeft: 1, changes: 0, lagRevisions: 0 }

export class Exporter {
  readonly #ctx: Context
  readonly #config: PrometheusConfig
  readonly #calls: Calls
  readonly #clients: Clients
  readonly #events: NodeEvents
  readonly #safety: PluginEvents
  readonly #recent: RecentQuantiles
  readonly #members: MemberStates
  readonly #process = new ProcessMetrics()
  readonly #eventLoop: EventLoopDelay
  readonly #watches: EventStream | undefined
  readonly #timers = new Map<() => unknown, Timer>()
  #pluginMetrics: readonly DeclaredMetric[]
  #earlyPoll: Timer | undefined
  #status: Pick<Status, 'version' | 'clusterId' | 'plugins'> = { version: '', clusterId: '', plugins: [] }

  constructor(ctx: Context, config: PrometheusConfig) {
    this.#ctx = ctx
    this.#config = config
    this.#clients = new Clients(ctx)
    this.#calls = new Calls(ctx, (code) => this.#clients.watchEnded(code))
    this.#events = new NodeEvents(ctx, config.names !== 'current')
    this.#safety = new PluginEvents(ctx)
    this.#members = new MemberStates(ctx)
    this.#recent = new RecentQuantiles([
      ...this.#calls.all.flatMap(({ ok, error }) => [ok, error]),
      ...this.#events.applied.values(),
    ])
    this.#pluginMetrics = ctx.metrics.subscribe()
    this.#watches = ctx.plugin('event-stream', { optional: true })
    this.#eventLoop = new EventLoopDelay(ctx.clock)
    ctx.telemetry.on('node.stall', ({ durationMs }) => this.#eventLoop.noteDelay(durationMs))
  }

  /** Called when the node is ready. */
  async start(): Promise<void> {
    this.#pluginMetrics = withoutCollisions(this.#pluginMetrics, this.#ctx.log)
    await this.#pollStatus()
    void this.#poll()
    this.#every(POLL_MS, () => this.#poll())
    this.#pollSoon()
    this.#ctx.telemetry.on('state.change', ({ leader }) => {
      if (leader !== null) this.#pollSoon()
    })
    this.#every(ROTATE_MS, () => this.#eventLoop.rotate())
    this.#every(WINDOW_MS, () => this.#recent.rotate())
  }

  stop(): void {
    for (const timer of [...this.#timers.values(), this.#earlyPoll]) this.#ctx.clock.cancel(timer)
    this.#eventLoop.stop()
  }

  /** Rejects with `NOT_READY` before the node is ready. */
  async write(names: Names = this.#config.names, format: Format = 'text'): Promise<string> {
    this.#calls.catchUp()
    const figures = this.#ctx.figures()
    const { version, clusterId, plugins } = this.#status
    const sources: Sources = {
      figures,
      calls: this.#calls,
      // Computed here, because a poll may begin or end while the page is written.
      inFlight: figures.calls.underWay - this.#calls.ownPending,
      clients: this.#clients,
      events: this.#events,
      safety: this.#safety,
      members: this.#isOnPostgres ? [] : this.#members.metrics(figures),
      eventLoop: this.#eventLoop.quantiles,
      watches: this.#watches ? { ...this.#watches.stats(), ...this.#watches.figures() } : NO_WATCHES,
      plugins,
      restarts: this.#ctx.node.restarts ?? {},
      about: { version, clusterId, nodeId: this.#ctx.node.id },
    }
    const page = new Page(format)
    if (names !== 'seed') await this.#writeInSteps(page, writeCurrent(page, sources))
    if (names !== 'current') await this.#writeInSteps(page, writeSeed(page, sources, this.#recent))
    await this.#writeInSteps(page, writePluginMetrics(page, this.#pluginMetrics))
    if (this.#config.process) this.#process.write(page)
    return page.end()
  }

  /** Writing a large page at once would block the event loop, and the other nodes could elect a new leader. */
  async #writeInSteps(page: Page, writing: Generator<void>): Promise<void> {
    let written = page.samples
    for (const _ of writing) {
      if (page.samples - written < SAMPLES_PER_TURN) continue
      written = page.samples
      await new Promise<void>((resolve) => this.#ctx.clock.soon(resolve))
    }
  }

  #every(delayMs: number, run: () => unknown): void {
    const next = (): void => {
      run()
      this.#every(delayMs, run)
    }
    this.#timers.set(run, this.#ctx.clock.after(delayMs, next))
  }

  #pollSoon(): void {
    this.#earlyPoll ??= this.#ctx.clock.after(SETTLE_MS, () => {
      this.#earlyPoll = undefined
      void this.#poll()
    })
  }

  async #poll(): Promise<void> {
    await Promise.all([this.#isOnPostgres || this.#pollMembers(), this.#pollStatus(), this.#process.poll()])
  }

  /** There, series of each process about all others would grow with the square of the fleet. */
  get #isOnPostgres(): boolean {
    return this.#ctx.node.storage === 'postgres'
  }

  async #pollMembers(): Promise<void> {
    this.#calls.excludeNext('cluster.status')
    await this.#ctx.store.cluster.status().then(
      (members) => this.#members.update(members),
      // The node refuses calls now: keep the last reports of the members.
      () => undefined,
    )
  }

  /** If the node refuses calls now, the next poll reads its status. */
  async #pollStatus(): Promise<void> {
    this.#calls.excludeNext('status')
    this.#status = await this.#ctx.store.status().catch(() => this.#status)
  }
}
