/**
 * Addresses from DNS, queried periodically: SRV records (a Kubernetes headless service has one for each
 * named port and pod), or A and AAAA records of a name, with a port from the configuration.
 *
 * A response without records is accepted. When a server does not respond, or fails, the last response stays
 * valid. Names are looked up without search domains, so they must be fully qualified.
 */
import { Resolver } from 'node:dns/promises'
import { isIP } from 'node:net'

import { ConcordError } from '../../core/errors.ts'
import type { Clock, Discovery, Entropy, Timer } from '../../core/ports.ts'
import { isAddress, MAX_ADDRESSES, sorted } from './addresses.ts'

/** Where to look: a service (`_concord._tcp.app.default.svc.cluster.local`), or hosts that share a port. */
export type DnsQuestion = { readonly srv: string } | { readonly host: string; readonly port: number }

/** The part of `node:dns` that is used; rejections have its error codes. */
export interface DnsResolver {
  resolveSrv(name: string): Promise<readonly { readonly name: string; readonly port: number }[]>
  resolve4(name: string): Promise<readonly string[]>
  resolve6(name: string): Promise<readonly string[]>
  cancel(): void
}

export interface DnsOptions {
  /** At most 16; their addresses are combined. */
  readonly questions: readonly DnsQuestion[]
  /** Time between queries, randomized by a quarter in both directions. Default 5000. */
  readonly intervalMs?: number | undefined
  /** Addresses of DNS servers; default those of the system. */
  readonly servers?: readonly string[] | undefined
  /** Default: a resolver of Node.js that uses `servers`. */
  readonly resolver?: DnsResolver | undefined
  /** Reports why a query fails, once until it succeeds again. */
  readonly report?: ((problem: string) => void) | undefined
}

const QUESTIONS_MAX = 16
const INTERVAL_MS = 5000
/** For one server; the resolver tries each twice. */
const TIMEOUT_MS = 2000
const TRIES = 2
const ONLY_READY =
  'Kubernetes lists only pods that are ready, unless their service has publishNotReadyAddresses: true'
/** Codes that are responses, not failures: there is no such name, or it has no records of this type. */
const NOTHING: ReadonlySet<string> = new Set(['ENOTFOUND', 'ENODATA'])

/** @throws `INVALID_OPTION` - an invalid name or port, or a server that is not an address. */
export function dnsDiscovery(
  options: DnsOptions,
  system: { readonly clock: Clock; readonly entropy: Entropy },
): Discovery {
  const { questions } = options
  if (questions.length === 0 || questions.length > QUESTIONS_MAX) {
    const message = `expected 1 to ${QUESTIONS_MAX} names to look up, found ${questions.length}`
    throw new ConcordError('INVALID_OPTION', message)
  }
  for (const question of questions) check(question)
  const { resolver, servers } = options
  const resolverNow = (): DnsResolver => resolver ?? systemResolver(servers)
  return new DnsDiscovery(options, resolverNow, system)
}

const nameOf = (question: DnsQuestion): string => ('srv' in question ? question.srv : question.host)

function check(question: DnsQuestion): void {
  const name = nameOf(question)
  const hasPort = 'srv' in question || isAddress(`x:${question.port}`)
  if (/^[^\s:/[\]]{1,253}$/.test(name) && hasPort) return
  const expected = 'srv' in question ? 'the name of a service' : 'a host and a port of 1 to 65535'
  throw new ConcordError('INVALID_OPTION', `expected ${expected}, found ${JSON.stringify(question)}`, {
    details: { found: question, expected },
  })
}

function systemResolver(servers: readonly string[] | undefined): DnsResolver {
  const resolver = new Resolver({ timeout: TIMEOUT_MS, tries: TRIES })
  try {
    if (servers !== undefined) resolver.setServers(servers)
  } catch (cause) {
    const message = `expected addresses of DNS servers, found ${servers?.join(', ')}`
    throw new ConcordError('INVALID_OPTION', message, { cause })
  }
  return resolver
}

/** The answers to one query for each question. `problem`: why they may lack addresses. */
interface Listing {
  readonly addresses: readonly string[]
  readonly problem: string | undefined
}

class DnsDiscovery implements Discovery {
  readonly #options: DnsOptions
  /**
   * Creates a new one each time: a resolver keeps the servers that the system had at first, and a machine may change
   * networks.
   */
  readonly #resolverNow: () => DnsResolver
  #resolver: DnsResolver
  readonly #clock: Clock
  readonly #entropy: Entropy
  #addresses: readonly string[] = []
  /** The last response to each question. */
  readonly #answers = new Map<DnsQuestion, readonly string[]>()
  readonly #reported = new Set<DnsQuestion>()
  #timer: Timer
  /** The queries under way. */
  #asking: Promise<Listing> | undefined
  #stopped = false

