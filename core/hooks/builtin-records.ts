/**
 * The records that built-in plugins keep among the users' keys, such as the tickets of locks. `write` and `read` taps do not see
 * them. They are recognized by key and value, not by the caller: clients of any version write them with an ordinary `put`, exports
 * and backups bring them back, and users may have keys of their own below the same prefix.
 */
import type { ReadRequest, Write } from '../api/hook-events.ts'
import type { Key } from '../api/types.ts'

/** One kind of record. */
export interface RecordKind {
  /** Its keys are this prefix, a name, a slash and an id. */
  readonly prefix: string
  /** Whether the value has exactly the form of the record with this id. */
  readonly matches: (value: Readonly<Record<string, unknown>>, id: string) => boolean
}

/** In the options of a read that looks for records: the other values below their prefix skip the taps, too. */
const ONLY_RECORDS = Symbol.for('concord.onlyRecords')

export class BuiltinRecords {
  #kinds: readonly RecordKind[] = []
  #storedValue: (key: Key) => unknown = () => undefined

  /** @param storedValue returns the value of a key in this node's state; undefined if the key is absent. */
  declare(kinds: readonly RecordKind[], storedValue: (key: Key) => unknown): void {
    this.#kinds = kinds
    this.#storedValue = storedValue
  }

  hidesRead(value: unknown, { key, options }: ReadRequest): boolean {
    const kind = this.#kindAt(key)
    return kind !== undefined && (ONLY_RECORDS in options || isRecord(kind, key, value))
  }

  /** An arrow function, so that it can be passed to `some` and `map`. */
  readonly hidesWrite = (write: Write): boolean => {
    const kind = this.#kindAt(write.key)
    if (kind === undefined || write.op === 'increment') return false
    if (write.op === 'put') return isRecord(kind, write.key, write.value)
    const stored = this.#storedValue(write.key)
    // A record may be renewed or removed at a node that has not applied its creation yet.
    return stored === undefined ? hasId(kind, write.key) : isRecord(kind, write.key, stored)
  }

  #kindAt(key: Key): RecordKind | undefined {
    for (const kind of this.#kinds) if (key.startsWith(kind.prefix)) return kind
    return undefined
  }
}

const hasId = ({ prefix }: RecordKind, key: Key): boolean => key.lastIndexOf('/') > prefix.length

function isRecord(kind: RecordKind, key: Key, value: unknown): boolean {
  if (typeof value !== 'object' || value === null || !hasId(kind, key)) return false
  return kind.matches(value as Record<string, unknown>, key.slice(key.lastIndexOf('/') + 1))
}
