/**
 * Finds members that are not at their address in the log. Address changes go through the log, but when most
 * members have moved at once, no leader can record them. This node then queries the addresses from the
 * config and from discovery. It connects to a member at the address in that member's response, until the log has
 * this address too (peer-addresses.ts). While all members are connected, no questions are sent.
 */
import type { Clock, Timer } from '../../ports.ts'
import type { NodeId } from '../../../core/raft/index.ts'
import { idOf } from '../../helpers/address.ts'
import { decodeNodeInfo, encodeJoinRequest } from './join-messages.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import type { PeerAddresses } from './peer-addresses.ts'

/** Between two searches: without a leader, and with one. */
const LEADERLESS_MS = 2000
const LED_MS = 15_000
/** A node that does not answer within this time is taken to be absent. */
const ANSWER_MS = 1000

export interface PeerFinderParts {
  readonly clock: Clock
  /** Addresses at which members may be found; this node's own may be among them. */
  readonly candidates: () => readonly string[]
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
  /** Empty while this node belongs to none. */
  readonly clusterId: () => string
  readonly hasLeader: () => boolean
  readonly addresses: Pick<PeerAddresses, 'reached' | 'missing' | 'dialAt'>
  /** Called at the time of each search, also when no member is missing. */
  readonly onRound?: (() => void) | undefined
}

export class PeerFinder {
  readonly #parts: PeerFinderParts
  #timer: Timer
  #stopped = false

  constructor(parts: PeerFinderParts) {
    this.#parts = parts
  }

  start(): void {
    const { clock, hasLeader } = this.#parts
    if (this.#stopped) return
    const waitMs = hasLeader() ? LED_MS : LEADERLESS_MS
    this.#timer = clock.after(waitMs, () => void this.#search().finally(() => this.start()))
  }

  stop(): void {
    this.#stopped = true
    this.#parts.clock.cancel(this.#timer)
  }

  async #search(): Promise<void> {
    const { addresses, clusterId, onRound } = this.#parts
    onRound?.()
    if (clusterId() === '' || addresses.missing.length === 0) return
    const found = await this.#queryCandidates()
    if (this.#stopped) return
    for (const { id, dialled, recorded, announced = recorded } of addresses.missing) {
      // Not found: the address that it gave last and the one in the log are tried in turn.
      addresses.dialAt(id, found.get(id) ?? (dialled === announced ? recorded : announced))
    }
  }

  /**
   * The members that respond at the configured and discovered addresses, and the address that each gives. A refusal, or
   * an answer that cannot be decoded, counts as no answer.
   */
  async #queryCandidates(): Promise<ReadonlyMap<NodeId, string>> {
    const { clock, addresses, call, candidates, clusterId } = this.#parts
    const request = encodeJoinRequest({ kind: 'who' })
    const deadlineMs = clock.monotonicMs() + ANSWER_MS
    const hints = new Set(candidates().filter((address) => !addresses.reached.has(address)))
    const answers = await Promise.all(
      [...hints].map((address) =>
        call(address, request, { deadlineMs })
          .then(decodeNodeInfo)
          .catch(() => undefined),
      ),
    )
    const ours = answers.filter((node) => node !== undefined && node.clusterId === clusterId())
    return new Map(ours.map((node) => [idOf(node!), node!.address]))
  }
}
