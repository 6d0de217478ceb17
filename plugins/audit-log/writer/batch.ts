/**
 * Packs audit entries so that they are cheap to send from the node's own thread to the thread that writes the log.
 * Every object that the node's thread creates or copies costs it time. So a batch does not have one object per entry,
 * but a few large arrays and one long string. `BatchBuilder` packs the entries, and `entriesIn` unpacks them.
 *
 * For example, three equal `put` calls for the store keys 'a', 'bc' and 'd' end in the same millisecond. They become:
 *
 *     runs       [{ kind, atMs, from: 0 }]    what the entries have in common, stored once
 *     revisions  [41, 42, 43]                 the store's revision for each entry
 *     keyText    'abcd'                       all keys, joined
 *     keyEnds    [1, 3, 4]                    where each key ends in `keyText`
 */

/** The fields that many entries have in common. Such entries can share one `Kind` object. */
export interface Kind {
  readonly operation: string
  /** `OK`, or the error code. */
  readonly code: string
  /** Whether a failed call had an effect: `not-applied` or `unknown`. */
  readonly outcome: string | undefined
  /** `token:ID`; undefined if unknown. */
  readonly user: string | undefined
  /** The name of the token in `user`. */
  readonly tokenName?: string | undefined
  /**
   * Origin of the call: `application`, `client` or `plugin`; undefined for entries that the log writes about itself.
   */
  readonly via: string | undefined
  /** The name of the larger operation, if the call was one step of it. */
  readonly within: string | undefined
  /** What the call acted on, if that is not a store key. An example is the id of a token. */
  readonly target: string | undefined
  /** Whether the call set a time to live. */
  readonly hasTtl?: boolean | undefined
  /** In seconds. */
  readonly ttl?: number | undefined
  readonly compressed?: boolean | undefined
  readonly isDryRun?: boolean | undefined
  /** Whether the call is a write that has succeeded without changing a key. */
  readonly isUnchanged?: boolean | undefined
}

/** Trace context of a call, if a plugin traces calls. */
export interface Trace {
  readonly trace_id?: string | undefined
  readonly span_id?: string | undefined
}

/** Fields that only some entries have. */
export interface Extra {
  readonly trace?: Trace | undefined
  /** The user for whom the application acted, in an entry from `db.audit.log`. May be personal data. */
  readonly onBehalfOf?: string | undefined
  /** The beginning of the keys to which the call was limited. May be personal data. */
  readonly prefix?: string | undefined
  /** JSON without line breaks. */
  readonly metadata?: string | undefined
}

/** The store keys that an entry names: one, a list, or none. */
export type Keys = string | readonly string[] | undefined

export interface Entry {
  readonly kind: Kind
  /** Milliseconds since 1970. */
  readonly atMs: number
  /** The store's revision (a counter that advances with writes) that the call wrote or read, or 0 if there is none. */
  readonly revision: number
  readonly keys: Keys
  readonly extra: Extra | undefined
}

/** Consecutive entries with the same `Kind` object and the same time. A run ends where the next one begins. */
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
  /** The single keys of the entries, joined without a separator. Lists of keys are in `otherKeys`. */
  readonly keyText: string
  /** For each entry, where its key ends in `keyText`. An entry with no key there repeats the previous number. */
  readonly keyEnds: Uint32Array
  /**
   * The lists of keys, by the index of their entry. The key '' is stored here too, because in `keyText` it would look
   * like no key.
   */
  readonly otherKeys: ReadonlyMap<number, Keys>
  /** Estimated memory of all keys, in bytes. */
  readonly keyBytes: number
  /** The rarer fields of the entries that have any, by the index of the entry. */
  readonly extra: ReadonlyMap<number, Extra>
}

/**
 * Maximum length of a key or target in an entry, in characters. A refused call is logged too, and its key may be longer
 * than the store allows.
 */
export const MAX_LENGTH = 1024
/** Maximum number of keys in an entry. Further keys are left out. */
const MAX_KEYS = 1024
/** Estimated memory overhead of each key in a list, in bytes. The key's text is counted separately. */
const LISTED_KEY_BYTES = 64

export const shortened = (text: string): string =>
  text.length <= MAX_LENGTH ? text : `${text.slice(0, MAX_LENGTH)}…`

/**
 * How many entries' keys the builder collects before it reads them in one loop.
 *
 * This reduces the cost of CPU cache misses. By the time a call has ended, its key has often left the cache. A tight
 * loop lets the CPU fetch several keys from memory at once. So `add` avoids touching a key, even with `typeof`, except
 * for the first key of each `Run`.
 */
const READ_AT_ONCE = 128
export class BatchBuilder {
  readonly #revisions: Float64Array
  readonly #keyEnds: Uint32Array
  #length = 0
  #keyText = ''
  /** The keys of the newest entries, which `#readKeys` has not put into the batch yet. */
  #unread: Keys[] = []
  #runs: Run[] = []
  #last: Run | undefined
  /**
   * Whether the first entry of the current `Run` names a single key. The later entries are assumed to be alike.
   *
   * - If true, their keys may wait in `#unread`.
   * - If false, their keys are read at once. They may be long lists, which `keyBytes` would miss while they wait.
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

  /** Estimated memory of the batch's keys, in bytes. The keys in `#unread` are not counted yet. */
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

  /** Moves the keys in `#unread` to `#keyText` or `#otherKeys`, and fills in `#keyEnds` for their entries. */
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

  /** Returns the entries that were added since the last call as a batch, and empties the builder. */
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

/**
 * Unpacks a batch. Single keys are slices of `keyText`, so keeping one of them can keep that whole string in memory.
 */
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

/** The default `Kind` fields for entries that do not describe a call, such as those of the log about itself. */
export const OWN: Omit<Kind, 'operation'> = {
  code: 'OK',
  outcome: undefined,
  user: undefined,
  via: undefined,
  within: undefined,
  target: undefined,
}
