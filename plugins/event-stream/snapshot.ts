/** Reads a consistent snapshot of the selected keys, in the format of changes. */
import type { Consistency, Context, Entry, OperationCall, Revision } from '../../core/plugin.ts'
import type { WatchBatch, WatchedChange } from './methods.ts'
import type { Selected } from './selection.ts'
import type { SnapshotTurns } from './snapshot-limiter.ts'

export interface SnapshotParts {
  readonly changes: Context['changes']
  readonly turns: SnapshotTurns
}

/**
 * Returns the revision after which changes follow.
 *
 * @param consistency of the read. Default: that of the call.
 * @throws `SNAPSHOT_TOO_OLD` - the reader was slower than the node can keep replaced values.
 */
export async function* snapshot(
  { scan }: Pick<OperationCall, 'scan'>,
  { changes, turns }: SnapshotParts,
  selected: Selected,
  consistency?: Consistency,
): AsyncGenerator<WatchBatch, Revision> {
  const range = { prefix: selected.prefix, consistency, releaseIdle: true } as const
  const found = scan(range, (record): WatchedChange | undefined => {
    const match = selected.match({ key: record.key, type: 'put', requestId: undefined })
    return match && { ...asPut(record.entry()), ...match }
  })
  const pages = found[Symbol.asyncIterator]()
  const inTurn = turns.begin()
  try {
    let page = await inTurn(() => pages.next())
    const revision = found.revision!
    const { clusterTime } = changes.range
    yield { revision, clusterTime, changes: [], snapshot: 'begin' }
    while (page.done !== true) {
      yield { revision, clusterTime, changes: page.value, snapshot: 'part' }
      page = await inTurn(() => pages.next())
    }
    yield { revision, clusterTime, changes: [], snapshot: 'end' }
    return revision
  } finally {
    await pages.return?.()
  }
}

const asPut = ({ key, value, createRevision, version }: Entry): WatchedChange => ({
  type: 'put',
  key,
  value,
  createRevision,
  version,
})
