/**
 * Queries the DNS records of one name and type, and remembers the node addresses in the last answer.
 *
 * Some callers must know all nodes of a cluster, and a single DNS answer can mislead them in two ways:
 *
 * - The answer may be incomplete. Some servers return only a few records, chosen at random, and do not mark the answer
 *   as truncated. `complete` repeats the query and merges the answers, until a missing address is very unlikely.
 * - The answer may come from a cache, and so lack a node that has just started. `maxAgeMs` estimates how old an answer
 *   can be. It goes by the TTLs in the answers so far. A TTL is the time for which a record may be cached.
 */
import { formatAddress } from '../../engine/helpers/address.ts'
import { messageOf } from '../../core/errors.ts'
import { isAddress } from '../../engine/helpers/address.ts'
import { MAX_ADDRESSES, sorted } from './addresses.ts'
import type { RecordType } from './dns-message.ts'
import { type DnsResolver, ttlMsOf } from './dns-resolver.ts'

/** `complete` stops when the probability that it has missed a particular address has fallen to this value. */
const MISS_CHANCE = 1e-9
/** Docker's DNS server gives a TTL of 600 seconds in every answer, although it has no cache. */
const DOCKER_TTL_MS = ttlMsOf(600)
/**
 * How long a cache is assumed to keep an answer if the TTLs give no estimate. The manual tells users that their DNS
 * must list a new node within this time.
 */
const USUAL_CACHE_MS = 30_000
/**
 * The upper limit of `maxAgeMs`. Callers wait for caches to expire, and this keeps them from waiting too long. If
 * records have a longer TTL, their addresses are assumed not to change.
 */
const MAX_CACHE_MS = ttlMsOf(300)

export interface RecordSetParts {
  readonly resolver: DnsResolver
  readonly name: string
  readonly type: RecordType
  /** The port to add to each IP address. Undefined for SRV records, which contain a port. */
  readonly port?: number | undefined
}

/** The result of a query: addresses in the form `host:port`. */
export interface Listing {
  readonly addresses: readonly string[]
  /** Set if a query has failed, so that addresses may be missing. Says why. */
  readonly problem?: string | undefined
}

export class RecordSet {
  readonly #parts: RecordSetParts
  /** The addresses from the last answer, or those that `complete` has merged. Undefined before the first answer. */
  addresses: readonly string[] | undefined
  /** The shortest TTL in all answers so far. */
  #leastTtlMs = Infinity
  /** The longest TTL in all answers so far. Undefined until an answer has had a TTL. */
  #mostTtlMs: number | undefined
  #asking: Promise<Listing> | undefined

  constructor(parts: RecordSetParts) {
    this.#parts = parts
  }

  /**
   * Estimates for how many milliseconds a cache may have kept an answer. A cache normally counts the TTL down, and
   * reports only the time that remains. So the longest TTL seen is the best estimate of the full time. For example,
   * after TTLs of 12, 7, 2 and 27 seconds, the estimate is 28 seconds, including one second for rounding.
   */
  get maxAgeMs(): number {
    const most = this.#mostTtlMs
    // No TTL is known. Assume the usual cache if the last answer had addresses, and otherwise no cache.
    if (most === undefined) return this.addresses?.length ? USUAL_CACHE_MS : 0
    const countsDown = this.#leastTtlMs < most
    if (countsDown) return Math.min(most, MAX_CACHE_MS)
    // The TTL has been the same in all answers. If it is Docker's TTL, assume that there is no cache. For any other
    // TTL, assume a cache that does not count down.
    return most === DOCKER_TTL_MS ? ttlMsOf(0) : Math.min(most, USUAL_CACHE_MS)
  }

  /** Sends the query, or shares the one that is under way. Never rejects, but returns a failure as `problem`. */
  ask(): Promise<Listing> {
    return (this.#asking ??= this.#query().finally(() => (this.#asking = undefined)))
  }

  /**
   * Finds the addresses that the server may have left out of the answer `first`. Repeats the query until any further
   * address would almost certainly have appeared. Never rejects, but returns a failure as `problem`.
   *
   * For example, suppose that 10 addresses are known, and that each answer holds 3. If there were an 11th address, each
   * answer would include it with a probability of 3/11. After 66 answers in a row without a new address, the
   * probability of having missed it is below `MISS_CHANCE`.
   */
  async complete(first: Listing): Promise<Listing> {
    if (first.addresses.length === 0) return first
    let all = sorted(first.addresses)
    let missChance = 1
    while (missChance > MISS_CHANCE && all.length < MAX_ADDRESSES) {
      const next = await this.ask()
      if (next.problem !== undefined) return next
      const knownCount = all.length
      this.addresses = all = sorted([...all, ...next.addresses])
      // Suppose that one address is still unknown. `share` is the probability that an answer of this size includes it.
      // Whenever a new address appears, the calculation starts again, because there may be yet another.
      const share = Math.max(1, next.addresses.length) / (knownCount + 1)
      missChance = all.length > knownCount ? 1 : missChance * (1 - share)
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
      // The target of an SRV record stays a name, which is resolved when a connection is opened. Only its final dot is
      // removed.
      const addresses = values.map((value) =>
        port === undefined ? value.replace('.:', ':') : formatAddress(value, port),
      )
      this.addresses = sorted(addresses.filter(isAddress))
      return { addresses: this.addresses }
    } catch (error) {
      return { addresses: [], problem: `DNS query for ${name} failed: ${messageOf(error)}` }
    }
  }
}
