/**
 * Spreads the member history (member-history.ts) to all members. The history has one record per member, which says what
 * that member has had on its disk. With it, a member that returns with an older copy of its data can be refused. Only
 * the leader sees which entries the members acknowledge, but the others need the records too, because any of them may
 * lead next.
 *
 * The records are sent in two cases:
 *
 * - Every half second, the leader updates its history, and sends it to each member that lacks the newest version.
 * - Every node sends its history once to each "run" of another member. A run lasts from a node's start to its end. A
 *   member that has just started may know less than the others.
 *
 * If a call fails, the member still counts as lacking the records, so they are sent again.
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
  /** For each member, the version of the history that it last received from this node, and its run at that time. */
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
   * Whether the member needs the history now. Every node sends the history once to each run of the member. The leader
   * also sends it after each change, because only the leader learns of new acknowledgements.
   */
  #isDue(id: NodeId, leads: boolean): boolean {
    const { history } = this.#parts
    const delivery = this.#sent.get(id)
    if (this.#sending.has(id)) return false
    return delivery?.run !== history.runOf(id) || (leads && delivery?.version !== history.version)
  }

  #send(id: NodeId): void {
    const { clock, history, send } = this.#parts
    const delivery = { version: history.version, run: history.runOf(id) }
    this.#sending.add(id)
    send(id, encodeHistory(history.records), { deadlineMs: clock.monotonicMs() + TIMEOUT_MS }).then(
      () => {
        this.#sending.delete(id)
        this.#sent.set(id, delivery)
      },
      () => this.#sending.delete(id),
    )
  }
}
