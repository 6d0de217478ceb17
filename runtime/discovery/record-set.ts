/** The records of one name and type: their addresses, and what the answers show about cuts and caches. */
import { formatAddress } from '../../engine/helpers/address.ts'
import { messageOf } from '../../core/errors.ts'
import { isAddress, MAX_ADDRESSES, sorted } from './addresses.ts'
import type { RecordType } from './dns-message.ts'
import { type DnsResolver, ttlMsOf } from './dns-resolver.ts'

/** The accepted probability that all shuffled answers in a row omit the same address. */
const MISS_CHANCE = 1e-9
/** Docker's DNS server gives this TTL in every answer, and has no cache. */
const DOCKER_TTL_MS = ttlMsOf(600)
/** Assumed if the TTL is unknown or does not count down: the manual requires DNS to list an instance within this time. */
const USUAL_CACHE_MS = 30_000
/** Bounds the wait: a longer TTL is taken to belong to addresses that do not change. */
const MAX_CACHE_MS = ttlMsOf(300)

export interface RecordSetParts {
  readonly resolver: DnsResolver
  readonly name: string
  readonly type: RecordType
  /** Undefined for SRV records, which have their own. */
  readonly port?: number | undefined
}

export interface Listing {
  readonly addresses: readonly string[]
  /** Why addresses may be missing. */
  readonly problem?: string | undefined
}

export class RecordSet {
  readonly #parts: RecordSetParts
  /** The last response; undefined before the first. */
  addresses: readonly string[] | undefined
  #leastTtlMs = Infinity
  #mostTtlMs: number | undefined
  #asking: Promise<Listing> | undefined

  constructor(parts: RecordSetParts) {
    this.#parts = parts
  }

  /** See `Discovery.maxAgeMs`. A cache reports only the time that remains, so the longest TTL so far counts. */
  get maxAgeMs(): number {
    const most = this.#mostTtlMs
    if (most === undefined) return this.addresses?.length ? USUAL_CACHE_MS : 0
    const countsDown = this.#leastTtlMs < most
    if (countsDown) return Math.min(most, MAX_CACHE_MS)
    // Distrust a constant TTL too: some caches do not count down.
    return most === DOCKER_TTL_MS ? ttlMsOf(0) : Math.min(most, USUAL_CACHE_MS)
  }

  /** Shares the query that is under way. Never rejects. */
  ask(): Promise<Listing> {
    return (this.#asking ??= this.#query().finally(() => (this.#asking = undefined)))
  }

  /**
   * Adds to an answer that the server may have cut without a flag: repeats the query until one more address would have
   * appeared. Never rejects.
   */
  async complete(first: Listing): Promise<Listing> {
    if (first.addresses.length === 0) return first
    let all = sorted(first.addresses)
    let missChance = 1
    while (missChance > MISS_CHANCE && all.length < MAX_ADDRESSES) {
      const next = await this.ask()
      if (next.problem !== undefined) return next
      const known = all.length
      this.addresses = all = sorted([...all, ...next.addresses])
      const share = Math.max(1, next.addresses.length) / (known + 1)
      missChance = all.length > known ? 1 : missChance * (1 - share)
    }
    return { addresses: all }
  }

  async #query(): Promise<Listing> {
    const { resolver, name, type, port } = this.#parts
    try {
      const { values, ttlMs } = await resolver.resolve(name, type)
      if (ttlMs !== undefined) {
        this.#leastTtlMs = Math.min(this.#leastTtlMs, ttlMs)
        this.#mostTtlMs = Math.max(this.#mostTtlMs ?? 0, ttlMs)
      }
      // The targets of SRV records stay names, which are resolved when a connection is opened.
      const found = values.map((value) =>
        port === undefined ? value.replace('.:', ':') : formatAddress(value, port),
      )
      this.addresses = sorted(found.filter(isAddress))
      return { addresses: this.addresses }
    } catch (error) {
      return { addresses: [], problem: `DNS query for ${name} failed: ${messageOf(error)}` }
    }
  }
}
