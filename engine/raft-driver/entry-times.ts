/**
 * Times the entries that this node appends as leader, until they are committed and until each follower has them. Only
 * while the events have listeners: without them, an entry and an answer of a follower cost a few checks.
 */
import { tracesIn } from '../../core/machine/index.ts'
import type { Entry, EntryId, Message, NodeId } from '../../core/raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'

/** Entries whose commit is measured at once; further ones are not timed. */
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

  /** Called for each entry, in the order of the log. */
  committed({ index, term, data }: Entry): void {
    if (this.#appended.length === 0) return
    // Earlier entries that are still listed were replaced in a later term.
    const reached = this.#appended.findIndex((each) => each.index >= index)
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

/** Entries whose replication is measured: a follower that is farther behind is not timed. */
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
    // Such a follower counts like one that has not responded. It may have been removed.
    for (const [id, index] of this.#reached) if (index < this.#appended[0]!.index) this.#reached.delete(id)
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
