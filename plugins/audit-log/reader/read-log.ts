/**
 * Reads entries from the files of an audit log, for searches, exports and checks for lost entries. It needs only the
 * log's directory, so both the node and the command line use it.
 *
 * The log is a series of files, each for one day or a part of a day, with one entry per line as JSON. Entries have
 * rising sequence numbers, and each has a hash. The files are read in chunks, because the log may be too large for
 * memory.
 *
 * A search turns its filter into a `selection`, which rules out files by their day and picks the matching lines. By
 * default the log shows pseudonyms (hashes made with a secret) in place of keys, so a search for a key needs that
 * secret. If the secret is missing, an empty result could be wrong, and `checkResult` then throws instead.
 *
 * A search checks its `signal` at each chunk. Closing the generator is not enough, because that takes effect only at
 * the next match, and a search without matches would read the whole log after its caller has gone.
 */
import { join } from 'node:path'
import { type Head, linkOf } from '../chain/chain.ts'
import { CSV_HEADER, csvOf } from './csv.ts'
import { listFiles } from '../files.ts'
import type { AuditEntry, AuditFilter } from '../methods.ts'
import { findPseudonyms } from '../pseudonyms.ts'
import { linesFromEnd, linesOf } from './read-lines.ts'
import { selectionOf } from './selection.ts'
import type { LogEnd } from '../writer/writer-messages.ts'

/** An entry, and its line as written. */
export interface Found {
  readonly entry: AuditEntry
  readonly line: string
}

/** Yields up to `limit` entries that match the filter, newest first. */
export async function* newestFirst(
  dir: string,
  filter: AuditFilter,
  limit: number,
  signal?: AbortSignal,
): AsyncGenerator<AuditEntry> {
  const selection = selectionOf(filter, await findPseudonyms(dir))
  let left = limit
  for (const file of (await listFiles(dir)).reverse()) {
    if (!(await selection.mayHave(file))) continue
    for await (const lines of linesFromEnd(file.path)) {
      signal?.throwIfAborted()
      for (const line of lines) {
        const entry = selection.pick(line)
        if (entry === undefined) continue
        if (left-- <= 0) return
        yield entry
      }
    }
  }
  selection.checkResult()
}

/** Yields the entries that match the filter, oldest first, in one array per chunk of a file. An array may be empty. */
export async function* oldestFirst(
  dir: string,
  filter: AuditFilter,
  signal?: AbortSignal,
): AsyncGenerator<readonly Found[]> {
  const selection = selectionOf(filter, await findPseudonyms(dir))
  for (const file of await listFiles(dir)) {
    if (!(await selection.mayHave(file))) continue
    for await (const { lines } of linesOf(file.path)) {
      signal?.throwIfAborted()
      const matches = lines.flatMap((line) => {
        const entry = selection.pick(line)
        return entry === undefined ? [] : [{ entry, line }]
      })
      yield matches
    }
  }
  selection.checkResult()
}

/**
 * A faster `hasEntry` for an entry whose position is known. Usually its line is still in the same place, and nothing
 * else has to be read. Otherwise the whole log is searched.
 *
 * @param head the entry's sequence number and hash.
 * @param file the file to which the entry was written. Undefined if the log had no file yet, so that nothing can have
 *   been lost.
 * @param bytes the offset in `file` at which the entry's line ended.
 */
export async function containsEnd(dir: string, { head, file, bytes }: LogEnd): Promise<boolean> {
  if (file === undefined) return true
  for await (const [last] of linesFromEnd(join(dir, file), bytes)) {
    const link = linkOf(last!)
    if (link !== undefined && 'seq' in link && link.seq === head.seq && link.hash === head.hash) return true
    break
  }
  return hasEntry(dir, head)
}

/**
 * Whether the log contains the entry with this sequence number and hash. Searches backwards from the newest entry.
 *
 * Also returns true if the log has entries and all of them are newer. The node regularly deletes its oldest files, so
 * the entry is then assumed to have been in one of them.
 */
export async function hasEntry(dir: string, { seq, hash }: Head): Promise<boolean> {
  let oldest: number | undefined
  const files = await listFiles(dir)
  for (const file of files.toReversed()) {
    for await (const lines of linesFromEnd(file.path)) {
      for (const line of lines) {
        const link = linkOf(line)
        // Skip lines that are unreadable, or in an unknown format.
        if (link === undefined || 'version' in link) continue
        if (link.seq === seq) return link.hash === hash
        if (link.seq < seq) return false
        oldest = link.seq
      }
    }
  }
  if (oldest !== undefined) return oldest > 1
  // A prune may have started a new file, and removed all listed files before they were read.
  const hasNewFile = (await listFiles(dir)).at(-1)?.name !== files.at(-1)?.name
  return hasNewFile && hasEntry(dir, { seq, hash })
}

/** The most lines in a row that `take` returns. The stream then calls `next`, where it can let the event loop run. */
const MAX_AT_ONCE = 32

/**
 * Yields the matching entries oldest first, as the lines of a JSONL or CSV file, including their line ends. As in a
 * `BufferedIterator`, `take` returns the next line if it is ready, so that many lines share one message to a client.
 *
 * @param prepare is awaited before the first line.
 */
export function exported(
  dir: string,
  filter: AuditFilter,
  format: 'jsonl' | 'csv',
  signal?: AbortSignal,
  prepare?: () => Promise<void>,
): AsyncGenerator<string> & { take(): string | undefined } {
  let ready: Iterator<string, undefined> | undefined
  async function* all(): AsyncGenerator<string> {
    await prepare?.()
    if (format === 'csv') yield CSV_HEADER
    for await (const matches of oldestFirst(dir, filter, signal)) {
      for (let at = 0; at < matches.length; at += MAX_AT_ONCE) {
        const part = matches.slice(at, at + MAX_AT_ONCE)
        const lines = part.map(({ entry, line }) => (format === 'csv' ? csvOf(entry) : `${line}\n`)).values()
        ready = lines
        for (const line of lines) yield line
      }
    }
  }
  return Object.assign(all(), { take: () => ready?.next().value })
}
