/**
 * Finds members of another cluster with the same name among the addresses that DNS lists. Instances that are stopped are not
 * listed, so empty ones may have founded a cluster in their absence.
 *
 * A node that starts on its data takes part in no election until it has looked, and while it finds such a member. It still
 * follows a leader of its own cluster, and once it has known one it only reports what it finds. A node listens before it
 * looks, so of two listed nodes that start together at least one finds the other.
 *
 * The wait also ends at a survivor: a connected member that has known a leader since its own start. No cluster was founded
 * while DNS listed that member, so the other one is the stray, and must not keep a lost majority from returning.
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

/** The time for an answer, and the longest that the first look holds back an election. */
const ANSWER_MS = 1000
/** Maximum number of addresses in a text. */
const MAX_NAMED = 3

export interface OtherClusterWatchParts {
  readonly clock: Clock
  /** Where others reach this node. */
  readonly address: string
  /** Empty while this node belongs to none. */
  readonly clusterId: () => string
  /** See `Discovery.lookUp`. */
  readonly lookUp: (options: { readonly whole: boolean }) => Promise<readonly string[]>
  /** The last response of DNS. */
  readonly listed: () => readonly string[]
  /** The addresses of this node and of the members that it is connected to. */
  readonly reached: () => ReadonlySet<string>
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
  /** Called when `problem` appears, and with undefined when it ends. */
  readonly report: (problem: string | undefined) => void
}

export class OtherClusterWatch implements OtherClusters {
  readonly #parts: OtherClusterWatchParts
  /** Addresses at which a member of another cluster has answered. */
  readonly #found = new Set<string>()
  /** The node has started on the data of a cluster, and has known neither a leader nor a survivor since. */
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
   * Takes the first look, once the node listens.
   *
   * @param wake called when `abstains` may have ended.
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
    // Look after the first answer, and again with the whole list, which may come too late. Discovery reports a failure of DNS.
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

  /** Asks the listed addresses that are not those of connected members. Never rejects. */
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
      // A member that has become silent may only be cut off, until DNS drops it.
      return wasRefusedAs(error, 'otherClusterId') || (this.#found.has(address) && listed().includes(address))
    }
  }

  #record(address: string, isOther: boolean): void {
    if (this.#stopped) return
    const hadFound = this.#found.size > 0
    if (isOther) this.#found.add(address)
    else this.#found.delete(address)
    if (hadFound === this.#found.size > 0) return
    this.#parts.report(this.problem)
    if (hadFound) this.#wake()
  }
}
