/**
 * Turns audit entries into the lines of the log. This is done for every logged call, so the JSON is put together by
 * hand from cached pieces. A line looks like this:
 *
 *     {"v":1,"seq":7,"prev":"…","timestamp":"…","event_id":"…","operation":"put", … ,"hash":"…"}
 *
 * `EntryJson` produces the middle part, from `timestamp` on, which describes the call. Its field names match those of
 * the Elixir library that Concord descends from.
 *
 * `LineBuffer` adds the fields around that part: the format's version, a sequence number, the hash of the previous
 * line, and the line's own hash. The hashes link the lines into a chain, so that a changed or removed line can be
 * detected.
 */
import { randomUUID } from 'node:crypto'
import { type Head, VERSION } from '../chain/chain.ts'
import type { Digest } from '../chain/digest.ts'
import type { Pseudonyms } from '../pseudonyms.ts'
import { jsonOf } from '../text.ts'
import type { Entry, Extra, Keys, Kind } from './batch.ts'

/** Number of hexadecimal digits in the last group of a UUID. */
const ID_DIGITS = 12
/** The texts '00' to 'ff', for the last two digits of a UUID. */
const LAST_DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'))

/** Converts entries to JSON, without the braces. */
export class EntryJson {
  readonly #node: string
  /**
   * Replaces store keys, prefixes and the names in `onBehalfOf` with keyed hashes. If undefined, they are plain text.
   */
  readonly #pseudonyms: Pseudonyms | undefined
  /** Caches the JSON of each `Kind`, an object with the fields that many entries share, such as operation and user. */
  readonly #kindJson = new WeakMap<Kind, string>()
  /**
   * The random prefix that all `event_id` UUIDs of this object share. The last group of each UUID is a counter, because
   * generating a random UUID for each entry would take as long as building the rest of the entry's JSON.
   */
  readonly #uuidStart = randomUUID().slice(0, -ID_DIGITS)
  /** The current UUID without its last two digits. It changes only once in 256 entries. */
  #idStart = ''
  #ids = 0

  constructor(node: string, pseudonyms: Pseudonyms | undefined) {
    this.#node = jsonOf(node)
    this.#pseudonyms = pseudonyms
  }

  of({ kind, atMs, revision, keys, extra }: Entry): string {
    return (
      `"timestamp":"${timestampOf(atMs)}","event_id":"${this.#id()}","operation":` +
      this.#kind(kind) +
      this.#keys(keys) +
      (revision === 0 ? '' : `,"revision":${revision}`) +
      (extra === undefined ? '' : this.#extra(extra))
    )
  }

  /** Returns the next UUID. For example, the 258th ends in `-000000000102`, which is 258 in hexadecimal. */
  #id(): string {
    const id = ++this.#ids
    const last = id % LAST_DIGITS.length
    if (last === 0 || id === 1) {
      const shared = Math.floor(id / LAST_DIGITS.length)
      this.#idStart = this.#uuidStart + shared.toString(16).padStart(ID_DIGITS - 2, '0')
    }
    return this.#idStart + LAST_DIGITS[last]!
  }

  /** Returns the JSON from the value of `operation` up to the field `node`. */
  #kind(kind: Kind): string {
    let json = this.#kindJson.get(kind)
    if (json !== undefined) return json
    const { operation, code, outcome, user, via, within, target, hasTtl, ttl, compressed } = kind
    const isOk = code === 'OK'
    const fields = {
      result: isOk ? 'ok' : 'error',
      code: isOk ? undefined : code,
      outcome,
      user,
      token_name: kind.tokenName,
      via,
      within,
      target,
    }
    const ofWrite =
      (hasTtl === true ? ',"has_ttl":true' : '') +
      (ttl === undefined ? '' : `,"ttl_seconds":${ttl}`) +
      (compressed === true ? ',"compressed":true' : '') +
      (kind.isDryRun === true ? ',"dry_run":true' : '') +
      (kind.isUnchanged === true ? ',"unchanged":true' : '')
    json = jsonOf(operation) + optionalFields(fields) + ofWrite + `,"node":${this.#node}`
    this.#kindJson.set(kind, json)
    return json
  }

  #keys(keys: Keys): string {
    if (keys === undefined) return ''
    const pseudonyms = this.#pseudonyms
    if (typeof keys === 'string')
      return pseudonyms === undefined ? `,"key":${jsonOf(keys)}` : `,"key_hash":"${pseudonyms.of(keys)}"`
    return pseudonyms === undefined
      ? `,"keys":${jsonOf(keys)}`
      : `,"key_hashes":${JSON.stringify(keys.map((key) => pseudonyms.of(key)))}`
  }

  #extra({ trace, onBehalfOf, prefix, metadata }: Extra): string {
    const fields = optionalFields({
      ...this.#personalField('on_behalf_of', onBehalfOf),
      ...this.#personalField('prefix', prefix),
      trace_id: trace?.trace_id,
      span_id: trace?.span_id,
    })
    return metadata === undefined ? fields : `${fields},"metadata":${metadata}`
  }

  /** Returns the field `name` with the text, or the field `name_hash` with its pseudonym. */
  #personalField(name: string, text: string | undefined): Record<string, string | undefined> {
    if (text === undefined || this.#pseudonyms === undefined) return { [name]: text }
    return { [`${name}_hash`]: this.#pseudonyms.of(text) }
  }
}

