/** Verifies the chain across all files, one line at a time. */
import { listFiles, type LogFile } from '../files.ts'
import type { AuditReport } from '../methods.ts'
import { linesOf } from '../reader/read-lines.ts'
import { entryIn, invalidField } from '../reader/selection.ts'
import { linkOf, START, type Head } from './chain.ts'
import { Digest } from './digest.ts'
import type { KeyUse } from './key-record.ts'
import { quote } from '../../../engine/plugin.ts'

/** Maximum number of times that a verification starts again because the node has removed a file meanwhile. */
const MAX_RESTARTS = 20

/**
 * @param keys the keys that may have signed entries.
 * @param signal stops the reading, which would otherwise keep the process alive after its node has closed.
 */
export async function verify(
  dir: string,
  keys: readonly string[],
  known: VerifyReferences = {},
  signal?: AbortSignal,
): Promise<AuditReport> {
  for (let restarts = 0; ; restarts++) {
    const report = await checkFiles(dir, new ChainCheck(keys, known), restarts < MAX_RESTARTS, signal)
    if (report !== undefined) return report
  }
}

/**
 * Checks all files. With `mayRestart`, returns undefined if one was removed before it was read, because its entries would count
 * as missing.
 */
async function checkFiles(
  dir: string,
  check: ChainCheck,
  mayRestart: boolean,
  signal: AbortSignal | undefined,
): Promise<AuditReport | undefined> {
  let rest = ''
  for (const file of await listFiles(dir)) {
    // Only the newest file may end with an incomplete entry.
    if (rest !== '') check.take(rest)
    rest = ''
    check.enter(file)
    let isEmpty = true
    for await (const chunk of linesOf(file.path)) {
      signal?.throwIfAborted()
      for (const line of chunk.lines) check.take(line)
      ;({ rest } = chunk)
      isEmpty = false
    }
    if (isEmpty && mayRestart && !(await listFiles(dir)).some(({ name }) => name === file.name))
      return undefined
  }
  return check.report(rest)
}

/**
 * One problem that `db.audit.verify` found in the audit log. Its `kind` is one of these:
 *
 * - `altered`: The entry differs from what the node wrote.
 * - `missing`: The entries with the numbers from `seq` to `to` are gone.
 * - `moved`: The entry is at the wrong position in the log.
 * - `inserted`: The node did not write this entry.
 * - `unsigned`: The entry has no signature, although the node was already signing its entries.
 * - `old-key`: The entry was signed with a key that had already been replaced.
 * - `unknown-key`: The entry cannot be checked, because you did not supply the key that signed it.
 * - `unknown-version`: A newer version of Concord wrote the entry.
 *
 * The other fields say where the problem is.
 */
export interface Problem {
  /** What is wrong with the entry. The description of `Problem` explains each value. */
  readonly kind:
    | 'altered'
    | 'missing'
    | 'moved'
    | 'inserted'
    | 'unsigned'
    | 'old-key'
    | 'unknown-key'
    | 'unknown-version'
  /** The name of the log file that has the problem. */
  readonly file: string
  /** The line number in that file, counted from 1. For `missing`, it is the line where the entry was expected. */
  readonly line: number
  /** The sequence number of the entry, or null if it has none. */
  readonly seq: number | null
  /** The sequence number of the last missing entry. Present only for the kind `missing`. */
  readonly to?: number
}

/** Maximum number of problems in a report. */
const MAX_PROBLEMS = 100
/** Maximum number of gaps, and of consecutive unreadable lines, that are kept in memory. */
const MAX_GAPS = 10_000
/** Text in the entry that records which files retention has removed. */
const CLEANUP = '"operation":"audit.removed"'

/** A range of missing sequence numbers, and where it was found. */
interface Gap {
  from: number
  to: number
  readonly file: string
  readonly line: number
}

