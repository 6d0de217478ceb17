/**
 * Keeps a member that is too old (helpers/version.ts) out of consensus. A peer names its version in its hello, and
 * peering.ts refuses it there.
 *
 * COMPAT(wire, 17513048): the hello of that build names no version, and looks like that of the builds before it. So such
 * a peer is admitted, and then asked for its state, which has its version. No Raft message goes to it or comes from it
 * until it has answered. Raft takes that for a loss of messages, and sends them again.
 */
import type { NodeId } from '../../../core/raft/index.ts'
import { isTooOld, tooOldMessage } from '../../helpers/version.ts'
import type { Hello, Transport } from '../../ports.ts'
import { decodeState } from './peer-answers.ts'
import { encodeCall } from './peer-calls.ts'

const ANSWER_MS = 10_000

/** A run (one start of a node) whose hello has named no version. */
interface Run {
  readonly runId: string
  state: 'unknown' | 'asking' | 'accepted' | 'refused'
  version?: string
}

export class VersionCheck {
  readonly #transport: Pick<Transport, 'call' | 'reconnect'>
  readonly #nowMs: () => number
  readonly #runs = new Map<NodeId, Run>()

  constructor(transport: Pick<Transport, 'call' | 'reconnect'>, nowMs: () => number) {
    this.#transport = transport
    this.#nowMs = nowMs
  }

  /** Why the peer with this hello must be refused. Undefined if it is not known to be too old. */
  refusalOf(id: NodeId, { runId, version }: Hello): string | undefined {
    const run = this.#runs.get(id)
    const knownVersion = version ?? (run?.runId === runId ? run.version : undefined)
    return knownVersion !== undefined && isTooOld(knownVersion) ? tooOldMessage(id, knownVersion) : undefined
  }

  /** Called for each peer that is admitted as a member. */
  admitted(id: NodeId, { runId, version }: Hello): void {
    if (version !== undefined) this.#runs.delete(id)
    else if (this.#runs.get(id)?.runId !== runId) this.#runs.set(id, { runId, state: 'unknown' })
  }

  /** Whether Raft's messages may pass to and from this peer. Asks the peer for its version if that is unknown. */
  isAccepted(id: NodeId): boolean {
    this.ask(id)
    return (this.#runs.get(id)?.state ?? 'accepted') === 'accepted'
  }

  /** Asks the peer for its version, unless that is known or a question is on its way. */
  ask(id: NodeId): void {
    const run = this.#runs.get(id)
    if (run?.state === 'unknown') void this.#learnVersion(id, run)
  }

  /** Says for each of these members that was refused what the operator must do. */
  warningsAbout(ids: readonly NodeId[]): string[] {
    return ids.flatMap((id) => {
      const run = this.#runs.get(id)
      return run?.state === 'refused' ? tooOldMessage(id, run.version) : []
    })
  }

  async #learnVersion(id: NodeId, run: Run): Promise<void> {
    run.state = 'asking'
    try {
      const deadline = { deadlineMs: this.#nowMs() + ANSWER_MS }
      const answer = await this.#transport.call(id, encodeCall({ kind: 'state' }), deadline)
      run.version = decodeState(answer).version
      run.state = isTooOld(run.version) ? 'refused' : 'accepted'
      // The next handshake tells the peer why it is refused.
      if (run.state === 'refused') this.#transport.reconnect(id)
    } catch {
      // The next message to or from the peer asks again.
      run.state = 'unknown'
    }
  }
}
