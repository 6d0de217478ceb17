/** Change logs without a node: with a machine, on a simulated disk. */
import { NodeChangeLog } from '../../../engine/change-log/change-log.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { appendCommand, apply, createMachine, encodePut, type Machine } from '../../../core/machine/index.ts'
import type { ChangeRetention } from '../../../engine/plugin.ts'
import type { Entry } from '../../../core/raft/types.ts'
import type { FileStorage } from '../../../runtime/storage/file/storage.ts'
import type { CrashDisk } from '../../../runtime/testing/disk.ts'
import { openOn } from '../../runtime/storage/fixtures.ts'
import { ManualClock } from '../../support/clock.ts'
import { readTo } from './node.ts'

const MiB = 1024 * 1024
/** The position before the first entry. */
export const START = { index: 0, term: 0 }

/** Entries with puts, one second apart. */
export function entriesOf(count: number, valueBytes: number, term = 1, after = 0): Entry[] {
  // A writer cuts its messages from one slab. One for each entry would allocate a slab each.
  const [command, data] = [new Writer(), new Writer()]
  return Array.from({ length: count }, (_, i) => {
    const index = after + i + 1
    encodePut(
      command,
      { space: 0 },
      `k${index % 50}`,
      `${index} ${'x'.repeat(valueBytes)}`,
      undefined,
      16 * MiB,
    )
    appendCommand(data, command.take())
    return { index, term, kind: 'commands', clusterTime: index * 1000, wallTime: index, data: data.take() }
  })
}

/** A change log and its machine, as in a node. */
export class Kept {
  readonly log: NodeChangeLog
  readonly machine: Machine = createMachine()
  failure: Error | undefined

  constructor(store: FileStorage['changes'], retention: ChangeRetention = { retainBytes: 64 * MiB }) {
    this.log = new NodeChangeLog(retention, { clock: new ManualClock(), store })
    this.log.start((error) => (this.failure = error))
  }

  apply(entries: readonly Entry[]): void {
    for (const entry of entries) {
      apply(this.machine, entry, false, this.log.recorderFor(entry))
      this.log.applied(entry, this.machine.revision)
    }
  }

  async saved(): Promise<void> {
    this.log.close()
    await this.log.flush()
  }

  /** The revisions after `after`, up to the newest one. */
  async revisions(after = this.log.range.oldest): Promise<number[]> {
    return (await readTo(this.log, after, this.machine.revision)).map(({ revision }) => revision)
  }
}

export const upTo = (last: number, from = 1): number[] =>
  Array.from({ length: last - from + 1 }, (_, i) => from + i)

export async function keptOn(
  disk: CrashDisk,
  entries: readonly Entry[],
  retention?: ChangeRetention,
): Promise<Kept> {
  const storage = await openOn(disk)
  const kept = new Kept(storage.changes, retention)
  await kept.log.recover({ machine: kept.machine, snapshot: START, entries })
  return kept
}