/** Reference data that is stored outside of the log. */
export interface VerifyReferences {
  /** The head of this log at an earlier time. */
  readonly anchor?: Head | undefined
  /** From which entry on each key signs. */
  readonly keyUses?: readonly KeyUse[] | undefined
}

/**
 * Checks the lines of a log in order, and reports which entries were altered, removed, moved or inserted. It holds one
 * line at a time, and the ranges of missing sequence numbers.
 */
class ChainCheck {
  readonly #digests: ReadonlyMap<string | undefined, Digest>
  readonly #anchor: Head | undefined
  readonly #keyUses: readonly KeyUse[]
  readonly #problems: Problem[] = []
  readonly #gaps: Gap[] = []
  /** Entries that retention has removed, according to the log: sequence number of the last one -> its hash. */
  readonly #removed = new Map<number, string>()
  #file = ''
  #line = 0
  /** The entry with the highest sequence number so far. */
  #head: Head = START
  #isSigned = false
  /**
   * Unreadable lines since the last readable entry. The next one shows whether they replace entries or were inserted.
   */
  #unreadable: Problem[] = []
  #entries = 0
  #first:
    | { readonly seq: number; readonly prev: string; readonly file: string; readonly time: string }
    | undefined
  #lastTime: string | null = null

  constructor(keys: readonly string[], { anchor, keyUses = [] }: VerifyReferences) {
    const signed = keys.map((key) => new Digest(key))
    this.#digests = new Map([
      [undefined, new Digest()],
      ...signed.map((digest) => [digest.keyId, digest] as const),
    ])
    this.#anchor = anchor
    this.#keyUses = keyUses
  }

  enter({ name }: LogFile): void {
    this.#file = name
    this.#line = 0
  }

  take(line: string): void {
    this.#line++
    const link = linkOf(line)
    if (link === undefined) {
      if (this.#unreadable.length < MAX_GAPS) this.#unreadable.push(this.#problem('altered', null))
      return
    }
    if ('version' in link) {
      this.#add('unknown-version', null)
      return
    }
    this.#entries++
    const { seq, hash, prev, keyId, covered } = link
    const time = timeIn(line) ?? ''
    this.#first ??= { seq, prev, file: this.#file, time }
    if (this.#entries === 1 && seq > 1) this.#head = { seq: seq - 1, hash: prev }
    this.#lastTime = time
    this.#checkPosition(seq, prev)
    const digest = this.#digests.get(keyId)
    if (digest === undefined) this.#add('unknown-key', seq)
    else if (digest.of(covered) !== hash) this.#add('altered', seq)
    else this.#checkKey(seq, keyId)
    this.#isSigned ||= keyId !== undefined
    if (seq === this.#anchor?.seq && hash !== this.#anchor.hash) this.#add('altered', seq)
    if (seq > this.#head.seq) this.#head = { seq, hash }
    if (line.includes(CLEANUP)) this.#noteRemoved(line)
  }

  report(rest: string): AuditReport {
    this.#classifyUnreadable(Infinity)
    const first = this.#first
    const wasRemoved = first !== undefined && this.#removed.get(first.seq - 1) === first.prev
    if (first !== undefined && first.seq > 1 && !wasRemoved)
      this.#problems.unshift({ kind: 'missing', file: first.file, line: 1, seq: 1, to: first.seq - 1 })
    for (const { from, to, file, line } of this.#gaps)
      this.#problems.push({ kind: 'missing', file, line, seq: from, to })
    const anchored = this.#anchor?.seq ?? 0
    if (anchored > this.#head.seq) {
      const { seq } = this.#head
      this.#problems.push({
        kind: 'missing',
        file: this.#file,
        line: this.#line + 1,
        seq: seq + 1,
        to: anchored,
      })
    }
    const isAltered = this.#problems.length > 0
    return {
      result: isAltered ? 'altered' : rest === '' ? 'intact' : 'incomplete',
      entries: this.#entries,
      from: first?.time ?? null,
      to: this.#lastTime,
      incompleteAt: rest === '' ? null : (timeIn(rest) ?? this.#lastTime),
      head: this.#head,
      problems: this.#problems.slice(0, MAX_PROBLEMS),
    }
  }

  /** A valid signature does not count if its key had already been replaced. */
  #checkKey(seq: number, keyId: string | undefined): void {
    const current = this.#keyUses.findLastIndex(({ from }) => from <= seq)
    if (keyId === undefined) {
      if (this.#isSigned || current !== -1) this.#add('unsigned', seq)
    } else if (this.#keyUses.findLastIndex((use) => use.keyId === keyId) < current) this.#add('old-key', seq)
  }

  /** Checks that the entry follows the one before it, by sequence number and hash. */
  #checkPosition(seq: number, prev: string): void {
    this.#classifyUnreadable(seq - this.#head.seq - 1)
    const { seq: last, hash } = this.#head
    if (seq === last + 1) {
      // The previous entry was rewritten, with a hash that matches its new content.
      if (prev !== hash && hash !== UNKNOWN) this.#add('altered', last === 0 ? seq : last)
      return
    }
    if (seq > last) {
      if (this.#gaps.length < MAX_GAPS)
        this.#gaps.push({ from: last + 1, to: seq - 1, file: this.#file, line: this.#line })
      return
    }
    const at = this.#gaps.findIndex(({ from, to }) => seq >= from && seq <= to)
    this.#add(at === -1 ? 'inserted' : 'moved', seq)
    if (at === -1) return
    const gap = this.#gaps[at]!
    const parts = [
      { ...gap, to: seq - 1 },
      { ...gap, from: seq + 1 },
    ]
    this.#gaps.splice(at, 1, ...parts.filter(({ from, to }) => from <= to))
  }

  /** @param missing number of sequence numbers that are missing at the position of these lines. */
  #classifyUnreadable(missing: number): void {
    if (this.#unreadable.length === 0) return
    let { seq } = this.#head
    for (const [at, problem] of this.#unreadable.entries()) {
      const isReplaced = at < missing
      if (isReplaced) seq++
      this.#push({ ...problem, kind: isReplaced ? 'altered' : 'inserted', seq: isReplaced ? seq : null })
    }
    this.#unreadable = []
    // These entries are reported as altered, so they do not count as missing.
    if (seq > this.#head.seq) this.#head = { seq, hash: UNKNOWN }
  }

  #noteRemoved(line: string): void {
    const { operation, via, within, metadata } = entryIn(line) ?? {}
    // A manual entry may contain the same text. Only entries of the log itself have neither `via` nor `within`.
    if (operation !== 'audit.removed' || via !== undefined || within !== undefined) return
    const { through_seq: seq, through_hash: hash } = metadata ?? {}
    if (typeof seq === 'number' && typeof hash === 'string') this.#removed.set(seq, hash)
  }

  #problem = (kind: Problem['kind'], seq: number | null): Problem => ({
    kind,
    file: this.#file,
    line: this.#line,
    seq,
  })

  #add(kind: Problem['kind'], seq: number | null): void {
    this.#push(this.#problem(kind, seq))
  }

  #push(problem: Problem): void {
    if (this.#problems.length < MAX_PROBLEMS) this.#problems.push(problem)
  }
}

const timeIn = (line: string): string | undefined => /"timestamp":"([^"]*)"/.exec(line)?.[1]

/** Stands for the hash of an unreadable entry. */
const UNKNOWN = '?'

/**
 * The head of a chain as text, `SEQ:HASH`, for the command line and the HTTP API.
 *
 * @throws `INVALID_ARGUMENT` - the text has another form.
 */
export function headIn(text: string | undefined): Head | undefined {
  if (text === undefined) return undefined
  const [, seq, hash] = /^(\d+):([0-9a-f]{64})$/.exec(text) ?? []
  if (hash !== undefined) return { seq: Number(seq), hash }
  throw invalidField('head', quote(text), 'SEQ:HASH, from the head that an earlier verify printed')
}
