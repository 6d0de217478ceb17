/**
 * Collects the metrics of one node, and writes them as a page of text whenever Prometheus asks for them (a "scrape").
 *
 * A scrape should neither wait for other nodes nor hold up this one. So the numbers come from three places:
 *
 * - Counters and histograms are updated from the node's telemetry events as things happen.
 * - Numbers that are slow to get, such as the status of the other members, are polled in the background.
 * - Numbers that the node has at hand (`ctx.figures()`) are read during the scrape.
 *
 * Each node has its own `Exporter`, which holds all the state. So another node, or another copy of this module, in the
 * same process does not affect the metrics.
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

/**
 * The delay of an extra poll after the node has started or the leader has changed. A poll at that very moment could
 * find that the connections to other members are not open yet.
 */
const SETTLE_MS = 1000

/** How many samples (lines with a value) are written between pauses. That many take a few hundred microseconds. */
const SAMPLES_PER_PASS = 250

const NO_WATCHES = { watches: 0, historyLeft: 1, changes: 0, lagRevisions: 0 }

export class Exporter {
  readonly #ctx: Context
  readonly #config: PrometheusConfig
  readonly #calls: Calls
  readonly #clients: Clients
  readonly #events: NodeEvents
  /** What other plugins report about backups, certificates and the audit log. */
  readonly #safety: PluginEvents
  /** The quantiles of the durations in the last five to ten minutes. */
  readonly #recent: RecentQuantiles
  readonly #members: MemberStates
  readonly #process = new ProcessMetrics()
  readonly #eventLoop: EventLoopDelay
  /** The plugin that serves watches. Undefined if it is off. */
  readonly #watches: EventStream | undefined
  /** The pending timer of each function that `#every` repeats. */
  readonly #timers = new Map<() => unknown, Timer>()
  /** The metrics that other plugins have declared. */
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

  /** Starts the polls, and the timers that drop old measurements from the quantiles. Called when the node is ready. */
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

  /**
   * Returns the page for one scrape. Rejects with `NOT_READY` before the node is ready.
   *
   * @param names `current` for Concord's own metric names, `seed` for those of the Elixir library that Concord descends
   *   from, or `both`.
   */
  async write(names: Names = this.#config.names, format: Format = 'text'): Promise<string> {
    this.#calls.catchUp()
    const figures = this.#ctx.figures()
    const { version, clusterId, plugins } = this.#status
    const sources: Sources = {
      figures,
      calls: this.#calls,
      // Leaves out this plugin's own polling calls. Subtract now, so that both numbers are from the same moment: a poll
      // may begin or end while the page is being written.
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

  /**
   * Runs a generator that writes onto `page`, and lets other work run after about `SAMPLES_PER_PASS` samples. Writing a
   * large page at once would block the event loop. If this node is the leader, the other nodes would then hear nothing
   * from it, and could elect a new leader.
   */
  async #writeInSteps(page: Page, writing: Generator<void>): Promise<void> {
    let written = page.samples
    for (const _ of writing) {
      if (page.samples - written < SAMPLES_PER_PASS) continue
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

  /**
   * Whether the store keeps its log in PostgreSQL. If so, the members are not polled and get no series of their own.
   * Every process is a member there, so 100 processes that each report on all 100 would give 10,000 series per metric.
   */
  get #isOnPostgres(): boolean {
    return this.#ctx.node.storage === 'postgres'
  }

  async #pollMembers(): Promise<void> {
    this.#calls.excludeNext('cluster.status')
    await this.#ctx.store.cluster.status().then(
      (members) => this.#members.update(members),
      // If the node refuses the call, keep the members' reports from the last poll.
      () => undefined,
    )
  }

  /** Reads the node's status. If the node refuses the call, the last status stays in use until the next poll. */
  async #pollStatus(): Promise<void> {
    this.#calls.excludeNext('status')
    this.#status = await this.#ctx.store.status().catch(() => this.#status)
  }
}
