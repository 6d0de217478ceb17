/**
 * The records that plugins keep among the users' keys, such as the tickets of locks. `write` and `read` taps do not see
 * them. They are recognized by key and value, not by the caller: clients of any version write them with an ordinary `put`, exports
 * and backups bring them back, and users may have keys of their own below the same prefix.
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

/** The plugin whose record this is; undefined for a key of the application. `value` is called only below a declared prefix. */
export function pluginOfRecord(
  kinds: readonly DeclaredRecords[],
  key: Key,
  value: () => unknown,
): string | undefined {
  const kind = kinds.find(({ prefix }) => key.startsWith(prefix))
  return kind !== undefined && isRecord(kind, key, value()) ? kind.plugin : undefined
}

export class BuiltinRecords {
  #kinds: readonly DeclaredRecords[] = []
  #storedValue: (key: Key) => unknown = () => undefined

  /** @param storedValue returns the value of a key in this node's state; undefined if the key is absent. */
  declare(kinds: readonly DeclaredRecords[], storedValue: (key: Key) => unknown): void {
    this.#kinds = kinds
    this.#storedValue = storedValue
  }

  get kinds(): readonly DeclaredRecords[] {
    return this.#kinds
  }

  hidesRead(value: unknown, { key, options }: ReadRequest): boolean {
    const kind = this.#kindAt(key)
    return kind !== undefined && (READS_ONLY_RECORDS in options || isRecord(kind, key, value))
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

  /** Whether this write sets the TTL of an application's value below a declared prefix. */
  readonly touchesNonRecord = (write: Write): boolean =>
    write.op === 'touch' && this.#kindAt(write.key) !== undefined && !this.hidesWrite(write)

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
