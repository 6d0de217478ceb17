/**
 * Finds other nodes for a node that belongs to no cluster yet, so that bootstrap.ts can join a cluster or found one.
 * Each call of `run` is one "round": it asks every address from the config and from discovery who is there. Nodes are
 * told apart by their "incarnation", an id that is generated with their data directory.
 *
 * A node that overlooks a running cluster could found a second one. If discovery uses DNS, it has a function `lookUp`,
 * which should list every running instance of the application. This file then also checks whether the search may still
 * have missed an instance. There are three checks, and each returns a reason to wait, or undefined:
 *
 * - `#gapIn` checks that every listed address has answered, and that the list includes this node. Each round does this.
 * - `cacheDoubt` checks that the list cannot be a cached one from before the newest node started.
 * - `doubt` makes both checks with a complete list, because a DNS server may cut its answer short without saying so.
 *   That takes many queries, so founding-protocol.ts calls it only before a decision such as founding a cluster.
 *
 * Without `lookUp`, a silent address is normally taken for a node that is gone. But a member of a running cluster may
 * only be too busy to answer within a round. `slowMemberDoubt` gives it more time.
 *
 * A reason is a text for log messages and the status, where it follows the words "waits for". An example is "DNS to
 * list this node".
 */
import { messageOf } from '../../../core/errors.ts'
import type { Clock, Discovery, NodeDescriptor, Timer } from '../../ports.ts'
import { decodeNodeInfo, encodeJoinRequest, type NodeInfo } from '../peers/join-messages.ts'
import { wasRefusedAs } from '../peers/refusal.ts'

/** Once one answer is enough for the caller of `run`, the round waits only this much longer for the others. */
const STRAGGLER_MS = 100
/**
 * How long `slowMemberDoubt` waits. A new connection needs several passes of the other node's event loop, so this is
 * as long as the transport allows for a handshake.
 */
const SLOW_ANSWER_MS = 5000
/** The maximum number of addresses that are remembered as this node's own. */
const MAX_OWN = 16

export interface NodeSearchParts {
  readonly clock: Clock
  readonly self: NodeDescriptor
  readonly candidates: () => readonly string[]
  /** See `Discovery.lookUp`. */
  readonly lookUp?: Discovery['lookUp']
  readonly maxAgeMs?: Discovery['maxAgeMs']
  /** `timeoutMs` replaces the usual time for an answer. */
  readonly ask: (address: string, request: Uint8Array, timeoutMs?: number) => Promise<Uint8Array>
}

/** The result of a round, as shown in log messages. */
export interface SearchResult {
  /** Nodes that have answered, by name and address. */
  readonly answered: readonly string[]
  /** Addresses at which no node has answered. */
  readonly silent: readonly string[]
}

export interface Search extends SearchResult {
  /** The monotonic time at which the round began, before its DNS query. */
  readonly startedMs: number
  /** The other nodes that have answered. A node that answered at several addresses is listed once. */
  readonly seen: readonly NodeInfo[]
  /** Why addresses were silent, and why DNS has failed. */
  readonly errors: readonly string[]
  /** Why `seen` may lack a running instance, in words that complete "waits for". Undefined without `lookUp`. */
  readonly gap: string | undefined
}

/** A node that has answered at an address. */
interface Occupant {
  readonly incarnation: string
  /** The earliest monotonic time at which the node is known to have had that address. */
  readonly sinceMs: number
}

const CACHES_EXPIRE = 'cached answers of DNS to expire, which may omit a running cluster'
const NOTHING_LISTED =
  'DNS to list this node; it lists no address. Check the name in cluster.discovery.dns, that it has a port unless it names SRV records, and that it includes instances that are not ready'