/** `,"name":"text"` for each field that is not undefined. */
const optionalFields = (fields: Readonly<Record<string, string | undefined>>): string =>
  Object.entries(fields)
    .map(([name, text]) => (text === undefined ? '' : `,"${name}":${jsonOf(text)}`))
    .join('')

let lastMs = Number.NaN
let lastTimestamp = ''

/** Entries of the same millisecond share one formatted timestamp. */
function timestampOf(ms: number): string {
  if (ms !== lastMs) {
    lastMs = ms
    lastTimestamp = new Date(ms).toISOString()
  }
  return lastTimestamp
}

/** Size at which the collected lines should be written, in bytes. */
const FULL_BYTES = 256 * 1024
/** Extra room in the buffer, in bytes, so that the line that crosses `FULL_BYTES` usually still fits. */
const SPARE_BYTES = 16 * 1024
/** Upper bound for the text that `LineBuffer` adds around the fields of an entry, in bytes. */
const FRAME_BYTES = 256
/** Upper bound for the UTF-8 bytes that one UTF-16 code unit of a string needs. */
const CHARACTER_BYTES = 3

/** Collects lines for one write as bytes, which takes less time than joining them as text and encoding the result. */
export class LineBuffer {
  #bytes = Buffer.allocUnsafeSlow(FULL_BYTES + SPARE_BYTES)
  #length = 0

  /** Size of the collected lines in bytes. */
  get length(): number {
    return this.#length
  }

  get isFull(): boolean {
    return this.#length >= FULL_BYTES
  }

  /**
   * Adds the line of an entry. Returns the new head of the chain, which is that line's sequence number and hash.
   *
   * @param before the sequence number and hash of the previous line.
   * @param digest computes the hash. If it signs with a secret, the line gets that secret's id as `key_id`.
   * @param fields the fields of the entry as JSON, without the braces.
   */
  add(before: Head, digest: Digest, fields: string): Head {
    this.#reserve(FRAME_BYTES + CHARACTER_BYTES * fields.length)
    const seq = before.seq + 1
    const key = digest.keyId === undefined ? '' : `,"key_id":"${digest.keyId}"`
    const covered = `{"v":${VERSION},"seq":${seq},"prev":"${before.hash}"${key},${fields}`
    // The text is encoded to UTF-8 twice: for the hash, and for the buffer. Hashing the bytes in the buffer would avoid
    // that, but needs a `subarray`, which takes longer to create than the second encoding.
    const hash = digest.of(covered)
    this.#length += this.#bytes.write(`${covered},"hash":"${hash}"}\n`, this.#length)
    return { seq, hash }
  }

  /** The collected lines; valid until the next one is added. */
  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#length)
  }

  clear(): void {
    this.#length = 0
  }

  /** Enlarges the buffer if it has no room for `bytes` more. */
  #reserve(bytes: number): void {
    if (this.#length + bytes <= this.#bytes.length) return
    const larger = Buffer.allocUnsafeSlow(this.#length + bytes)
    this.#bytes.copy(larger, 0, 0, this.#length)
    this.#bytes = larger
  }
}
