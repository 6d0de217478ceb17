/**
 * Keeps the hooks `write` and `read` away from plugins' own data, because these hooks are meant for the application's
 * values. A "record" here is a value that a plugin keeps among the application's keys, such as a ticket in the queue of
 * a lock. The plugin declares a `RecordKind`, which has a key prefix and a test for the value, `matches`.
 *
 * For example, with the prefix 'jobs/', the key 'jobs/mail/7' holds a record if `matches(value, '7')` is true. With any
 * other value, it is an ordinary key of the application.
 *
 * The prefix alone is not enough, because the application may have keys of its own under the same prefix. Nor can a
 * record be recognized by who writes it: clients of any version write records with an ordinary `put`, and imports and
 * restores write them back.
 */
import type { ReadRequest, Write } from '../api/hook-events.ts'
import type { Key } from '../api/types.ts'
import { READS_ONLY_RECORDS } from './only-records.ts'

/** One kind of the records that a plugin keeps among the users' keys. */
export interface RecordKind {
  /**
   * The prefix of the records' keys, which have the form `prefix + 'NAME/ID'`. It must not overlap with the
   * prefix of another kind of record.
   */
  readonly prefix: string
  /**
   * Returns whether the value has exactly the form of the record with this id. It may be called with any
   * object, and must not throw.
   */
  readonly matches: (value: Readonly<Record<string, unknown>>, id: string) => boolean
}

/** A kind of record, with the name of the plugin that has declared it. */
export interface DeclaredRecords extends RecordKind {
  readonly plugin: string
}

/**
 * Returns the name of the plugin whose record this is, or undefined for a key of the application. `value` is a function
 * so that the value is decoded only if the key has a declared prefix.
 */
export function pluginOfRecord(
  kinds: readonly DeclaredRecords[],
  key: Key,
  value: () => unknown,
): string | undefined {
  const kind = kinds.find(({ prefix }) => key.startsWith(prefix))
  return kind !== undefined && isRecord(kind, key, value()) ? kind.plugin : undefined
}

/** Holds the declared kinds of records, and tells which reads and writes are hidden from the hooks. */
export class BuiltinRecords {
  #kinds: readonly DeclaredRecords[] = []
  #storedValue: (key: Key) => unknown = () => undefined
  /** The keys under a declared prefix that an unfinished call of this node gives another value, and how many such writes. */
  readonly #arriving = new Map<Key, number>()

  /** @param storedValue returns the value of a key in this node's state; undefined if the key is absent. */
  declare(kinds: readonly DeclaredRecords[], storedValue: (key: Key) => unknown): void {
    this.#kinds = kinds
    this.#storedValue = storedValue
  }

  get kinds(): readonly DeclaredRecords[] {
    return this.#kinds
  }

  /**
   * Whether the hook `read` is skipped for this value. That happens under a declared prefix, in two cases:
   * - The value is a record.
   * - The read has the option `READS_ONLY_RECORDS`, with which a plugin looks for its records. Such a read may come
   *   across a key of the application. A hook function that throws for that key must not fail the plugin's read.
   */
  hidesRead(value: unknown, { key, options }: ReadRequest): boolean {
    const kind = this.#kindAt(key)
    return kind !== undefined && (READS_ONLY_RECORDS in options || isRecord(kind, key, value))
  }

  /**
   * Whether the hook `write` is skipped for this write, because it concerns only a record. The hook must see a write that
   * replaces, deletes or touches a value of the application, whatever the new value looks like.
   *
   * The answer rests on this node's state, so a node that is behind must catch up before it hides a write. An absent key
   * counts as a record, because the release of a lock that has expired must not be refused.
   *
   * This is an arrow function, so that it can be passed to `some` and `map`.
   */
  readonly hidesWrite = (write: Write): boolean => {
    if (!this.#looksLikeRecord(write) || this.#arriving.has(write.key)) return false
    const stored = this.#storedValue(write.key)
    return stored === undefined || isRecord(this.#kindAt(write.key)!, write.key, stored)
  }

  /** Whether this could be the write of a record, as far as the write itself shows. */
  #looksLikeRecord(write: Write): boolean {
    const kind = this.#kindAt(write.key)
    if (kind === undefined || write.op === 'increment') return false
    return write.op === 'put' ? isRecord(kind, write.key, write.value) : hasId(kind, write.key)
  }

  /** Whether this write gives a key under a declared prefix a value that is no record. */
  readonly storesOtherValue = (write: Write): boolean =>
    (write.op === 'put' || write.op === 'increment') &&
    this.#kindAt(write.key) !== undefined &&
    !this.#looksLikeRecord(write)

  /**
   * Counts the keys to which these writes give another value as the application's, until `callEnd` resolves. The state
   * shows the value only when the call is applied, and a write that follows it closely must not be hidden meanwhile.
   */
  expectOtherValues(writes: readonly Write[], callEnd: Promise<void>): void {
    for (const { key } of writes.filter(this.storesOtherValue)) {
      this.#countArriving(key, 1)
      void callEnd.then(() => this.#countArriving(key, -1))
    }
  }

  #countArriving(key: Key, step: number): void {
    const count = (this.#arriving.get(key) ?? 0) + step
    if (count === 0) this.#arriving.delete(key)
    else this.#arriving.set(key, count)
  }

  /** Whether this write is a `touch` (a change of the TTL) of a key that has a declared prefix but is not a record. */
  readonly touchesNonRecord = (write: Write): boolean =>
    write.op === 'touch' && this.#kindAt(write.key) !== undefined && !this.hidesWrite(write)

  #kindAt(key: Key): RecordKind | undefined {
    for (const kind of this.#kinds) if (key.startsWith(kind.prefix)) return kind
    return undefined
  }
}

/** Whether a key under the prefix has the form `prefix + 'NAME/ID'`, with a name that is not empty. */
const hasId = ({ prefix }: RecordKind, key: Key): boolean => key.lastIndexOf('/') > prefix.length

function isRecord(kind: RecordKind, key: Key, value: unknown): boolean {
  if (typeof value !== 'object' || value === null || !hasId(kind, key)) return false
  return kind.matches(value as Record<string, unknown>, key.slice(key.lastIndexOf('/') + 1))
}