export class NodeSearch {
  readonly #parts: NodeSearchParts
  /**
   * The addresses that lead to this node itself, and are therefore not asked. There can be several, because DNS may
   * list this node under a host name, or under its address in the other IP version.
   */
  readonly #own: Set<string>
  /**
   * With `lookUp`: the nodes that answered in the last round, by address. The next round asks them again, because the
   * next answer of DNS may be cut short and omit them.
   */
  #occupants: ReadonlyMap<string, Occupant> = new Map()
  /** The addresses that `doubt` found in DNS, but at which no node had answered. The next round asks them. */
  #overlooked: readonly string[] = []
  /** When DNS first answered. */
  #sinceMs: number | undefined

  constructor(parts: NodeSearchParts) {
    this.#parts = parts
    this.#own = new Set([parts.self.address])
  }

  /** For how many milliseconds this node has been getting answers from DNS. It has had its address at least that long. */
  get searchedMs(): number {
    return this.#sinceMs === undefined ? 0 : Math.floor(this.#parts.clock.monotonicMs() - this.#sinceMs)
  }

  /**
   * Runs one round. Never rejects.
   *
   * @param further addresses to ask besides those of discovery.
   * @param suffices whether this answer is enough for the caller. If so, the other addresses get only `STRAGGLER_MS`
   *   more.
   */
  async run(further: readonly string[], suffices: (node: NodeInfo) => boolean): Promise<Search> {
    const { clock, self, candidates, lookUp } = this.#parts
    const startedMs = clock.monotonicMs()
    const errors: string[] = []
    const listed = lookUp && (await lookUp().catch((error: unknown) => void errors.push(messageOf(error))))
    if (listed !== undefined) this.#sinceMs ??= clock.monotonicMs()
    const knownAddresses = [...this.#occupants.keys(), ...this.#overlooked]
    this.#overlooked = []
    const isOther = (address: string): boolean => !this.#own.has(address)
    const addresses = [
      ...new Set([...(listed ?? []), ...candidates(), ...further, ...knownAddresses]),
    ].filter(isOther)
    const answers = await this.#askAll(addresses, suffices, errors)
    if (lookUp !== undefined) this.#remember(answers)
    const nodes = addresses.flatMap((address) => answers.get(address) ?? [])
    const byIncarnation = new Map(nodes.map((node) => [node.incarnation, node]))
    byIncarnation.delete(self.incarnation)
    const silent = addresses.filter((address) => isOther(address) && !answers.has(address))
    return {
      startedMs,
      seen: [...byIncarnation.values()],
      answered: nodes.map(({ name, address }) => `${name} at ${address}`).sort(),
      silent,
      errors: errors.toSorted(),
      gap: lookUp && this.#gapIn(listed, silent),
    }
  }

  /**
   * Returns a reason to wait if DNS, asked at `atMs`, may give a cached list from before the newest node appeared. The
   * newest node is this one, or one that has answered. For example, if caches may keep a list for 30 s, and the newest
   * node appeared 10 s ago, the list can be trusted only in another 20 s.
   *
   * An old list can look complete, because addresses are reused. It may contain the new node's address only because a
   * previous instance had that address. That instance's cluster may still be running, at addresses that the list lacks.
   */
  cacheDoubt(atMs: number = this.#parts.clock.monotonicMs()): string | undefined {
    const maxAgeMs = this.#parts.maxAgeMs?.() ?? 0
    const starts = [...this.#occupants.values()].map(({ sinceMs }) => sinceMs)
    const youngestMs = atMs - Math.max(this.#sinceMs ?? atMs, ...starts)
    if (youngestMs >= maxAgeMs) return undefined
    return `${CACHES_EXPIRE}: by their TTL, ${Math.ceil(maxAgeMs / 1000)} s after the start of the newest instance`
  }

  /**
   * Returns the reason why the last round may have missed an instance, or undefined if there is none. To find out, it
   * compares the round with a list that is recent and complete. Getting a complete list takes many DNS queries. Never
   * rejects.
   */
  async doubt(): Promise<string | undefined> {
    const { clock, lookUp } = this.#parts
    const askedMs = clock.monotonicMs()
    const tooEarly = this.cacheDoubt(askedMs)
    if (lookUp === undefined || tooEarly !== undefined) return tooEarly
    const listed = await lookUp({ whole: true }).catch(() => undefined)
    this.#overlooked = (listed ?? []).filter(
      (address) => !this.#own.has(address) && !this.#occupants.has(address),
    )
    // Check the age again, because the DNS answers just received may have a longer TTL than the earlier ones.
    return this.#gapIn(listed, this.#overlooked) ?? this.cacheDoubt(askedMs)
  }

  /**
   * Asks the silent addresses of a round again, and gives them more time. Returns a reason to wait if a member of some
   * cluster answers. The connection to that member then stays open, so the next round gets its answer sooner. Never
   * rejects.
   */
  async slowMemberDoubt({ silent }: SearchResult): Promise<string | undefined> {
    const request = encodeJoinRequest({ kind: 'who' })
    const askAgain = async (address: string): Promise<NodeInfo> =>
      decodeNodeInfo(await this.#parts.ask(address, request, SLOW_ANSWER_MS))
    const nodes = await Promise.all(silent.map((address) => askAgain(address).catch(() => undefined)))
    const member = nodes.find((node) => node !== undefined && node.clusterId !== null)
    return member && `${member.name} at ${member.address}, a member of a running cluster, to answer in time`
  }

  /**
   * Replaces `#occupants`. Each node gets the earliest time at which it is known to have had its address: when it first
   * answered there, or when it began its own search (`searchedMs`).
   */
  #remember(answers: ReadonlyMap<string, NodeInfo>): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const occupants = new Map<string, Occupant>()
    for (const [address, { incarnation, searchedMs = 0 }] of answers) {
      const lastOccupant = this.#occupants.get(address)
      const knownMs = lastOccupant?.incarnation === incarnation ? lastOccupant.sinceMs : nowMs
      occupants.set(address, { incarnation, sinceMs: Math.min(knownMs, nowMs - searchedMs) })
    }
    this.#occupants = occupants
  }

  /** Asks all addresses at once, and returns the answers by address. Adds the failures to `errors`. */
  async #askAll(
    addresses: readonly string[],
    suffices: (node: NodeInfo) => boolean,
    errors: string[],
  ): Promise<ReadonlyMap<string, NodeInfo>> {
    const { clock, lookUp, ask } = this.#parts
    const request = encodeJoinRequest({ kind: 'who' })
    const answers = new Map<string, NodeInfo>()
    const enough = Promise.withResolvers<void>()
    let timer: Timer
    const askOne = async (address: string): Promise<void> => {
      try {
        const node = decodeNodeInfo(await ask(address, request))
        answers.set(address, node)
        if (suffices(node)) timer ??= clock.after(STRAGGLER_MS, enough.resolve, { keepAlive: false })
      } catch (error) {
        const isOwn = lookUp !== undefined && wasRefusedAs(error, 'itself')
        if (isOwn && this.#own.size < MAX_OWN) this.#own.add(address)
        else errors.push(messageOf(error))
      }
    }
    await Promise.race([Promise.all(addresses.map(askOne)), enough.promise])
    clock.cancel(timer)
    return answers
  }

  /**
   * Returns why the list from DNS does not account for all instances, or undefined if no reason is found. Every listed
   * address must have answered, and the list must include this node. A list without this node may be older than this
   * node, and so may also lack other nodes that have started since.
   */
  #gapIn(listed: readonly string[] | undefined, silent: readonly string[]): string | undefined {
    if (listed === undefined) return 'DNS to answer'
    if (listed.length === 0) return NOTHING_LISTED
    const missing = silent.filter((address) => listed.includes(address))
    if (missing.length > 0) return `${missing.join(', ')} to answer, or to be dropped by DNS`
    return listed.some((address) => this.#own.has(address)) ? undefined : 'DNS to list this node'
  }
}
