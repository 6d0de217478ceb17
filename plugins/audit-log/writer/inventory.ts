/**
 * Which files in the directory belong to this log, and which entries each of them has. Retention removes only those, and
 * their entries count as lost if another process removes them.
 */
import { lstatSync } from 'node:fs'
import { type Head, linkAtStart } from '../chain/chain.ts'
import type { LogFile } from '../files.ts'
import { firstBytesOf, lastBytesOf, tailOf } from './tail.ts'

/** The entries of a file. */
interface Span {
  readonly firstSeq: number
  /** Hash of the entry before the first one. */
  readonly prev: string
  readonly last: Head
  /** The node that wrote the last entry. */
  readonly node: unknown
}

/** Undefined for a file without entries, and for one that cannot be read. */
function spanOf(file: LogFile): Span | undefined {
  try {
    const stats = lstatSync(file.path)
    const first = stats.isFile() && stats.size > 0 ? linkAtStart(firstBytesOf(file)) : undefined
    if (first === undefined) return undefined
    const { head: last, line } = tailOf(file)
    if (line === undefined) return undefined
    return {
      firstSeq: first.seq,
      prev: first.prev,
      last,
      node: (JSON.parse(line) as { node?: unknown }).node,
    }
  } catch {
    return undefined
  }
}

/** Enough for thousands of entries. */
const FORK_BYTES = 1024 * 1024

/**
 * Whether an entry near the end of the file follows the entry with this hash. Earlier versions locked no directory: a second
 * start of the node appended its entries, and the running node continued from its own last one in a new file.
 * COMPAT(data, 1d2f6fa6)
 */
function forksAt(file: LogFile, hash: string): boolean {
  try {
    return hash !== '' && lastBytesOf(file, FORK_BYTES).includes(`"prev":"${hash}"`)
  } catch {
    return false
  }
}

/**
 * The files of the log that ends at `head`, by name. A file belongs to it if the chain leads to its last entry. Where files
 * are missing in between, it must have earlier entries of the same node; or it is of that node, and forks from the chain.
 *
 * @param files oldest first.
 */
export function ownFiles(files: readonly LogFile[], head: Head, node: string): Map<string, Span> {
  const own = new Map<string, Span>()
  const nodes = new Set<unknown>([node])
  let next = { firstSeq: head.seq + 1, prev: head.hash }
  for (const file of files.toReversed()) {
    const span = spanOf(file)
    if (span === undefined) continue
    const isOwn =
      span.last.hash === next.prev ||
      (nodes.has(span.node) && (span.last.seq < next.firstSeq || forksAt(file, next.prev)))
    if (!isOwn) continue
    own.set(file.name, span)
    nodes.add(span.node)
    next = span
  }
  return own
}

export class Inventory {
  /** File name -> sequence numbers of its entries. */
  readonly #files = new Map<string, { readonly firstSeq: number; lastSeq: number }>()
  #lost = 0

  load(files: ReadonlyMap<string, Span>): void {
    for (const [name, { firstSeq, last }] of files) this.#files.set(name, { firstSeq, lastSeq: last.seq })
  }

  /** These entries were appended to the file. */
  add(name: string, firstSeq: number, lastSeq: number): void {
    const known = this.#files.get(name)
    if (known === undefined) this.#files.set(name, { firstSeq, lastSeq })
    else known.lastSeq = lastSeq
  }

  /** Retention has removed the file. */
  forget(name: string): void {
    this.#files.delete(name)
  }

  /** Counts the entries of files that are not among the existing ones. */
  compare(existing: readonly LogFile[]): void {
    const names = new Set(existing.map(({ name }) => name))
    for (const name of this.#files.keys()) if (!names.has(name)) this.#keepUpTo(name, 0)
  }

  /** Counts the entries that are missing at the end of a file that was changed. */
  recount(file: LogFile): void {
    this.#keepUpTo(file.name, spanOf(file)?.last.seq ?? 0)
  }

  #keepUpTo(name: string, seq: number): void {
    const known = this.#files.get(name)
    if (known === undefined || seq >= known.lastSeq) return
    this.#lost += known.lastSeq - Math.max(seq, known.firstSeq - 1)
    known.lastSeq = seq
    if (seq < known.firstSeq) this.#files.delete(name)
  }

  /** Returns the number of entries that were found missing since the last call. */
  takeLost(): number {
    const lost = this.#lost
    this.#lost = 0
    return lost
  }
}
