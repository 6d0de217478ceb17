/**
 * Finds members of the cluster that have moved to another address. Normally the leader writes a member's new address to
 * the log, and all nodes learn it from there. But if most members move at once, they cannot reach each other, so there
 * is no leader to do that.
 *
 * So this node searches at regular intervals. A member is "missing" if this node has no connection to it. The
 * "candidates" are the addresses from the config and from discovery. A search asks the candidates who is there. If a
 * missing member answers, this node dials it at the address in its answer, until the log has a new address for that
 * member (peer-addresses.ts). While no member is missing, the search sends no questions.
 */
import type { Clock, Timer } from '../../ports.ts'
import type { NodeId } from '../../../core/raft/index.ts'
import { idOf } from '../../helpers/address.ts'
import { decodeNodeInfo, encodeJoinRequest } from './join-messages.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import type { PeerAddresses } from './peer-addresses.ts'

/** The pause between two searches while no leader is known. */
const LEADERLESS_MS = 2000
/** The pause between two searches while a leader is known. */
const LED_MS = 15_000
/** A node that does not answer within this time is taken to be absent. */
const ANSWER_MS = 1000

export interface PeerFinderParts {
  readonly clock: Clock
  /** Addresses at which members may be found; this node's own may be among them. */
  readonly candidates: () => readonly string[]
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
  /** Returns the id of this node's cluster, or `''` while the node belongs to no cluster. */
  readonly clusterId: () => string
  readonly hasLeader: () => boolean
  readonly addresses: Pick<PeerAddresses, 'reached' | 'missing' | 'dialAt'>
  /** Lets other work share this timer. Called before each search, even if no member is missing. */
  readonly onRound?: (() => void) | undefined
}

export class PeerFinder {
  readonly #parts: PeerFinderParts
  #timer: Timer
  #stopped = false

  constructor(parts: PeerFinderParts) {
    this.#parts = parts
  }

  /** Schedules the next search. Each search calls this again when it ends. */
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
    const addressById = await this.#queryCandidates()
    if (this.#stopped) return
    for (const { id, dialled, recorded, announced = recorded } of addresses.missing) {
      // If the member was not found, alternate between the address that it gave when it was last connected
      // (`announced`) and its address in the log (`recorded`). `dialled` is the address that is being tried now.
      addresses.dialAt(id, addressById.get(id) ?? (dialled === announced ? recorded : announced))
    }
  }

  /**
   * Asks the candidates who is there, except for this node's own address and the addresses of connected members.
   * Returns the id and address of each node that answers and belongs to this cluster. A refusal, or an answer that
   * cannot be decoded, counts as no answer.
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
