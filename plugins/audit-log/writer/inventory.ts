/**
 * Keeps track of which files belong to this node's audit log, and which entries they hold. Entries have consecutive
 * sequence numbers, and each contains the hash of the entry before it, so they form a chain across all files.
 *
 * This solves two problems:
 *
 * - The directory may also contain files of another log, which must not be removed when old files are cleaned up.
 *   `ownFiles` follows the chain backwards to find the files of this log.
 * - Another process may delete or truncate a file. `Inventory` remembers the sequence numbers in each file, so it can
 *   count the lost entries. If a file had the entries 101 to 200 and now ends at 150, then 50 are lost.
 */
import { lstatSync } from 'node:fs'
import { type Head, linkAtStart } from '../chain/chain.ts'
import type { LogFile } from '../files.ts'
import { firstBytesOf, lastBytesOf, tailOf } from './tail.ts'

/** Describes the entries of one file by the first and the last of them. */
interface Span {
  readonly firstSeq: number
  /** Hash of the entry before the first one. */
  readonly prev: string
  /** The sequence number and hash of the last entry. */
  readonly last: Head
  /** The node that wrote the last entry. */
  readonly node: unknown
  /** The time of the last entry, in milliseconds since 1970. */
  readonly lastMs: number
}

/** Reads both ends of a file. Returns undefined if the file has no entries or cannot be read. */
function spanOf(file: LogFile): Span | undefined {
  try {
    const stats = lstatSync(file.path)
    const first = stats.isFile() && stats.size > 0 ? linkAtStart(firstBytesOf(file)) : undefined
    if (first === undefined) return undefined
    const { head: last, line } = tailOf(file)
    if (line === undefined) return undefined
    const { node, timestamp } = JSON.parse(line) as { node?: unknown; timestamp: string }
    return { firstSeq: first.seq, prev: first.prev, last, node, lastMs: Date.parse(timestamp) }
  } catch {
    return undefined
  }
}

/** How much of a file's end `forksAt` searches. It is enough for thousands of entries. */
const FORK_BYTES = 1024 * 1024

/**
 * Whether an entry near the end of `file` has `hash` as its `prev`. The caller passes the `prev` of the next file's
 * first entry. So true means that two entries have the same predecessor: the chain forks.
 *
 * Earlier versions could write such logs, because they did not lock the directory. If a running node was started a
 * second time, the second process appended entries to the current file. The first process then began a new file, and
 * continued from the last entry that it had written itself. COMPAT(data, 1d2f6fa6)
 */
function forksAt(file: LogFile, hash: string): boolean {
  try {
    return hash !== '' && lastBytesOf(file, FORK_BYTES).includes(`"prev":"${hash}"`)
  } catch {
    return false
  }
}

/**
 * Returns the files that belong to this log, by name. It goes from the newest file to the oldest, and compares each
 * file with its successor, which is the file that was accepted last. A file is accepted in three cases:
 *
 * - Its last hash is the `prev` of the successor's first entry. This is the normal case.
 * - It ends before the successor begins. For example, it ends at entry 100, and the successor begins at 201 because a
 *   file between them was deleted.
 * - The chain forks near its end (see `forksAt`).
 *
 * The last two cases also require that a known node wrote the file's last entry. The known nodes are `node` and the
 * nodes that wrote the last entries of the accepted files.
 *
 * @param files oldest first.
 * @param head the sequence number and hash of the log's newest entry.
 */
export function ownFiles(files: readonly LogFile[], head: Head, node: string): Map<string, Span> {
  const spans = new Map<string, Span>()
  const nodes = new Set<unknown>([node])
  // `next` is the start of the oldest file accepted so far. At first, it stands for the entry that will follow `head`.
  let next = { firstSeq: head.seq + 1, prev: head.hash }
  for (const file of files.toReversed()) {
    const span = spanOf(file)
    if (span === undefined) continue
    const isOwn =
      span.last.hash === next.prev ||
      (nodes.has(span.node) && (span.last.seq < next.firstSeq || forksAt(file, next.prev)))
    if (!isOwn) continue
    spans.set(file.name, span)
    nodes.add(span.node)
    next = span
  }
  return spans
}

export class Inventory {
  /** File name -> sequence numbers of its entries. */
  readonly #files = new Map<string, { readonly firstSeq: number; lastSeq: number }>()
  #lost = 0

  load(files: ReadonlyMap<string, Span>): void {
    for (const [name, { firstSeq, last }] of files) this.#files.set(name, { firstSeq, lastSeq: last.seq })
  }

  /** Notes that the entries from `firstSeq` to `lastSeq` were appended to the file. */
  add(name: string, firstSeq: number, lastSeq: number): void {
    const span = this.#files.get(name)
    if (span === undefined) this.#files.set(name, { firstSeq, lastSeq })
    else span.lastSeq = lastSeq
  }

  /** Forgets a file that the writer has removed on purpose, so that its entries do not count as lost. */
  forget(name: string): void {
    this.#files.delete(name)
  }

  /** Counts the entries of each known file as lost if that file is not in `existing`. */
  compare(existing: readonly LogFile[]): void {
    const names = new Set(existing.map(({ name }) => name))
    for (const name of this.#files.keys()) if (!names.has(name)) this.#keepUpTo(name, 0)
  }

  /** Reads the end of a file that was changed, and counts the entries that are now missing there as lost. */
  recount(file: LogFile): void {
    this.#keepUpTo(file.name, spanOf(file)?.last.seq ?? 0)
  }

  /**
   * Notes that the file now ends at the entry `seq`, and counts its later entries as lost. 0 means that none is left.
   */
  #keepUpTo(name: string, seq: number): void {
    const span = this.#files.get(name)
    if (span === undefined || seq >= span.lastSeq) return
    this.#lost += span.lastSeq - Math.max(seq, span.firstSeq - 1)
    span.lastSeq = seq
    if (seq < span.firstSeq) this.#files.delete(name)
  }

  /** Returns the number of entries that were found missing since the last call. */
  takeLost(): number {
    const lost = this.#lost
    this.#lost = 0
    return lost
  }
}
