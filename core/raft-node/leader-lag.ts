/**
 * A follower that forwards much data asks the leader how far its snapshots or its change log lag, to slow down its own callers
 * (core/node/pacing.ts). A leader of an earlier version refuses the call, which counts as no lag. COMPAT(wire, a02cb9ec)
 */
import type { NodePorts } from '../node/node-state.ts'
import type { Pacing } from '../node/pacing.ts'
import type { NodeId } from '../raft/index.ts'
import { decodeLag } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'

/** Forwarded bytes between two questions to a leader that had no lag. One that lags is asked with each forwarded call. */
const ASK_BYTES = 256 * 1024
const TIMEOUT_MS = 5000

export class LeaderLag {
  readonly #ports: Pick<NodePorts, 'network' | 'clock'>
  readonly #pacing: Pick<Pacing, 'leaderReported'>
  #forwardedBytes = 0
  #lag = 0
  #isAsking = false

  constructor(ports: Pick<NodePorts, 'network' | 'clock'>, pacing: Pick<Pacing, 'leaderReported'>) {
    this.#ports = ports
    this.#pacing = pacing
  }

  /** The leader has appended these entries of this node. */
  forwarded(leader: NodeId, datas: readonly Uint8Array[]): void {
    for (const { length } of datas) this.#forwardedBytes += length
    if (!this.#isAsking && (this.#lag > 0 || this.#forwardedBytes >= ASK_BYTES)) void this.#ask(leader)
  }

  async #ask(leader: NodeId): Promise<void> {
    const { network, clock } = this.#ports
    this.#isAsking = true
    this.#forwardedBytes = 0
    try {
      const deadline = { deadlineMs: clock.monotonicMs() + TIMEOUT_MS }
      this.#lag = decodeLag(await network.call(leader, encodeCall({ kind: 'lag' }), deadline))
    } catch {
      this.#lag = 0
    }
    this.#isAsking = false
    this.#pacing.leaderReported(this.#lag)
  }
}
