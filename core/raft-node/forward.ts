/**
 * A follower forwards the commands of its callers to the leader, which appends them and returns their
 * positions in the log. The results come from this node's own machine, when it has applied them: so a caller
 * sees its own writes.
 *
 * One call is in flight at a time while the next is collected, so that writes keep the order in which they were made.
 * A call is valid in one term only, and its first entry has a mark. So a call without an answer is in doubt only until:
 *
 * - this node applies the marked entry, which gives the positions;
 * - it applies an entry of a later term, after which the call can never be committed; or
 * - the leader of that term says what became of it (forwarded-calls.ts).
 *
 * Commands are sent again only when they are certainly in no log that can be committed (H31).
 */
import { AbortError, ConcordError } from '../errors.ts'
import { firstCallNumber, forwardMark, tracesInAll } from '../machine/index.ts'
import type { Entry, EntryId, NodeId, Term } from '../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import type { LeaderView, NodePorts, NodeState } from '../node/node-state.ts'
import type { ForwardId } from './forwarded-calls.ts'
import type { LeaderLag } from './leader-lag.ts'
import { decodeFound, decodePlaced, isUnknownCall } from './peers/peer-answers.ts'
import { encodeCall, type PeerCall } from './peers/peer-calls.ts'
import type { Proposals, TakenBatches } from '../node/proposals.ts'
import { skippedBySnapshot } from '../node/waiters.ts'

/** A request that the leader has not answered within this time counts as lost. */
const TIMEOUT_MS = 10_000
/**
 * How long a call that is valid in any term still waits for its answer once another node leads. A leader that has handed over
 * answers within this time. COMPAT(wire, e3792eb9)
 */
const REPLACED_MS = 500
/** Most bytes of entries in one call. */
const CALL_BYTES = 1024 * 1024

type Follower = Pick<NodeState, 'nowMs' | 'schedule'> & {
  readonly leader: Pick<LeaderView, 'id' | 'otherId'> & { readonly term: Term }
  readonly leaderLag: Pick<LeaderLag, 'forwarded'>
}

interface Call extends ForwardId {
  readonly leader: NodeId
  readonly taken: TakenBatches
  readonly mark: Uint8Array
  readonly sentMs: number
  /** The leader appends the call only in `term`, and answers questions about it. */
  readonly isFenced: boolean
  /** Ends the request that waits for the leader; undefined while there is none. */
  request: AbortController | undefined
  /** The marked entry may be in a snapshot that this node has installed. */
  mayBeSkipped: boolean
  /** When this node learned that another one leads. */
  replacedMs: number | undefined
}

export class Forwarding {
  readonly #node: Follower
  readonly #proposals: Proposals
  readonly #network: NodePorts['network']
  readonly #forwarded: TelemetryEvent<TelemetryEvents['log.forward']>
  readonly #origin: number
  #lastNumber: number
  /** The leader that has refused, or cannot be reached: tried again when another node leads, or at the next tick. */
  #avoided: NodeId | null = null
  /** A term whose leader takes only calls that are valid in any term. COMPAT(wire, e3792eb9) */
  #unfencedTerm: Term = 0
  #call: Call | undefined

  constructor(
    node: Follower,
    proposals: Proposals,
    ports: Pick<NodePorts, 'network' | 'telemetry' | 'runId'>,
  ) {
    this.#node = node
    this.#proposals = proposals
    this.#network = ports.network
    this.#forwarded = ports.telemetry.event('log.forward')
    this.#origin = this.#lastNumber = firstCallNumber(ports.runId)
  }

  /**
   * A call is in flight, or in doubt. Commands that wait behind it are newer, and must not be placed before it, here or
   * elsewhere.
   */
  get isInFlight(): boolean {
    return this.#call !== undefined
  }

  /** Sends the collected commands, if there is a leader. */
  forward(): void {
    const { otherId: leader, term } = this.#node.leader
    if (leader === null || leader === this.#avoided || this.isInFlight) return
    const taken = this.#proposals.take(CALL_BYTES)
    if (taken === undefined) return
    const number = ++this.#lastNumber
    this.#call = {
      term,
      origin: this.#origin,
      number,
      leader,
      taken,
      mark: forwardMark(number),
      sentMs: this.#node.nowMs(),
      isFenced: term !== this.#unfencedTerm,
      request: undefined,
      mayBeSkipped: false,
      replacedMs: undefined,
    }
    void this.#send(this.#call)
  }

