/**
 * A follower forwards the commands of its callers to the leader, which appends them and returns their
 * positions in the log. The results come from this node's own machine, when it has applied them: so a caller
 * sees its own writes, and a lost response loses nothing else.
 *
 * Commands that certainly did not arrive, or were refused, wait for the next leader; those that may have
 * arrived are never sent again (H31). One call is in flight at a time while the next is collected, so that writes
 * keep the order in which they were made: refused commands are older than all that wait.
 */
import { AbortError, ConcordError } from '../errors.ts'
import { tracesInAll } from '../machine/index.ts'
import type { NodeId } from '../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import type { LeaderView, NodePorts, NodeState } from '../node/node-state.ts'
import type { LeaderLag } from './leader-lag.ts'
import { decodePlaced } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'
import type { Proposals, TakenBatches } from '../node/proposals.ts'

/** A leader that has not returned their positions within this time counts as lost. Callers give up before. */
const TIMEOUT_MS = 10_000
/**
 * A leader that has handed over answers within this time. One that has not answered, and that another node
 * has replaced, is lost: often it was silent for all of the election already.
 */
const REPLACED_MS = 500
/** How long such a call waits at least once the next leader is known: after a stall of this node, its answer may be unread. */
const UNREAD_MS = 20
/** Most bytes of entries in one call. */
const CALL_BYTES = 1024 * 1024

type Follower = Pick<NodeState, 'nowMs' | 'schedule'> & {
  readonly leader: Pick<LeaderView, 'id' | 'otherId'>
  readonly leaderLag: Pick<LeaderLag, 'forwarded'>
}

interface InFlight {
  readonly leader: NodeId
  readonly giveUp: AbortController
  readonly sentMs: number
  /** When this node learned that another one leads. */
  replacedMs?: number | undefined
}

export class Forwarding {
  readonly #node: Follower
  readonly #proposals: Proposals
  readonly #network: NodePorts['network']
  readonly #forwarded: TelemetryEvent<TelemetryEvents['log.forward']>
  /** The leader that has refused, or cannot be reached: tried again when another node leads, or at the next tick. */
  #avoided: NodeId | null = null
  #inFlight: InFlight | undefined

  constructor(node: Follower, proposals: Proposals, ports: Pick<NodePorts, 'network' | 'telemetry'>) {
    this.#node = node
    this.#proposals = proposals
    this.#network = ports.network
    this.#forwarded = ports.telemetry.event('log.forward')
  }

  /**
   * A call is in flight. Commands that wait behind it are newer, and must not be placed before it, here or
   * elsewhere.
   */
  get isInFlight(): boolean {
    return this.#inFlight !== undefined
  }

  /** Sends the collected commands, if there is a leader. */
  forward(): void {
    const leader = this.#node.leader.otherId
    if (leader === null || leader === this.#avoided || this.isInFlight) return
    const taken = this.#proposals.take(CALL_BYTES)
    if (taken !== undefined) void this.#send(leader, taken)
  }

  /** Allows the avoided node to be tried again, and gives up a call to a leader that has been replaced. */
  retry(): void {
    this.#avoided = null
    const call = this.#inFlight
    if (call === undefined) return
    const leading = this.#node.leader.id
    if (leading === null || leading === call.leader) return
    const nowMs = this.#node.nowMs()
    call.replacedMs ??= nowMs
    if (nowMs - call.sentMs >= REPLACED_MS && nowMs - call.replacedMs >= UNREAD_MS) call.giveUp.abort()
  }

  async #send(leader: NodeId, taken: TakenBatches): Promise<void> {
    const proposals = this.#proposals
    const giveUp = new AbortController()
    const sentMs = this.#node.nowMs()
    this.#inFlight = { leader, giveUp, sentMs }
    let isTaken = false
    try {
      const deadlineMs = sentMs + TIMEOUT_MS
      const answer = await this.#network.call(leader, encodeCall({ kind: 'place', datas: taken.datas }), {
        deadlineMs,
        signal: giveUp.signal,
      })
      const { index, term } = decodePlaced(answer)
      isTaken = true
      this.#node.leaderLag.forwarded(leader, taken.datas)
      proposals.place(
        taken,
        taken.datas.map((_, position) => ({ index: index + position, term })),
      )
    } catch (error) {
      this.#failed(leader, taken, error)
    }
    this.#inFlight = undefined
    if (this.#forwarded.isWanted) this.#emitForwarded(leader, taken, sentMs, isTaken)
    this.#node.schedule('event')
  }

  #emitForwarded(leader: NodeId, { datas }: TakenBatches, sentMs: number, isTaken: boolean): void {
    this.#forwarded.emit({
      leader,
      bytes: datas.reduce((sum, { length }) => sum + length, 0),
      durationMs: this.#node.nowMs() - sentMs,
      isTaken,
      traces: tracesInAll(datas),
    })
  }

  #failed(leader: NodeId, taken: TakenBatches, error: unknown): void {
    const proposals = this.#proposals
    const known = ConcordError.is(error) || error instanceof AbortError ? error : undefined
    if (known?.outcome !== 'not-applied') {
      proposals.failUnknown(taken, (hasRequestId) => forwardingFailed(leader, hasRequestId, error))
    } else if (known.code === 'OVERLOADED' || known.code === 'STORAGE_FULL') {
      proposals.failUnknown(taken, () => known)
    } else {
      this.#avoided = leader
      proposals.requeue(taken)
    }
  }
}

function forwardingFailed(leader: NodeId, hasRequestId: boolean, cause: unknown): ConcordError {
  const why = `the leader ${leader} was lost before it confirmed the write, which may have taken effect`
  return new ConcordError('CONNECTION_LOST', why, { retryable: hasRequestId, cause })
}
