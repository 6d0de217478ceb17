/**
 * Checks whether someone has tampered with the files of an audit log, and reports which entries are affected.
 *
 * Each line of the log is one entry. It contains a sequence number (`seq`), the hash of the entry before it (`prev`),
 * and its own hash. So the entries form a chain, which breaks where an entry is changed, removed or inserted. If the
 * node has a signing key, the hash is an HMAC, which nobody can recompute without that key.
 *
 * `verify` reads the files from oldest to newest, and hands each line to a `ChainCheck`. For example, the sequence
 * numbers 1, 2, 4 mean that entry 3 is missing. With 1, 2, 4, 3, entry 3 has been moved.
 *
 * Two cases need more than the chain:
 * - A log whose end was cut off still has a valid chain. To detect that, the caller can pass an anchor: the sequence
 *   number and hash of an entry that the log is known to have reached.
 * - The node itself deletes its oldest files, so a log need not begin at entry 1. The node records each such removal in
 *   an entry `audit.removed`. A missing beginning is accepted only if such an entry accounts for it.
 */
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
 * Verifies the log in `dir`. Starts again if a file disappears before it has been read.
 *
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
 * Checks all files once. A running node may delete an old file after it was listed here, but before it is read. The
 * file's entries would then be reported as missing. If that happens and `mayRestart` is true, returns undefined.
 */
