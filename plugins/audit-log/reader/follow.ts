/** Yields the newest entries, and then new ones as they are written, for `concord audit tail --follow`. */
import { stat } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { type LogFile, fileAfter, listFiles } from '../files.ts'
import type { AuditEntry, AuditFilter } from '../methods.ts'
import { findPseudonyms } from '../pseudonyms.ts'
import { linesOf } from './read-lines.ts'
import { selectionOf } from './selection.ts'

/** Interval at which the files are checked for new entries, in milliseconds. */
const POLL_MS = 200

interface FollowCall {
  readonly options: Readonly<Record<string, unknown>>
  readonly signal: AbortSignal
}

/** @param newest the newest entries, oldest first. */
export async function* tail(
  dir: string,
  filter: AuditFilter,
  newest: AsyncIterable<AuditEntry>,
  { options, signal }: FollowCall,
): AsyncGenerator<AuditEntry> {
  // Determined first, so that entries that are written meanwhile are not lost.
  const end = await endOf(dir)
  let last = 0
  for await (const entry of newest) {
    last = entry.seq
    yield entry
  }
  if (options['follow'] !== true) return
  for await (const entry of follow(dir, filter, end, signal)) {
    if (entry.seq > last) yield entry
  }
}

/** A position in the log. */
interface Position {
  /** Undefined before the first file exists. */
  readonly file: LogFile | undefined
  /** Offset in bytes. */
  readonly at: number
}

async function endOf(dir: string): Promise<Position> {
  const file = (await listFiles(dir)).at(-1)
  return { file, at: file === undefined ? 0 : (await stat(file.path)).size }
}

async function* follow(
  dir: string,
  filter: AuditFilter,
  from: Position,
  signal: AbortSignal,
): AsyncGenerator<AuditEntry> {
  const selection = selectionOf(filter, await findPseudonyms(dir))
  let { file: current, at } = from
  while (!signal.aborted) {
    const files = await listFiles(dir)
    const next = current === undefined ? files[0] : fileAfter(files, current)
    if (current !== undefined) {
      for await (const { lines, end } of linesOf(current.path, at)) {
        at = end
        for (const line of lines) {
          const entry = selection.pick(line)
          if (entry !== undefined) yield entry
        }
      }
    }
    // `next` already existed before `current` was read to its end, so `current` will not grow any more.
    if (next === undefined) await sleep(POLL_MS, undefined, { ref: true })
    else {
      current = next
      at = 0
    }
  }
}
