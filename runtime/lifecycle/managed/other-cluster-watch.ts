/**
 * Keeps a returning node from reviving its old cluster beside a new one with the same name. DNS lists only running
 * nodes. So while all members of a cluster are stopped, nodes with empty disks may find nobody, and create a new
 * cluster. If the old members then came back and elected a leader, two clusters would accept writes.
 *
 * A node that starts with the data of a cluster is called "returning". It asks the node at each address in DNS to
 * describe itself. A member of another cluster refuses to answer, because the cluster ids differ. The returning node
 * "abstains" (takes part in no election) until it has asked, and for as long as it finds such a member. Each node opens
 * its port before it asks, so if two listed nodes start together, at least one finds the other.
 *
 * In two cases the node stops counting as returning. It then still reports other clusters, but no longer abstains.
 * - It learns of a leader of its own cluster. (Abstaining does not keep it from following a leader.)
 * - It is connected to a "survivor": a member of its own cluster that has known a leader and has kept running since.
 *   DNS has listed the survivor all that time, so empty nodes had no reason to create a cluster. The other cluster is
 *   therefore the one that should not exist, and must not keep this cluster from electing a leader.
 */
import { OTHER_CLUSTER } from '../../../engine/helpers/address.ts'
import { wasRefusedAs } from '../../../engine/raft-driver/peers/refusal.ts'
import type { CallDeadline } from '../../../engine/node/replicated-log.ts'
import type { Clock, Timer } from '../../../engine/ports.ts'
import type { OtherClusters } from '../../../engine/raft-driver/managed/other-clusters.ts'
import {
  type NodeInfo,
  decodeNodeInfo,
  encodeJoinRequest,
} from '../../../engine/raft-driver/peers/join-messages.ts'

/**
 * How long to wait for an answer. Also the longest time that the first round of questions delays an election. The other
 * node needs about four passes of its event loop to refuse a new connection, and its application may be busy.
 */
const ANSWER_MS = 3000
/** The maximum number of addresses that a log message lists. */
const MAX_NAMED = 3

export interface OtherClusterWatchParts {
  readonly clock: Clock
  /** Where others reach this node. */
  readonly address: string
  /** Returns the id of this node's cluster, or an empty string while the node belongs to no cluster. */
  readonly clusterId: () => string
  /** Queries DNS now. Without `whole`, it may resolve with a truncated list. */
  readonly lookUp: (options: { readonly whole: boolean }) => Promise<readonly string[]>
  /** The last response of DNS. */
  readonly listed: () => readonly string[]
  /** The addresses of this node and of the members that it is connected to. */
  readonly reached: () => ReadonlySet<string>
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
  /** Called with `problem` when another cluster is first found, and with undefined when none is found any more. */
  readonly report: (problem: string | undefined) => void
}

export class OtherClusterWatch implements OtherClusters {
  readonly #parts: OtherClusterWatchParts
  /** Addresses at which a member of another cluster has answered. */
  readonly #found = new Set<string>()
  /** True from a start with the data of a cluster until the node finds a leader or a survivor. */
  #isReturning: boolean
  #hasKnownLeader = false
  #hasLooked = false
  #stopped = false
  #timer: Timer
  #wake: () => void = () => {}

  constructor(parts: OtherClusterWatchParts) {
    this.#parts = parts
    this.#isReturning = parts.clusterId() !== ''
  }

  get abstains(): boolean {
    return this.#isReturning && (!this.#hasLooked || this.#found.size > 0)
  }

  get isSurvivor(): boolean {
    return this.#hasKnownLeader
  }

