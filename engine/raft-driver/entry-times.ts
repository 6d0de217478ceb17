/**
 * Measures how long replication takes on the leader, for two telemetry events. `log.commit` reports the time from
 * appending an entry until it is committed. `log.replicate` reports the time from appending an entry until a follower
 * has acknowledged it, once for each follower.
 *
 * Each class keeps a list of the appended entries with their times, and looks an entry up when the commit or the
 * acknowledgement arrives. Entries are listed only while the event has listeners (`isWanted`). Without listeners, an
 * entry or a follower's answer costs only a few checks.
 */
import { tracesIn } from '../../core/machine/index.ts'
import type { Entry, EntryId, Message, NodeId } from '../../core/raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'

/** While this many timed entries wait for their commit, further entries are not timed. */
const MAX_UNCOMMITTED = 4096

/** How long an entry takes to be committed. */
export class CommitTimes {
  readonly #event: TelemetryEvent<TelemetryEvents['log.commit']>
  readonly #nowMs: () => number
  /** In the order of the log. */
  #appended: (EntryId & { readonly atMs: number })[] = []

  constructor(event: TelemetryEvent<TelemetryEvents['log.commit']>, nowMs: () => number) {
    this.#event = event
    this.#nowMs = nowMs
  }

  appended(ids: readonly EntryId[]): void {
    if (!this.#event.isWanted || this.#appended.length >= MAX_UNCOMMITTED) return
    const atMs = this.#nowMs()
    for (const { index, term } of ids) this.#appended.push({ index, term, atMs })
  }

  /** Emits the event if this entry was timed. Called for each committed entry, in the order of the log. */
  committed({ index, term, data }: Entry): void {
    if (this.#appended.length === 0) return
    // Drop the listed entries before this index, because no call for them will come any more. For example, a snapshot
    // from a later leader may have covered them.
    const reached = this.#appended.findIndex((entry) => entry.index >= index)
    if (reached < 0) this.#appended = []
    else if (reached > 0) this.#appended.splice(0, reached)
    const [first] = this.#appended
    if (first?.index !== index) return
    this.#appended.shift()
    if (first.term !== term || !this.#event.isWanted) return
    const durationMs = this.#nowMs() - first.atMs
    this.#event.emit({ index, term, bytes: data.length, durationMs, traces: tracesIn(data) })
  }
}

/**
 * How many of the newest entries are kept when the list is trimmed, which happens at twice this length. An entry that
 * is dropped before a follower acknowledges it is not timed for that follower.
 */
const MAX_UNREPLICATED = 1024

/** How long each follower takes to store an entry. */
export class ReplicationTimes {
  readonly #event: TelemetryEvent<TelemetryEvents['log.replicate']>
  readonly #nowMs: () => number
  /** In the order of the log, all of one term. */
  #appended: (EntryId & { readonly atMs: number })[] = []
  /** The last index that each follower has acknowledged. */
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
    if (this.#appended.length <= 2 * MAX_UNREPLICATED) return
    this.#appended.splice(0, this.#appended.length - MAX_UNREPLICATED)
    // Forget the followers that have acknowledged no listed entry, so that removed members do not stay in the map. This
    // changes no event: `received` treats a forgotten follower as if it had acknowledged index 0.
    for (const [id, index] of this.#reached) if (index < this.#appended[0]!.index) this.#reached.delete(id)
  }

  /**
   * Emits an event for each listed entry that the follower acknowledges for the first time in this message. For
   * example, if it had acknowledged index 10 and now acknowledges 13, the entries 11 to 13 are reported. Ignores other
   * kinds of message, and answers from other terms.
   */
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
