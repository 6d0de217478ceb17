/**
 * Reads entries from the files, newest or oldest first, in chunks.
 *
 * A search checks its `signal` at each chunk. Closing the generator is not enough, because that takes effect only at the
 * next match, and a search without matches would read the whole log after its caller has gone.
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

/** Newest entry first. */
export async function* newestFirst(
  dir: string,
  filter: AuditFilter,
  limit: number,
  signal?: AbortSignal,
): AsyncGenerator<AuditEntry> {
  const selection = selectionOf(filter, await findPseudonyms(dir))
  let left = limit
  for (const file of (await listFiles(dir)).reverse()) {
    if (!selection.mayHave(file)) continue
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
  if (left === limit) selection.checkNoMatches()
}

/** Oldest entry first, in one array per chunk of a file. */
export async function* oldestFirst(
  dir: string,
  filter: AuditFilter,
  signal?: AbortSignal,
): AsyncGenerator<readonly Found[]> {
  const selection = selectionOf(filter, await findPseudonyms(dir))
  let hasFound = false
  for (const file of await listFiles(dir)) {
    if (!selection.mayHave(file)) continue
    for await (const { lines } of linesOf(file.path)) {
      signal?.throwIfAborted()
      const found = lines.flatMap((line) => {
        const entry = selection.pick(line)
        return entry === undefined ? [] : [{ entry, line }]
      })
      hasFound ||= found.length > 0
      yield found
    }
  }
  if (!hasFound) selection.checkNoMatches()
}

/**
 * Whether the log still contains the entry `head`, which ended `file` at the offset `bytes`. This usually reads only the end of
 * that file.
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
 * Whether the log contains this entry, or contained it before retention removed it. In that case, all remaining entries
 * are newer.
 */
export async function hasEntry(dir: string, { seq, hash }: Head): Promise<boolean> {
  let oldest: number | undefined
  for (const file of (await listFiles(dir)).reverse()) {
    for await (const lines of linesFromEnd(file.path)) {
      for (const line of lines) {
        const link = linkOf(line)
        if (link === undefined || 'version' in link) continue
        if (link.seq === seq) return link.hash === hash
        if (link.seq < seq) return false
        oldest = link.seq
      }
    }
  }
  return oldest !== undefined && oldest > 1
}

/** Lines as written, or rows of CSV, including line ends. */
export async function* exported(
  dir: string,
  filter: AuditFilter,
  format: 'jsonl' | 'csv',
  signal?: AbortSignal,
): AsyncGenerator<string> {
  if (format === 'csv') yield CSV_HEADER
  for await (const found of oldestFirst(dir, filter, signal)) {
    for (const { entry, line } of found) yield format === 'csv' ? csvOf(entry) : `${line}\n`
  }
}