  constructor(
    options: DnsOptions,
    resolverNow: () => DnsResolver,
    { clock, entropy }: { readonly clock: Clock; readonly entropy: Entropy },
  ) {
    this.#options = options
    this.#resolverNow = resolverNow
    this.#resolver = resolverNow()
    this.#clock = clock
    this.#entropy = entropy
  }

  /** Does not wait for the first response: a name may be created later. */
  start(): Promise<void> {
    void this.#ask()
    return Promise.resolve()
  }

  candidates(): readonly string[] {
    return this.#addresses
  }

  readonly lookUp = async (): Promise<readonly string[]> => {
    const { addresses, problem } = await this.#ask()
    if (problem !== undefined) throw new ConcordError('NOT_READY', problem)
    return addresses
  }

  findings(): readonly string[] {
    return this.#options.questions.map((question) => {
      const name = nameOf(question)
      const count = this.#answers.get(question)?.length
      if (count === undefined) return `DNS has not responded for ${name}`
      if (count === 0) return `DNS lists no address for ${name}; ${ONLY_READY}`
      return `DNS lists ${count} ${count === 1 ? 'address' : 'addresses'} for ${name}`
    })
  }

  /** Shares the queries that are under way. Never rejects. */
  #ask(): Promise<Listing> {
    if (this.#stopped) return Promise.resolve({ addresses: [], problem: 'discovery has stopped' })
    return (this.#asking ??= this.#askAll())
  }

  async #askAll(): Promise<Listing> {
    this.#clock.cancel(this.#timer)
    this.#resolver = this.#resolverNow()
    const problems = await Promise.all(this.#options.questions.map((question) => this.#askOne(question)))
    this.#asking = undefined
    if (this.#stopped) return this.#ask()
    const addresses = (this.#addresses = sorted([...this.#answers.values()].flat()))
    const intervalMs = this.#options.intervalMs ?? INTERVAL_MS
    this.#timer = this.#clock.after(
      intervalMs * (0.75 + 0.5 * this.#entropy.random()),
      () => void this.#ask(),
    )
    if (addresses.length === MAX_ADDRESSES) problems.push(`DNS lists ${MAX_ADDRESSES} addresses or more`)
    return { addresses, problem: problems.find((problem) => problem !== undefined) }
  }

  /** Resolves with the reason if the query fails. */
  async #askOne(question: DnsQuestion): Promise<string | undefined> {
    try {
      const found = 'srv' in question ? await this.#service(question.srv) : await this.#hosts(question)
      this.#answers.set(question, found.filter(isAddress).slice(0, MAX_ADDRESSES))
      this.#reported.delete(question)
      return undefined
    } catch (error) {
      const problem = `DNS query for ${nameOf(question)} failed: ${(error as Error).message}`
      if (this.#stopped || this.#reported.has(question)) return problem
      this.#reported.add(question)
      this.#options.report?.(`${problem}; the last response stays valid`)
      return problem
    }
  }

  /** Targets stay names, which are resolved when a connection is opened. */
  async #service(name: string): Promise<readonly string[]> {
    const records = await orNothing(this.#resolver.resolveSrv(name))
    return records.map(({ name: target, port }) => `${target.replace(/\.$/, '')}:${port}`)
  }

  /** Both record types together: if one query fails, the last addresses of both are kept. */
  async #hosts({ host, port }: Extract<DnsQuestion, { host: string }>): Promise<readonly string[]> {
    const found = await Promise.all([
      orNothing(this.#resolver.resolve4(host)),
      orNothing(this.#resolver.resolve6(host)),
    ])
    return found
      .flat()
      .map((address) => (isIP(address) === 6 ? `[${address}]:${port}` : `${address}:${port}`))
  }

  async close(): Promise<void> {
    this.#stopped = true
    this.#clock.cancel(this.#timer)
    if (this.#asking !== undefined) this.#resolver.cancel()
  }
}

async function orNothing<T>(question: Promise<readonly T[]>): Promise<readonly T[]> {
  try {
    return await question
  } catch (error) {
    if (NOTHING.has((error as NodeJS.ErrnoException).code ?? '')) return []
    throw error
  }
}
