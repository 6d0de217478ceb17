/**
 * Measures how long each follower takes to get the entries that this node appends as leader. Only while the
 * event has listeners: without them an entry and an answer of a follower cost one check each.
 */
import type { EntryId, Message, NodeId } from '../../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../telemetry.ts'

/** The newest entries; a follower that is farther behind is not timed. */
const MOST = 1024

export class ReplicationTimes {
  readonly #event: TelemetryEvent<TelemetryEvents['log.replicate']>
  readonly #nowMs: () => number
  /** In the order of the log, all of one term. */
  #appended: (EntryId & { readonly atMs: number })[] = []
  /** Up to where each follower has them. */
  readonly #reached = new Map<NodeId, number>()

  constructor(event: TelemetryEvent<TelemetryEvents['log.replicate']>, nowMs: () => number) {
    this.#event = event
    this.#nowMs = nowMs
  }

  appended(ids: readonly EntryId[]): void {
    if (!this.#event.isWanted) return
    if (this.#appended.at(-1)?.term !== ids[0]?.term) {
      this.#appended = []
      this.#reached.clear()
    }
    const atMs = this.#nowMs()
    for (const { index, term } of ids) this.#appended.push({ index, term, atMs })
    if (this.#appended.length > 2 * MOST) this.#appended.splice(0, this.#appended.length - MOST)
  }

  /** Notes how far the log of a follower is, if the message is a response to this leader. */
  received(follower: NodeId, message: Message): void {
    if (this.#appended.length === 0 || message.type !== 'appendEntriesResult') return
    const { term, matchIndex } = message
    const reached = this.#reached.get(follower) ?? 0
    if (matchIndex <= reached || this.#appended[0]!.term !== term) return
    this.#reached.set(follower, matchIndex)
    if (!this.#event.isWanted) return
    const nowMs = this.#nowMs()
    const last = this.#appended.findLastIndex(({ index }) => index <= reached)
    for (const { index, atMs } of this.#appended.slice(last + 1)) {
      if (index > matchIndex) return
      this.#event.emit({ follower, index, term, durationMs: nowMs - atMs })
    }
  }
}
