/**
 * Spreads the member history (member-history.ts) to all members. That history records what each member has had on its
 * disk, so that a member which returns with an older copy of its data can be refused. The leader sees the
 * acknowledgements that prove this, but the others need the records too, because any of them may lead next.
 *
 * Every half second, the leader updates its history, and sends all records to each member that lacks the newest
 * version. In addition, every node sends its records once to each "run" of another member. A run is one start of a
 * node, and a member that has just started may know less than the others. If a call fails, the member still counts as
 * lacking the records, so they are sent again.
 */
import { untilBeat } from '../../../core/base/time.ts'
import type { Clock, Timer } from '../../ports.ts'
import type { EntryId, NodeId } from '../../../core/raft/index.ts'
import { encodeHistory } from '../peers/history-message.ts'
import type { MemberHistory } from './member-history.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'

const EVERY_MS = 500
const TIMEOUT_MS = 2000

export interface HistorySyncParts {
  readonly clock: Clock
  readonly history: MemberHistory
  readonly self: NodeId
  readonly run: { readonly runId: string; readonly previousRunId: string }
  /** The last committed entry that each member has acknowledged. Empty on a node that does not lead. */
  readonly committedOn: () => ReadonlyMap<NodeId, EntryId>
  readonly send: (to: NodeId, news: Uint8Array, deadline: CallDeadline) => Promise<unknown>
}

export class HistorySync {
  readonly #parts: HistorySyncParts
  /**
   * What each member has received: the version of the history, and the run of the member that received it.
   */
  readonly #sent = new Map<NodeId, { readonly version: number; readonly run: string | undefined }>()
  /** The members to which a call is under way. */
  readonly #sending = new Set<NodeId>()
  #timer: Timer
  #stopped = false

  constructor(parts: HistorySyncParts) {
    this.#parts = parts
  }

  start(): void {
    if (this.#stopped) return
    this.#timer = this.#parts.clock.after(untilBeat(this.#parts.clock, EVERY_MS), () => {
      this.sendDue()
      this.start()
    })
  }

  stop(): void {
    this.#stopped = true
    this.#parts.clock.cancel(this.#timer)
  }

  /**
   * On the leader, first records what the members have acknowledged. Then sends the history to each member that needs
   * it. Called at intervals, and when a peer has connected or disconnected.
   */
  sendDue(): void {
    if (this.#stopped) return
    const { history, self, run, committedOn } = this.#parts
    const committed = committedOn()
    for (const [id, entry] of committed) history.had(id, entry, id === self ? run : undefined)
    for (const id of this.#sent.keys()) if (history.runOf(id) === undefined) this.#sent.delete(id)
    if (history.version === 0) return
    for (const id of history.connected) if (this.#isDue(id, committed.size > 0)) this.#send(id)
  }

  /**
   * Whether the member needs the history now. Any node sends it if the member's current run has not received it from
   * this node. The leader also sends it after each change, because new acknowledgements are recorded there.
   */
  #isDue(id: NodeId, leads: boolean): boolean {
    const { history } = this.#parts
    const reported = this.#sent.get(id)
    if (this.#sending.has(id)) return false
    return reported?.run !== history.runOf(id) || (leads && reported?.version !== history.version)
  }

  #send(id: NodeId): void {
    const { clock, history, send } = this.#parts
    const reported = { version: history.version, run: history.runOf(id) }
    this.#sending.add(id)
    send(id, encodeHistory(history.records), { deadlineMs: clock.monotonicMs() + TIMEOUT_MS }).then(
      () => {
        this.#sending.delete(id)
        this.#sent.set(id, reported)
      },
      () => this.#sending.delete(id),
    )
  }
}
