/**
 * Simulates the DNS name through which the nodes of a test cluster find each other.
 *
 * Like a headless service of Kubernetes, the name lists the hosts whose process is running, whether it is ready or not.
 * Real DNS can be out of date or incomplete, so a test can ask for three faults: responses that lag behind, responses
 * that come from caches, and responses that leave out some hosts.
 *
 * To produce the lag, this file remembers from when until when each host was listed. For example, with a lag of 5
 * seconds, a host that stopped 2 seconds ago appears in some responses and not in others.
 */
import { sleep } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import type { DnsResolver } from '../discovery/dns-resolver.ts'
import type { Stream } from './prng.ts'
import type { Simulation } from './simulation.ts'

export const DNS_NAME = 'peers.test'

/** How long a query takes, in simulated time. */
const ANSWER_MS = 1
/** The number of caches. Each query goes to a random one, so two queries in a row can get different lists. */
const CACHES = 2

/** The faults other than the lag. A test sets them in the option `discovery` of its cluster. */
export interface DnsFaults {
  /** How long a cache keeps its list of hosts. The default is 0, which means no caching. */
  readonly cacheMs?: number | undefined
  /** The most hosts in one response. They are chosen at random. By default, there is no limit. */
  readonly maxRecords?: number | undefined
}

/** The hosts that a cache answers with until the time `untilMs`. */
interface CachedList {
  readonly hosts: readonly string[]
  readonly untilMs: number
}

/** A period during which a host was listed. `untilMs` is `Infinity` while the host is still listed. */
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

  /** @param lagMs the longest lag. A new list shows the hosts of a random moment up to this long ago. */
  constructor(simulation: Simulation, lagMs: number, faults: DnsFaults = {}) {
    this.#faults = faults
    this.#simulation = simulation
    this.#lagMs = lagMs
    this.#chance = simulation.stream('dns')
  }

  /** Adds a host, when its process starts. Also forgets the periods that ended too long ago to be shown again. */
  list(host: string): void {
    const { now } = this.#simulation
    this.#listings = this.#listings.filter(({ untilMs }) => untilMs >= now - this.#lagMs)
    this.#listings.push({ host, fromMs: now, untilMs: Infinity })
  }

  /** Removes a host from now on. Responses that lag or are cached can still show it. */
  unlist(host: string): void {
    for (const listing of this.#listings)
      if (listing.host === host) listing.untilMs = Math.min(listing.untilMs, this.#simulation.now)
  }

  /**
   * Returns the resolver for one process. It finds IPv4 addresses (type `A`) only, and ignores the name in the query.
   *
   * @param clock the clock of that process. The response waits for a timer of this clock, so a process gets no response
   * while it is paused or after it has ended.
   */
  resolver(clock: Clock): DnsResolver {
    return {
      resolve: async (_name, type) => {
        if (type !== 'A') return { values: [] }
        await sleep(clock, ANSWER_MS, { keepAlive: true })
        const { hosts, untilMs } = this.#cached()
        // The TTL is the longest lag plus the time until the cache expires. That time is rounded up to whole seconds,
        // which are the unit of TTLs in DNS.
        const remainingMs = 1000 * Math.ceil(Math.round(untilMs - this.#simulation.now) / 1000)
        return { values: this.#cut(hosts), ttlMs: this.#lagMs + remainingMs }
      },
      close: () => {},
    }
  }

  /** Picks a cache and returns its list. If the list has expired, first replaces it with a new one. */
  #cached(): CachedList {
    const { now } = this.#simulation
    const { cacheMs = 0 } = this.#faults
    const cache = cacheMs === 0 ? 0 : Math.floor(CACHES * this.#chance.float())
    const cachedList = this.#caches.get(cache)
    if (cachedList !== undefined && now < cachedList.untilMs) return cachedList
    const atMs = now - this.#lagMs * this.#chance.float()
    const hosts = this.#listings.flatMap(({ host, fromMs, untilMs }) =>
      fromMs <= atMs && atMs < untilMs ? [host] : [],
    )
    const list = { hosts, untilMs: now + cacheMs }
    this.#caches.set(cache, list)
    return list
  }

  /** Leaves out random hosts until at most `maxRecords` remain. */
  #cut(hosts: readonly string[]): readonly string[] {
    const { maxRecords = Infinity } = this.#faults
    const remainingHosts = [...hosts]
    while (remainingHosts.length > maxRecords)
      remainingHosts.splice(Math.floor(remainingHosts.length * this.#chance.float()), 1)
    return remainingHosts
  }
}
