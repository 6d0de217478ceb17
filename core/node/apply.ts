/**
 * Applies committed entries, in the order of the log; nothing else changes the machine. Then the callers of
 * their commands get their results, and watchers get the changes.
 */
import { assert } from '../base/assert.ts'
import { apply, kindsIn, restoringIn, tracesIn } from '../machine/index.ts'
import type { Machine, Recorder, Restored, SliceFailure, SliceHistory } from '../machine/index.ts'
import type { Entry, SnapshotMeta } from '../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import type { Divergence } from './cluster/divergence.ts'
import type { DriverEvents, DriverPorts, DriverStart } from './node-state.ts'
import type { Installs } from './snapshots/installs.ts'
import type { Proposals } from './proposals.ts'
import type { SliceFailures } from './cluster/slice-failures.ts'
import type { Snapshots } from './snapshots/snapshots.ts'
import { unusableStateError } from './state-errors.ts'

const NO_BYTES = new Uint8Array(0)

/** The parts of the node that are notified of applied entries. */
export interface ApplyingParts {
  readonly proposals: Proposals
  readonly snapshots: Snapshots
  readonly installs: Installs
  readonly divergence: Divergence
  readonly sliceFailures: SliceFailures
}

export class Applying {
  machine: Machine
  readonly #recoveredIndex: number
  readonly #history: SliceHistory | undefined
  readonly #ports: DriverPorts
  readonly #parts: ApplyingParts
  readonly #events: DriverEvents
  readonly #appliedOne: TelemetryEvent<TelemetryEvents['operation.apply']>

  constructor(start: DriverStart, ports: DriverPorts, parts: ApplyingParts, events: DriverEvents) {
    this.machine = start.machine
    this.#recoveredIndex = start.recoveredIndex
    this.#history = start.sliceHistory
    this.#ports = ports
    this.#parts = parts
    this.#events = events
    this.#appliedOne = ports.telemetry.event('operation.apply')
  }

  /** Everything that this node had in its log when it started is applied. */
  get hasCaughtUp(): boolean {
    return this.machine.appliedIndex >= this.#recoveredIndex
  }

  /**
   * @param restored the new state, if the entry restores a backup.
   * @throws an error that must end this node: an entry that cannot be applied cannot be skipped.
   */
  apply(entry: Entry, restored?: Restored): void {
    if (restored !== undefined) this.machine = restored.machine
    const wanted = this.#events.wantsChanges()
    const isTold = this.#appliedOne.isWanted
    const startedMs = isTold ? this.#nowMs() : 0
    const { changeLog } = this.#ports
    const recorder = changeLog?.recorderFor(entry)
    const applied = this.#applied(entry, wanted, recorder, restored?.result)
    const { results, changes, table, conflicts } = applied
    changeLog?.applied(entry, this.machine.revision)
    const replay = entry.index <= this.#recoveredIndex
    this.#parts.divergence.applied(entry.index, table, replay, applied.reportsFailure)
    if (isTold) {
      const { index, data } = entry
      const durationMs = this.#nowMs() - startedMs
      this.#appliedOne.emit({
        index,
        durationMs,
        commands: results.length,
        bytes: data.length,
        replay,
        get kinds() {
          return kindsIn(entry.kind === 'commands' ? data : NO_BYTES)
        },
        get traces() {
          return entry.kind === 'commands' ? tracesIn(data) : []
        },
      })
    }
    this.#parts.snapshots.count(entry.data.length)
    if (conflicts !== undefined) this.#events.conflicts?.(conflicts)
    this.#slicesCalled(entry, restored?.sliceFailures, applied.sliceFailures)
    this.#parts.proposals.settle(entry.index, entry.term, results)
    if (wanted && changes.length > 0) {
      this.#events.applied(entry, this.machine.revision, changes, replay)
    }
    if (restored !== undefined && 'restored' in restored.result)
      this.#events.restored?.({ ...restored.result, index: entry.index, replay })
  }

  /** The steps of the restore in an entry; undefined when it has none. They throw like `apply`. */
  restoring(entry: Entry): Generator<void, Restored> | undefined {
    const steps = restoringIn(this.machine, entry, this.#historyOf(entry))
    return steps && this.#explaining(steps, entry)
  }

  *#explaining(steps: Generator<void, Restored>, entry: Entry): Generator<void, Restored> {
    try {
      return yield* steps
    } catch (error) {
      throw unusableStateError(error, `entry ${entry.index}`)
    }
  }

  #historyOf({ index }: Entry): SliceHistory | undefined {
    return index <= this.#recoveredIndex ? this.#history : undefined
  }

  #slicesCalled(
    { index }: Entry,
    inRestore: readonly SliceFailure[] | undefined,
    inCommands: readonly SliceFailure[] | undefined,
  ): void {
    if (inRestore === undefined && inCommands === undefined) return
    const failures = [...(inRestore ?? []), ...(inCommands ?? [])]
    this.#parts.sliceFailures.applied(index, failures)
    if (failures.length > 0) this.#parts.snapshots.sliceFailed(index)
  }

  #applied(
    entry: Entry,
    wanted: boolean,
    recorder: Recorder | undefined,
    restored: Restored['result'] | undefined,
  ): ReturnType<typeof apply> {
    try {
      return apply(this.machine, entry, wanted, recorder, restored, this.#historyOf(entry))
    } catch (error) {
      throw unusableStateError(error, `entry ${entry.index}`, this.#ports.dataDir)
    }
  }

  /** The snapshot includes all entries up to its index; this node has not applied them one by one. */
  install(meta: SnapshotMeta): void {
    const installed = this.#parts.installs.take(meta)
    assert(installed !== undefined, `the snapshot at ${meta.index} was loaded before it counted as received`)
    this.machine = installed.machine
    this.#ports.changeLog?.installed(installed.machine, meta)
    this.#parts.snapshots.installed(meta.index)
    this.#parts.sliceFailures.installed(meta.index)
    this.#parts.proposals.skipTo(meta.index)
    this.#events.installed(installed)
  }

  #nowMs(): number {
    return this.#ports.clock.monotonicMs()
  }
}
