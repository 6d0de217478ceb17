/**
 * Lets a node start with a log that is larger than its memory. The log store then recovers the entries "unloaded",
 * which means without their data (`Entry.unloadedBytes`). Code that needs the data reads it back, a little at a time.
 */
import { CatchUpSlice } from '../../core/base/catch-up.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Entry } from '../../core/raft/index.ts'
import type { Clock, LogStore } from '../ports.ts'

/** One read ends with the entry that reaches either limit. */
const READ = { bytes: 1024 * 1024, entries: 4096 } as const
/** Maximum time before yielding to the event loop. */
const TIME_SLICE_MS = 5

/**
 * Reads the first few of some consecutive entries, with their data.
 *
 * @param entryAt returns the entry at a position from 0 on, or undefined after the last. The first one is unloaded.
 * @throws `CORRUPTED`, `STORAGE_FAILED`
 */
export async function loadFirst(
  entryAt: (at: number) => Entry | undefined,
  log: Pick<LogStore, 'readEntries'> | undefined,
): Promise<readonly Entry[]> {
  const from = entryAt(0)!.index
  let through = from
  for (let at = 0, bytes = 0; at < READ.entries && bytes < READ.bytes; at++) {
    const unloadedBytes = entryAt(at)?.unloadedBytes
    if (unloadedBytes === undefined) break
    bytes += unloadedBytes
    through = from + at
  }
  const entries = (await log?.readEntries?.(from, through)) ?? []
  if (entries.length === 0) throw new ConcordError('CORRUPTED', `entry ${from} is missing from the log`)
  return entries
}

/** Calls `visit` for each entry with commands after the index `after`, with its data. Rejects like `loadFirst`. */
export async function visitCommands(
  entries: readonly Entry[],
  after: number,
  { log, clock }: { readonly log: Pick<LogStore, 'readEntries'>; readonly clock: Clock },
  visit: (entry: Entry) => void,
): Promise<void> {
  const timeSlice = new CatchUpSlice(clock, TIME_SLICE_MS)
  let next = Math.max(0, after + 1 - (entries[0]?.index ?? 0))
  while (next < entries.length) {
    const first = next
    const isLoaded = entries[first]!.unloadedBytes === undefined
    const loaded = isLoaded ? [entries[first]!] : await loadFirst((at) => entries[first + at], log)
    for (const entry of loaded) {
      if (entry.kind === 'commands') visit(entry)
      if (timeSlice.isOver) await timeSlice.next()
    }
    next += loaded.length
  }
}
