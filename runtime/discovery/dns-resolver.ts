/**
 * Queries the DNS servers. The resolver of Node.js sends no EDNS, so Consul gives it only three records, and it does not
 * report the TTL of SRV records. Each query is therefore first sent with EDNS. If that gives no whole response, the
 * resolver of Node.js takes over: it retries, uses TCP, and names the failure.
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
  /** See `DnsRecord.value`. Empty if there is no such name, or it has no records of this type. */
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
const EDNS_TIMEOUT_MS = 500
/** For one server; the resolver of Node.js tries each twice. */
const TIMEOUT_MS = 2000
const TRIES = 2
/** Codes that are responses, not failures: there is no such name, or it has no records of this type. */
const NOTHING: ReadonlySet<string> = new Set(['ENOTFOUND', 'ENODATA'])

/** Adds a second, because a cache rounds the remaining time down: in its last second it reports 0. */
export const ttlMsOf = (seconds: number): number => 1000 * (seconds + 1)

export class SystemResolver implements DnsResolver {
  readonly #servers: readonly string[] | undefined
  readonly #clock: Clock
  readonly #entropy: Entropy
  readonly #closing = new AbortController()
  readonly #busy = new Set<Resolver>()

  /**
   * @param servers default: those of the system.
   * @throws `INVALID_OPTION` - a server is not an address.
   */
  constructor(
    servers: readonly string[] | undefined,
    { clock, entropy }: { readonly clock: Clock; readonly entropy: Entropy },
  ) {
    this.#servers = servers
    this.#clock = clock
    this.#entropy = entropy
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

  /** Each query gets its own: a resolver keeps the servers that the system had at first, and a machine may change networks. */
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

  /** Resolves with undefined if the server cannot be reached, or does not respond in time. */
  async #exchange(server: string, query: Buffer): Promise<Buffer | undefined> {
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