  /** Explains why the node abstains, as the text after "waits for". Undefined unless another cluster is the reason. */
  get waitsFor(): string | undefined {
    if (!this.#isReturning || this.#found.size === 0) return undefined
    return `an operator, because ${this.#finding}. This node keeps its data, and takes part in no election. Either move its data directory aside, so that it joins that cluster; or stop all instances of that cluster, and this node continues by itself`
  }

  get problem(): string | undefined {
    if (this.#found.size === 0) return undefined
    return this.#isReturning
      ? `this node waits for ${this.waitsFor}`
      : `${this.#finding}. The two share no data: stop the instances of one, and move their data directories aside`
  }

  get #finding(): string {
    const addresses = [...this.#found].sort()
    const more = addresses.length > MAX_NAMED ? ` and ${addresses.length - MAX_NAMED} more` : ''
    return `DNS lists ${OTHER_CLUSTER}, at ${addresses.slice(0, MAX_NAMED).join(', ')}${more}`
  }

  /**
   * Starts the first round of questions on a returning node. Call it once the node listens.
   *
   * @param wake called when `abstains` may have become false.
   */
  start(wake: () => void): void {
    if (!this.#isReturning || this.#stopped) return
    const { clock, lookUp } = this.#parts
    const looked = (): void => {
      clock.cancel(this.#timer)
      this.#hasLooked = true
      if (!this.#stopped) wake()
    }
    this.#wake = wake
    this.#timer = clock.after(ANSWER_MS, looked)
    // Look up and ask the addresses twice, in parallel. The ordinary DNS answer may be truncated, and the whole list
    // may arrive only after the timer has fired. Ignore a failure of DNS here, because the node's discovery reports it.
    const looks = [false, true].map(async (whole) => {
      await lookUp({ whole }).catch(() => undefined)
      await this.askListed()
    })
    void Promise.all(looks).then(looked)
  }

  stop(): void {
    this.#stopped = true
    this.#parts.clock.cancel(this.#timer)
  }

  leaderKnown(): void {
    this.#hasKnownLeader = true
    this.#isReturning = false
  }

  /**
   * Updates `#found`. Asks the addresses that DNS lists and those found earlier, except for the addresses of connected
   * members. The node's discovery also calls this in each of its rounds. Never rejects.
   */
  async askListed(): Promise<void> {
    const { clusterId, listed, reached } = this.#parts
    if (this.#stopped || clusterId() === '') return
    const ours = reached()
    const addresses = [...new Set([...listed(), ...this.#found])]
    await Promise.all(
      addresses.map(async (address) =>
        this.#record(address, !ours.has(address) && (await this.#isOther(address))),
      ),
    )
    if (this.#isReturning && this.#found.size > 0) await this.#lookForSurvivor()
  }

  async #lookForSurvivor(): Promise<void> {
    const { address: own, clusterId, reached } = this.#parts
    const members = [...reached()].filter((address) => address !== own)
    const answers = await Promise.all(members.map((address) => this.#who(address).catch(() => undefined)))
    if (this.#stopped || !answers.some((node) => node?.isSurvivor && node.clusterId === clusterId())) return
    this.#isReturning = false
    this.#wake()
  }

  /** Asks the node at this address to describe itself. */
  async #who(address: string): Promise<NodeInfo> {
    const { clock, call } = this.#parts
    const deadlineMs = clock.monotonicMs() + ANSWER_MS
    return decodeNodeInfo(await call(address, encodeJoinRequest({ kind: 'who' }), { deadlineMs }))
  }

  async #isOther(address: string): Promise<boolean> {
    const { listed } = this.#parts
    try {
      await this.#who(address)
      return false
    } catch (error) {
      // If the node there has refused this cluster's id, it belongs to another cluster. Any other failure proves
      // nothing, because that node may only be cut off. So keep the earlier finding for as long as DNS lists the
      // address.
      return wasRefusedAs(error, 'otherClusterId') || (this.#found.has(address) && listed().includes(address))
    }
  }

  #record(address: string, isOther: boolean): void {
    if (this.#stopped) return
    const hadFound = this.#found.size > 0
    if (isOther) this.#found.add(address)
    else this.#found.delete(address)
    // Report only when the first address is found, or when the last one is gone.
    if (hadFound === this.#found.size > 0) return
    this.#parts.report(this.problem)
    if (hadFound) this.#wake()
  }
}
