/**
 * Measures how long the entries that this node appends as leader take to be committed. Only while the event
 * has listeners: without them an entry costs two checks.
 */
import { tracesIn } from '../../machine/index.ts'
import type { Entry, EntryId } from '../../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../telemetry.ts'

/** Most entries that are measured at once; further ones are not. */
const MOST = 4096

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
    if (!this.#event.isWanted || this.#appended.length >= MOST) return
    const atMs = this.#nowMs()
    for (const { index, term } of ids) this.#appended.push({ index, term, atMs })
  }

  /** Called for each entry, in the order of the log. */
  committed({ index, term, data }: Entry): void {
    if (this.#appended.length === 0) return
    // Those before it are of a term whose entries were replaced.
    const reached = this.#appended.findIndex((each) => each.index >= index)
    if (reached < 0) this.#appended = []
    else if (reached > 0) this.#appended.splice(0, reached)
    const [first] = this.#appended
    if (first?.index !== index) return
    this.#appended.shift()
    if (first.term !== term || !this.#event.isWanted) return
    const durationMs = this.#nowMs() - first.atMs
    this.#event.emit({
      index,
      term,
      bytes: data.length,
      durationMs,
      get traces() {
        return tracesIn(data)
      },
    })
  }
}