  /** Allows the avoided node to be tried again, and asks again about a call that is in doubt. */
  retry(): void {
    this.#avoided = null
    const call = this.#call
    if (call === undefined) return
    const { id: leading, term } = this.#node.leader
    if (call.isFenced) {
      if (call.request === undefined && term === call.term) void this.#ask(call)
    } else if (leading !== null && leading !== call.leader) {
      call.replacedMs ??= this.#node.nowMs()
      if (this.#node.nowMs() - call.replacedMs >= REPLACED_MS) call.request?.abort()
    }
  }

  /** Called for each applied entry, before its callers are answered. */
  applied(entry: Entry): void {
    const call = this.#call
    if (call === undefined) return
    if (isFirstOf(call, entry.data)) this.#placed(call, entry)
    else this.#reached(call, entry.term)
  }

  /** A snapshot has brought this node to an entry of `term`. */
  installed(term: Term): void {
    const call = this.#call
    if (call === undefined) return
    if (term >= call.term) call.mayBeSkipped = true
    this.#reached(call, term)
  }

  /** Terms never fall along the log, so a call that is not before an entry of a later term will not come after it either. */
  #reached(call: Call, term: Term): void {
    if (!call.isFenced || term <= call.term) return
    if (call.mayBeSkipped) this.#fail(call, skippedBySnapshot)
    else this.#requeue(call)
  }

  async #send(call: Call): Promise<void> {
    const [first, ...others] = call.taken.datas
    const datas = [Buffer.concat([first!, call.mark]), ...others]
    try {
      const answer = await this.#request(call, { kind: 'place', datas, id: call.isFenced ? call : undefined })
      if (call !== this.#call) return
      if (!call.isFenced || !isUnknownCall(answer)) return this.#placed(call, decodePlaced(answer))
      this.#unfencedTerm = call.term
      this.#requeue(call)
    } catch (error) {
      if (call === this.#call) this.#sendFailed(call, error)
    }
  }

  #sendFailed(call: Call, error: unknown): void {
    const known = ConcordError.is(error) || error instanceof AbortError ? error : undefined
    if (known?.outcome !== 'not-applied') {
      if (call.isFenced) void this.#ask(call)
      else this.#fail(call, forwardingFailed(call.leader, error))
    } else if (known.code === 'OVERLOADED' || known.code === 'STORAGE_FULL') {
      this.#fail(call, () => known)
    } else {
      this.#avoided = call.leader
      this.#requeue(call)
    }
  }

  /** Asks the leader what became of a call. Without an answer the call stays in doubt. */
  async #ask(call: Call): Promise<void> {
    let first: EntryId | undefined
    try {
      const answer = await this.#request(call, { kind: 'findPlaced', id: call })
      if (call !== this.#call) return
      // The node may have taken the call, and then have been rolled back. COMPAT(wire, e3792eb9)
      if (isUnknownCall(answer)) return this.#fail(call, forwardingFailed(call.leader))
      first = decodeFound(answer)
    } catch {
      return
    }
    if (first === undefined) this.#requeue(call)
    else this.#placed(call, first)
  }

  async #request(call: Call, request: PeerCall): Promise<Uint8Array> {
    const { signal } = (call.request = new AbortController())
    try {
      const deadline = { deadlineMs: this.#node.nowMs() + TIMEOUT_MS, signal }
      return await this.#network.call(call.leader, encodeCall(request), deadline)
    } finally {
      call.request = undefined
    }
  }

  /** The entries of a call follow each other, in one term. */
  #placed(call: Call, { index, term }: EntryId): void {
    const { leader, taken } = call
    this.#end(call, true)
    this.#node.leaderLag.forwarded(leader, taken.datas)
    this.#proposals.place(
      taken,
      taken.datas.map((_, position) => ({ index: index + position, term })),
    )
  }

  #requeue(call: Call): void {
    this.#end(call, false)
    this.#proposals.requeue(call.taken)
  }

  #fail(call: Call, error: (hasRequestId: boolean) => Error): void {
    this.#end(call, false)
    this.#proposals.failUnknown(call.taken, error)
  }

  #end({ leader, taken: { datas }, sentMs, request }: Call, isTaken: boolean): void {
    this.#call = undefined
    // The answer of a leader that has appended the call is on its way, and is cheaper than an abort.
    if (!isTaken) request?.abort()
    this.#node.schedule('event')
    if (!this.#forwarded.isWanted) return
    this.#forwarded.emit({
      leader,
      bytes: datas.reduce((sum, { length }) => sum + length, 0),
      durationMs: this.#node.nowMs() - sentMs,
      isTaken,
      traces: tracesInAll(datas),
    })
  }
}

/** Whether `data` is that of the call's first entry. */
function isFirstOf({ taken, mark }: Call, data: Uint8Array): boolean {
  const markAt = taken.datas[0]!.length
  return data.length === markAt + mark.length && mark.every((byte, at) => byte === data[markAt + at])
}

function forwardingFailed(leader: NodeId, cause?: unknown): (hasRequestId: boolean) => ConcordError {
  const why = `the leader ${leader} was lost before it confirmed the write, which may have taken effect`
  return (hasRequestId) => new ConcordError('CONNECTION_LOST', why, { retryable: hasRequestId, cause })
}
