/** The DNS name of a simulated cluster. Like a headless service of Kubernetes, it lists the instances that run, ready or not. */
import { sleep } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import type { DnsResolver } from '../discovery/dns-resolver.ts'
import type { Stream } from './prng.ts'
import type { Simulation } from './simulation.ts'

export const DNS_NAME = 'peers.test'

const ANSWER_MS = 1
const CACHES = 2

/** See `TestDiscovery`. */
export interface DnsFaults {
  readonly cacheMs?: number | undefined
  readonly maxRecords?: number | undefined
}

interface CachedList {
  readonly hosts: readonly string[]
  readonly untilMs: number
}

interface Listing {
  readonly host: string
  readonly fromMs: number
  untilMs: number
}

export class SimulatedDns {
  readonly #simulation: Simulation
  readonly #lagMs: number
  readonly #chance: Stream
  readonly #faults: DnsFaults
  readonly #caches = new Map<number, CachedList>()
  #listings: Listing[] = []

  /** @param lagMs each response shows the hosts of one moment, which is up to so long ago, as that of one of several caches does. */
  constructor(simulation: Simulation, lagMs: number, faults: DnsFaults = {}) {
    this.#faults = faults
    this.#simulation = simulation
    this.#lagMs = lagMs
    this.#chance = simulation.stream('dns')
  }

  list(host: string): void {
    const { now } = this.#simulation
    this.#listings = this.#listings.filter(({ untilMs }) => untilMs >= now - this.#lagMs)
    this.#listings.push({ host, fromMs: now, untilMs: Infinity })
  }

  unlist(host: string): void {
    for (const listing of this.#listings)
      if (listing.host === host) listing.untilMs = Math.min(listing.untilMs, this.#simulation.now)
  }

  /** @param clock of the process that asks, so that a paused or ended one gets no response. */
  resolver(clock: Clock): DnsResolver {
    return {
      resolve: async (_name, type) => {
        if (type !== 'A') return { values: [] }
        await sleep(clock, ANSWER_MS, { keepAlive: true })
        const { hosts, untilMs } = this.#cached()
        const remainingMs = 1000 * Math.ceil(Math.round(untilMs - this.#simulation.now) / 1000)
        return { values: this.#cut(hosts), ttlMs: this.#lagMs + remainingMs }
      },
      close: () => {},
    }
  }

  #cached(): CachedList {
    const { now } = this.#simulation
    const { cacheMs = 0 } = this.#faults
    const cache = cacheMs === 0 ? 0 : Math.floor(CACHES * this.#chance.float())
    const kept = this.#caches.get(cache)
    if (kept !== undefined && now < kept.untilMs) return kept
    const atMs = now - this.#lagMs * this.#chance.float()
    const hosts = this.#listings.flatMap(({ host, fromMs, untilMs }) =>
      fromMs <= atMs && atMs < untilMs ? [host] : [],
    )
    const list = { hosts, untilMs: now + cacheMs }
    this.#caches.set(cache, list)
    return list
  }

  #cut(hosts: readonly string[]): readonly string[] {
    const { maxRecords = Infinity } = this.#faults
    const kept = [...hosts]
    while (kept.length > maxRecords) kept.splice(Math.floor(kept.length * this.#chance.float()), 1)
    return kept
  }
}
