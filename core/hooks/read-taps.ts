/**
 * The `read` taps of all plugins, in the order in which they run, each with the keys that it concerns. The store asks here
 * whether a value may skip them, and stay encoded or be shared between callers.
 */
import type { ReadRequest } from '../api/hook-events.ts'
import type { Key } from '../api/types.ts'

export interface PrefixedTap {
  readonly plugin: string
  /** It is called for the keys that start with one of these; `['']` for all keys. */
  readonly prefixes: readonly string[]
  /**
   * Returns undefined to keep the value. Its errors name the plugin.
   *
   * @param shown what the plugin gets in place of `request`.
   */
  readonly call: (value: unknown, request: ReadRequest, shown?: ReadRequest) => unknown
}

export class ReadTaps {
  readonly #taps: PrefixedTap[] = []
  /** The prefixes of all taps. */
  readonly #prefixes: string[] = []

  add(tap: PrefixedTap): void {
    this.#taps.push(tap)
    this.#prefixes.push(...tap.prefixes)
  }

  get plugins(): string[] {
    return this.#taps.map(({ plugin }) => plugin)
  }

  isUsed(): boolean {
    return this.#prefixes.length > 0
  }

  /** Whether a tap is called for this key. */
  concernsKey(key: Key): boolean {
    return startsWithAny(key, this.#prefixes)
  }

  /** Whether a tap is called for any key that starts with this prefix. */
  concernsPrefix(prefix: string): boolean {
    return this.#prefixes.some((tapPrefix) => tapPrefix.startsWith(prefix) || prefix.startsWith(tapPrefix))
  }

  /** The taps that are called for this key, in their order. */
  tapsOf(key: Key): PrefixedTap[] {
    return this.#taps.filter(({ prefixes }) => startsWithAny(key, prefixes))
  }

  /** The value after the taps that concern its key. */
  call(stored: unknown, request: ReadRequest): unknown {
    let value = stored
    for (const tap of this.#taps) {
      if (!startsWithAny(request.key, tap.prefixes)) continue
      const returned = tap.call(value, request)
      if (returned !== undefined) value = returned
    }
    return value
  }
}

function startsWithAny(key: Key, prefixes: readonly string[]): boolean {
  for (const prefix of prefixes) if (key.startsWith(prefix)) return true
  return false
}
