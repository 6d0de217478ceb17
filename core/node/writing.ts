/**
 * Passes the core's writes to the log store, and reports them as `persisted`. One write is in flight at a
 * time, which the core ensures; compaction runs at the same time. Any failure ends the node: an fsync that
 * failed cannot be repeated (H33). Only a write that a full volume has refused goes back to the core (H37).
 */
import { ConcordError } from '../errors.ts'
import { tracesInAll } from '../machine/index.ts'
import type { Entry, Persist } from '../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import type { DriverPorts } from './node-state.ts'
import type { NodeContext } from './node-context.ts'

type WritingOwner = Pick<NodeContext, 'persisted' | 'persistRefused' | 'failed'>

export class Writing {
  readonly #ports: DriverPorts
  readonly #owner: WritingOwner
  readonly #appended: TelemetryEvent<TelemetryEvents['log.append']>
  #settle: (() => Promise<void>) | undefined
  #compacting: Promise<void> = Promise.resolve()

  constructor(ports: DriverPorts, owner: WritingOwner) {
    this.#ports = ports
    this.#owner = owner
    this.#settle = ports.settle
    this.#appended = ports.telemetry.event('log.append')
  }

  start(): void {
    void this.#ports.log.failed.then((error) => this.#owner.failed(error))
  }

  persist({ sequence, reset, batch }: Persist): void {
    const { log } = this.#ports
    const startedMs = this.#appended.isWanted ? this.#nowMs() : 0
    const written =
      reset === undefined
        ? log.append(batch)
        : log.reset(reset.meta, reset.hardState).then(() => log.append(batch))
    void written.then(
      () => {
        if (this.#appended.isWanted) this.#emitAppended(batch.entries, startedMs)
        this.#owner.persisted(sequence)
      },
      (error: Error) => {
        if (ConcordError.is(error) && error.code === 'STORAGE_FULL') this.#owner.persistRefused(sequence)
        else this.#owner.failed(error)
      },
    )
  }

  #emitAppended(entries: readonly Entry[], startedMs: number): void {
    const bytes = entries.reduce((sum, { data }) => sum + data.length, 0)
    const lastIndex = entries.at(-1)?.index ?? 0
    this.#appended.emit({
      entries: entries.length,
      lastIndex,
      bytes,
      durationMs: this.#nowMs() - startedMs,
      get traces() {
        return tracesInAll(entries.filter(({ kind }) => kind === 'commands').map(({ data }) => data))
      },
    })
  }

  /** Runs beside the writes: deleting whole files does not touch the one that is written to. */
  compact(index: number): void {
    this.#compacting = this.#compacting
      .then(() => this.#ports.log.compact(index))
      .catch((error: Error) => this.#owner.failed(error))
  }

  /** Once a leader has sent again what a power failure may have lost, later starts need not check for it. */
  settleTail(isInDoubt: boolean): void {
    if (this.#settle === undefined || isInDoubt) return
    this.#settle().catch((error: Error) => this.#owner.failed(error))
    this.#settle = undefined
  }

  /** A write in progress may wait for space that never becomes available: closing the log ends it. */
  async stop(): Promise<void> {
    await this.#compacting
  }

  #nowMs(): number {
    return this.#ports.clock.monotonicMs()
  }
}
