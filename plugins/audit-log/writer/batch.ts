/**
 * Entries on their way to the writer thread. A batch is made of few large objects, because the node's thread pays for
 * every object that it creates or copies.
 */

/** Fields that many entries share. */
export interface Kind {
  readonly operation: string
  /** `OK`, or the error code. */
  readonly code: string
  readonly outcome: string | undefined
  /** `token:ID`; undefined if unknown. */
  readonly user: string | undefined
  /**
   * Origin of the call: `application`, `client` or `plugin`; undefined for entries that the log writes about itself.
   */
  readonly via: string | undefined
  readonly within: string | undefined
  readonly target: string | undefined
  /** Whether the call set a time to live. */
  readonly hasTtl?: boolean | undefined
  /** In seconds. */
  readonly ttl?: number | undefined
  readonly compressed?: boolean | undefined
}

/** Trace context of a call, if a plugin traces calls. */
export interface Trace {
  readonly trace_id?: string | undefined
  readonly span_id?: string | undefined
}

/** Fields that only some entries have. */
export interface Extra {
  readonly trace?: Trace | undefined
  /** Only in manual entries: the user for whom the application acted. May be personal data. */
  readonly onBehalfOf?: string | undefined
  /** JSON without line breaks. */
  readonly metadata?: string | undefined
}

export type Keys = string | readonly string[] | undefined

export interface Entry {
  readonly kind: Kind
  /** Milliseconds since 1970. */
  readonly atMs: number
  /** 0 if the entry has none. */
  readonly revision: number
  readonly keys: Keys
  readonly extra: Extra | undefined
}

/** Consecutive entries of the same kind and time, up to the next run. */
interface Run {
  readonly kind: Kind
  readonly atMs: number
  /** Index of its first entry. */
  readonly from: number
}

export interface Batch {
  readonly runs: readonly Run[]
  /** One per entry. */
  readonly revisions: Float64Array
  /** The keys of all entries with a single one, joined. */
  readonly keyText: string
  /** For each entry, where its key ends in `keyText`. */
  readonly keyEnds: Uint32Array
  /** The keys of the other entries that have any, by the index of the entry. */
  readonly otherKeys: ReadonlyMap<number, Keys>
  /** Estimated memory of all keys, in bytes. */
  readonly keyBytes: number
  /** Only for entries that have any, by the index of the entry. */
  readonly extra: ReadonlyMap<number, Extra>
}

/**
 * Maximum length of a key or target in an entry, in characters. Refused calls may contain longer ones, since no limit
 * has been applied to them.
 */
const MAX_LENGTH = 1024
/** Maximum number of keys in an entry. */
const MAX_KEYS = 1024
/** Estimated memory of a key in a list until it is written, without its text, in bytes. */
const LISTED_KEY_BYTES = 64

export const shortened = (text: string): string =>
  text.length <= MAX_LENGTH ? text : `${text.slice(0, MAX_LENGTH)}…`

/**
 * Number of entries whose keys are read at a time. When a call has ended, its key is often no longer in the processor's
 * cache. A short loop loads several at once; until then, nothing may look at them, not even at their type.
 */
const READ_AT_ONCE = 128
export class BatchBuilder {
  readonly #revisions: Float64Array
  readonly #keyEnds: Uint32Array
  #length = 0
  #keyText = ''
  /** The keys of the last entries. */
  #unread: Keys[] = []
  #runs: Run[] = []
  #last: Run | undefined
  /**
   * Whether the first entry of the last run has a single key, and so all of them. Lists are read immediately: they may be
   * long, and the size of a batch is only known for keys that have been read.
   */
  #hasOneKey = false
  #otherKeys = new Map<number, Keys>()
  #otherKeyBytes = 0
  #extra = new Map<number, Extra>()

  /** @param maxEntries maximum number of entries in a batch. */
  constructor(maxEntries: number) {
    this.#revisions = new Float64Array(maxEntries)
    this.#keyEnds = new Uint32Array(maxEntries)
  }

  get length(): number {
    return this.#length
  }

  get isFull(): boolean {
    return this.#length === this.#revisions.length
  }

  /** As in `Batch`, but the keys of the last entries are still missing. */
  get keyBytes(): number {
    return this.#keyText.length + this.#otherKeyBytes
  }

  /** Adds an entry. The parameters are the fields of `Entry`; long keys are shortened. */
  add(kind: Kind, atMs: number, revision: number, keys: Keys, extra: Extra | undefined): void {
    const at = this.#length++
    const last = this.#last
    if (last === undefined || last.kind !== kind || last.atMs !== atMs) {
      this.#runs.push((this.#last = { kind, atMs, from: at }))
      this.#hasOneKey = typeof keys === 'string'
    }
    this.#revisions[at] = revision
    if (extra !== undefined) this.#extra.set(at, extra)
    if (this.#unread.push(keys) === READ_AT_ONCE || !this.#hasOneKey) this.#readKeys()
  }

  #readKeys(): void {
    const unread = this.#unread
    const first = this.#length - unread.length
    const texts: string[] = []
    let end = this.#keyText.length
    for (let at = 0; at < unread.length; at++) {
      const keys = unread[at]
      if (typeof keys === 'string' && keys !== '') {
        const text = shortened(keys)
        texts.push(text)
        end += text.length
      } else if (keys !== undefined) this.#addOther(first + at, keys)
      this.#keyEnds[first + at] = end
    }
    this.#keyText += texts.join('')
    this.#unread = []
  }

  #addOther(at: number, keys: string | readonly string[]): void {
    if (typeof keys === 'string') {
      this.#otherKeys.set(at, keys)
      return
    }
    const short = keys.slice(0, MAX_KEYS).map(shortened)
    this.#otherKeys.set(at, short)
    for (const key of short) this.#otherKeyBytes += key.length + LISTED_KEY_BYTES
  }

  /** Returns the entries since the last call. */
  take(): Batch {
    const length = this.#length
    this.#readKeys()
    const batch = {
      runs: this.#runs,
      revisions: this.#revisions.slice(0, length),
      keyText: this.#keyText,
      keyEnds: this.#keyEnds.slice(0, length),
      otherKeys: this.#otherKeys,
      keyBytes: this.keyBytes,
      extra: this.#extra,
    }
    this.#length = 0
    this.#keyText = ''
    this.#runs = []
    this.#last = undefined
    this.#otherKeys = new Map()
    this.#otherKeyBytes = 0
    this.#extra = new Map()
    return batch
  }
}

/** The keys are parts of one string, so each of them keeps all of it in memory. */
export function entriesIn({ runs, revisions, keyText, keyEnds, otherKeys, extra }: Batch): Entry[] {
  const entries: Entry[] = []
  let start = 0
  for (const [index, { kind, atMs }] of runs.entries()) {
    const end = runs[index + 1]?.from ?? revisions.length
    for (let at = entries.length; at < end; at++) {
      const keyEnd = keyEnds[at]!
      const keys = keyEnd === start ? otherKeys.get(at) : keyText.slice(start, keyEnd)
      start = keyEnd
      entries.push({ kind, atMs, revision: revisions[at]!, keys, extra: extra.get(at) })
    }
  }
  return entries
}

/** Shared fields of entries that do not describe a call. */
export const OWN: Omit<Kind, 'operation'> = {
  code: 'OK',
  outcome: undefined,
  user: undefined,
  via: undefined,
  within: undefined,
  target: undefined,
}
