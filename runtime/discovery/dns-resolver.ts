/**
 * Asks the DNS servers for the records of one name, so that a node can find the other nodes of its cluster.
 *
 * The resolver of Node.js alone is not enough, for two reasons. It does not use EDNS, the extension with which a query
 * allows a large UDP response, and so Consul's DNS server gives it only three records. It also does not report the TTL
 * of SRV records, which is the time for which they may be cached.
 *
 * So this file first sends a query of its own over UDP, with EDNS. If that brings no complete and valid response, it
 * falls back on the resolver of Node.js, which retries, can use TCP, and says in its error what went wrong.
 */
import { createSocket } from 'node:dgram'
import { Resolver } from 'node:dns/promises'
import { isIP } from 'node:net'

import { parseAddress } from '../../engine/helpers/address.ts'
import { withDeadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock, Entropy } from '../../engine/ports.ts'
import { decodeResponse, type DnsRecord, encodeQuery, type RecordType } from './dns-message.ts'

export interface DnsAnswer {
  /**
   * The IP addresses, or `target:port` for each SRV record. Empty if there is no such name, or if it has no records of
   * this type.
   */
  readonly values: readonly string[]
  /** The longest time for which a cache may still keep the records; undefined if unknown. */
  readonly ttlMs?: number | undefined
}

export interface DnsResolver {
  /** Rejects if the servers fail or do not respond. */
  resolve(name: string, type: RecordType): Promise<DnsAnswer>
  /** Ends the queries that are under way. */
  close(): void
}

const PORT = 53
/** How long this file's own query waits for each server. */
const EDNS_TIMEOUT_MS = 500
/** The timeout that the resolver of Node.js gets for one server. It tries each server `TRIES` times. */
const TIMEOUT_MS = 2000
const TRIES = 2
/** The error codes of Node.js that mean an empty answer: there is no such name, or it has no records of this type. */
const NOTHING: ReadonlySet<string> = new Set(['ENOTFOUND', 'ENODATA'])

/**
 * Converts a TTL to milliseconds, and adds one second. A cache rounds the remaining time down, so a record with a TTL
 * of 0 may stay cached for up to a second more.
 */
export const ttlMsOf = (seconds: number): number => 1000 * (seconds + 1)

export class SystemResolver implements DnsResolver {
  readonly #servers: readonly string[] | undefined
  readonly #clock: Clock
  readonly #entropy: Entropy
  readonly #closing = new AbortController()
  /** The resolvers of Node.js that have a query under way, so that `close` can cancel them. */
  readonly #busy = new Set<Resolver>()

  /**
   * @param servers the addresses of the DNS servers. By default, the system's DNS servers are used.
   * @throws `INVALID_OPTION` - a server is not an address.
   */
  constructor(
    servers: readonly string[] | undefined,
    { clock, entropy }: { readonly clock: Clock; readonly entropy: Entropy },
  ) {
    this.#servers = servers
    this.#clock = clock
    this.#entropy = entropy
    // Create a resolver and discard it, so that an invalid server is reported now and not at the first query.
    this.#newResolver()
  }

  async resolve(name: string, type: RecordType): Promise<DnsAnswer> {
    const resolver = this.#newResolver()
    const records =
      (await this.#askWithEdns(resolver.getServers(), name, type)) ??
      (await this.#askPlainly(resolver, name, type))
    const ttls = records.flatMap(({ ttl }) => ttl ?? [])
    return {
      values: records.map(({ value }) => value),
      ttlMs: ttls.length === 0 ? undefined : ttlMsOf(Math.max(...ttls)),
    }
  }

  close(): void {
    this.#closing.abort()
    for (const resolver of this.#busy) resolver.cancel()
  }

  /**
   * Creates a resolver of Node.js. Each query gets a new one, because a resolver keeps the servers that the system had
   * when it was created, and the machine may have moved to another network since.
   */
  #newResolver(): Resolver {
    const resolver = new Resolver({ timeout: TIMEOUT_MS, tries: TRIES })
    try {
      if (this.#servers !== undefined) resolver.setServers(this.#servers)
    } catch (cause) {
      const message = `expected addresses of DNS servers, found ${this.#servers?.join(', ')}`
      throw new ConcordError('INVALID_OPTION', message, { cause })
    }
    return resolver
  }

  /**
   * Sends this file's own query to one server after another, until one responds. Returns undefined if the name cannot
   * be encoded, if no server responds, or if the first response is unusable.
   */
  async #askWithEdns(
    servers: readonly string[],
    name: string,
    type: RecordType,
  ): Promise<DnsRecord[] | undefined> {
    const query = encodeQuery(Math.floor(this.#entropy.random() * 2 ** 16), name, type)
    if (query === undefined) return undefined
    for (const server of servers) {
      const response = await this.#exchange(server, query)
      if (response !== undefined) return decodeResponse(query, response)
    }
    return undefined
  }

  /**
   * Sends one UDP datagram, and resolves with the response. Resolves with undefined if the server cannot be reached, or
   * does not respond in time.
   */
  async #exchange(server: string, query: Buffer): Promise<Buffer | undefined> {
    // A server is given either as `host:port` or as a bare IP address.
    const { host, port } = (isIP(server) === 0 ? parseAddress(server) : undefined) ?? {
      host: server,
      port: PORT,
    }
    const socket = createSocket(isIP(host) === 6 ? 'udp6' : 'udp4')
    const response = new Promise<Buffer | undefined>((resolve) => {
      socket.on('message', resolve).on('error', () => resolve(undefined))
      socket.on('connect', () => socket.send(query)).connect(port, host)
    })
    try {
      return await withDeadline(this.#clock, EDNS_TIMEOUT_MS, response, () => undefined, {
        signal: this.#closing.signal,
        keepAlive: true,
      })
    } finally {
      socket.removeAllListeners('connect').close()
    }
  }

  /** Asks through the resolver of Node.js. */
  async #askPlainly(resolver: Resolver, name: string, type: RecordType): Promise<DnsRecord[]> {
    this.#closing.signal.throwIfAborted()
    this.#busy.add(resolver)
    try {
      if (type === 'SRV') {
        const services = await resolver.resolveSrv(name)
        return services.map(({ name: target, port }) => ({ value: `${target}:${port}`, ttl: undefined }))
      }
      const hosts = await resolver[type === 'A' ? 'resolve4' : 'resolve6'](name, { ttl: true })
      return hosts.map(({ address, ttl }) => ({ value: address, ttl }))
    } catch (error) {
      if (NOTHING.has((error as NodeJS.ErrnoException).code ?? '')) return []
      throw error
    } finally {
      this.#busy.delete(resolver)
    }
  }
}
