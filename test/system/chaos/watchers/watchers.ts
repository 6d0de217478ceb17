/**
 * All applications that watch a cluster in one episode: one in the process of each founder, and others with
 * every kind of client.
 */
import { Stream } from '../../../../runtime/testing/prng.ts'
import { drawWatchPlan, type WatchPlan } from '../../../support/watches/watch-plan.ts'
import { type Nodes, pause, soon } from '../node-cluster.ts'
import { readWatchEvents } from './in-process-watch.ts'
import { LONGEST_TTL, TTL_PREFIX, TtlWriter } from './ttl-writer.ts'
import type { WatchRecord } from './watch-record.ts'
import { Watcher } from './watcher.ts'
import { WATCH_TRANSPORTS, type Watched } from './watch-transports.ts'

const PER_WAY = 2
/** The position of a watch without changes advances every 5 s. */
const END_MS = 40_000

const KEYS_TO_WATCH = {
  prefixes: ['', 'k', 'k1', 'count', TTL_PREFIX],
  patterns: ['k*', '*1', `${TTL_PREFIX}*`, '*t*'],
  requests: ['c1.', 'c'],
}

/** With heartbeats, which HTTP always sends. */
export const watchPlanOf = (seed: number, name: string): WatchPlan => ({
  ...drawWatchPlan(new Stream(seed, name), KEYS_TO_WATCH),
  maxBatchBytes: undefined,
  heartbeatMs: 1000,
})

export class Watchers {
  readonly #fleet: Nodes
  readonly #watchers: readonly Watcher[]
  readonly #shaker: TtlWriter
  #running: Promise<unknown> = Promise.resolve()

  constructor(cluster: Nodes, seed: number) {
    this.#fleet = cluster
    this.#watchers = Object.keys(WATCH_TRANSPORTS).flatMap((way) =>
      Array.from({ length: PER_WAY }, (_, at) => {
        const name = `${way} ${at + 1}`
        const random = new Stream(seed, `watcher ${name}`)
        return new Watcher({
          name,
          way,
          plan: watchPlanOf(seed, name),
          random,
          targets: () => this.#targets(),
        })
      }),
    )
    const random = new Stream(seed, 'shaker')
    this.#shaker = new TtlWriter(() => cluster.remote(random.pick(cluster.founders)), random)
  }

  #targets(): readonly Watched[] {
    return this.#fleet.founders.map((name) => {
      const { socketDir, plan } = this.#fleet.node(name)
      return { name, dir: socketDir, url: plan.url! }
    })
  }

  start(): void {
    this.#running = Promise.all([this.#shaker.run(), ...this.#watchers.map((watcher) => watcher.run())])
  }

  get rests(): number {
    return this.#watchers.reduce((sum, { rests }) => sum + rests, 0)
  }

  /** After the last write: gives all applications the time to receive all changes. */
  async finish(isWell: boolean): Promise<WatchRecord[]> {
    this.#shaker.stop()
    for (const watcher of this.#watchers) watcher.hurry()
    if (isWell) await this.#catchUp()
    for (const watcher of this.#watchers) watcher.stop()
    await this.#running
    return this.#watchers.map((watcher) => watcher.record(isWell))
  }

  async #catchUp(): Promise<void> {
    await pause((LONGEST_TTL + 1) * 1000)
    const states = await Promise.all(this.#fleet.founders.map((name) => this.#fleet.status(name)))
    const revision = Math.max(...states.map((state) => state.revision))
    await soon(() => this.#watchers.every(({ position }) => position >= revision), END_MS)
    // Those in the nodes had the same time, and get a heartbeat every second.
    await pause(1500)
  }

  /** The records of the applications in the nodes, after these have stopped. */
  insideTapes(isWell: boolean): readonly WatchRecord[] {
    return this.#fleet.founders.flatMap((name) => {
      const { inside } = this.#fleet.node(name).plan
      if (inside === undefined) return []
      return [
        { name: `inside ${name}`, plan: inside.plan, events: readWatchEvents(inside.file), isWhole: isWell },
      ]
    })
  }
}