async function checkFiles(
  dir: string,
  check: ChainCheck,
  mayRestart: boolean,
  signal: AbortSignal | undefined,
): Promise<AuditReport | undefined> {
  let rest = ''
  for (const file of await listFiles(dir)) {
    // `rest` is the text after the last line end of the previous file. Only the newest file may end with an incomplete
    // entry, so check this text like any other line.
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
    // A deleted file reads like an empty one, so look whether the file still exists.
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
/** Text by which an entry `audit.removed` is found without parsing every line. */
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
  /** The sequence numbers and hashes of entries that were the newest at some earlier time. Undefined items are skipped. */
  readonly anchors?: readonly (Head | undefined)[] | undefined
  /** The signing keys that the node has used, oldest first: each key's id, and the first entry that it signed. */
  readonly keyUses?: readonly KeyUse[] | undefined
}

/**
 * Checks the lines of a log in order, and reports which entries were altered, removed, moved or inserted. It holds one
 * line at a time, and the ranges of missing sequence numbers.
 */
class ChainCheck {
  /** The hash function for each key id. The id `undefined` stands for unsigned entries, which use plain SHA-256. */
  readonly #digests: ReadonlyMap<string | undefined, Digest>
  readonly #anchors: readonly Head[]
  readonly #keyUses: readonly KeyUse[]
  readonly #problems: Problem[] = []
  readonly #gaps: Gap[] = []
  /** The removals of old files that the log records. Maps the sequence number of the last removed entry to its hash. */
  readonly #removed = new Map<number, string>()
  #file = ''
  #line = 0
  /** The entry with the highest sequence number so far. */
  #head: Head = START
  /** Whether any entry so far was signed. */
  #isSigned = false
  /**
   * The unreadable lines since the last readable entry. `#classifyUnreadable` reports them when the next readable entry
   * shows whether they replace entries or were inserted.
   */
  #unreadable: Problem[] = []
  #entries = 0
  #first:
    | { readonly seq: number; readonly prev: string; readonly file: string; readonly time: string }
    | undefined
  #lastTime: string | null = null

  constructor(keys: readonly string[], { anchors = [], keyUses = [] }: VerifyReferences) {
    const signed = keys.map((key) => new Digest(key))
    this.#digests = new Map([
      [undefined, new Digest()],
      ...signed.map((digest) => [digest.keyId, digest] as const),
    ])
    this.#anchors = anchors.filter((anchor) => anchor !== undefined)
    this.#keyUses = keyUses
  }

  /** Begins the next file. */
  enter({ name }: LogFile): void {
    this.#file = name
    this.#line = 0
  }

  /** Checks the next line. */
  take(line: string): void {
    this.#line++
    const link = linkOf(line)
    if (link === undefined) {
      if (this.#unreadable.length < MAX_GAPS) this.#unreadable.push(this.#problem('altered', null))
      return
    }
    // The line is in a format that this code does not know.
    if ('version' in link) {
      this.#add('unknown-version', null)
      return
    }
    this.#entries++
    // `covered` is the part of the line over which its hash was computed.
    const { seq, hash, prev, keyId, covered } = link
    const time = timeIn(line) ?? ''
    this.#first ??= { seq, prev, file: this.#file, time }
    // If the log does not begin at entry 1, trust its first entry for now. `report` checks the missing beginning.
    if (this.#entries === 1 && seq > 1) this.#head = { seq: seq - 1, hash: prev }
    this.#lastTime = time
    this.#checkPosition(seq, prev)
    const digest = this.#digests.get(keyId)
    if (digest === undefined) this.#add('unknown-key', seq)
    else if (digest.of(covered) !== hash) this.#add('altered', seq)
    else this.#checkKey(seq, keyId)
    this.#isSigned ||= keyId !== undefined
    if (this.#anchors.some((anchor) => anchor.seq === seq && anchor.hash !== hash)) this.#add('altered', seq)
    if (seq > this.#head.seq) this.#head = { seq, hash }
    if (line.includes(CLEANUP)) this.#noteRemoved(line)
  }

  /**
   * Ends the check, and adds the entries that are missing at the beginning, in the middle and at the end of the log.
   *
   * @param rest the text after the last line end of the newest file. If there is any, the last entry is incomplete.
   */
  report(rest: string): AuditReport {
    this.#classifyUnreadable(Infinity)
    const first = this.#first
    // The node itself has removed the beginning if a recorded removal ends just before the first remaining entry.
    const wasRemoved = first !== undefined && this.#removed.get(first.seq - 1) === first.prev
    if (first !== undefined && first.seq > 1 && !wasRemoved)
      this.#problems.unshift({ kind: 'missing', file: first.file, line: 1, seq: 1, to: first.seq - 1 })
    for (const { from, to, file, line } of this.#gaps)
      this.#problems.push({ kind: 'missing', file, line, seq: from, to })
    const anchored = Math.max(0, ...this.#anchors.map(({ seq }) => seq))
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

  /**
   * Checks that an entry whose hash is correct was signed with the right key. Once signing has begun, an entry without
   * a signature is a problem. So is an entry whose key had already been replaced, because that key may have leaked.
   */
  #checkKey(seq: number, keyId: string | undefined): void {
    // The position in `#keyUses` of the key that was in use at this entry, or -1 if no key is recorded for it.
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
      // The number is right, so compare the hashes. If `prev` of entry 8 is not the hash of entry 7, then entry 7 was
      // rewritten and given a new hash, so report entry 7. If entry 1 has a wrong `prev`, report entry 1 itself.
      if (prev !== hash && hash !== UNKNOWN) this.#add('altered', last === 0 ? seq : last)
      return
    }
    // Numbers were skipped. Only note the gap, because its entries may still turn up later in the log.
    if (seq > last) {
      if (this.#gaps.length < MAX_GAPS)
        this.#gaps.push({ from: last + 1, to: seq - 1, file: this.#file, line: this.#line })
      return
    }
    // The number is not higher than the highest so far. If it lies in a gap, the entry was moved here, and its number
    // is taken out of the gap. Otherwise the entry is an extra one.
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

  /**
   * Reports the lines in `#unreadable`. Each line counts as an altered entry while a missing sequence number is left
   * for it, and the remaining lines count as inserted. For example, of two unreadable lines between the entries 4 and
   * 6, the first is the altered entry 5, and the second was inserted.
   *
   * @param missing how many sequence numbers are missing at the position of these lines.
   */
  #classifyUnreadable(missing: number): void {
    if (this.#unreadable.length === 0) return
    let { seq } = this.#head
    for (const [at, problem] of this.#unreadable.entries()) {
      const isReplaced = at < missing
      if (isReplaced) seq++
      this.#push({ ...problem, kind: isReplaced ? 'altered' : 'inserted', seq: isReplaced ? seq : null })
    }
    this.#unreadable = []
    // Advance past the entries that were just reported as altered, so that they are not also reported as missing.
    if (seq > this.#head.seq) this.#head = { seq, hash: UNKNOWN }
  }

  /** If the line records that the node has removed old files, notes the last entry that those files contained. */
  #noteRemoved(line: string): void {
    const { operation, via, within, metadata } = entryIn(line) ?? {}
    // Trust only an entry that the log has written about itself. Otherwise an application could cover up a deletion by
    // writing its own `audit.removed` through `db.audit.log`. An entry for a call always has `via` or `within`, which
    // say where the call came from, and the log's own entries have neither.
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
 * Parses the text `SEQ:HASH`, in which users of the command line and the HTTP API pass an anchor.
 *
 * @throws `INVALID_ARGUMENT` - the text has another form.
 */
export function headIn(text: string | undefined): Head | undefined {
  if (text === undefined) return undefined
  const [, seq, hash] = /^(\d+):([0-9a-f]{64})$/.exec(text) ?? []
  if (hash !== undefined) return { seq: Number(seq), hash }
  throw invalidField('head', quote(text), 'SEQ:HASH, from the head that an earlier verify printed')
}
