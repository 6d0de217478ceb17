/**
 * Refuses writes for which `apply` would work on another value than the caller means: a plugin changes the value in a `write`
 * tap and changes it back in a `read` tap, and an index, a slice or an increment would use what is stored.
 */
import type { CallRequest, Write, WriteRequest } from '../../api/hook-events.ts'
import type { Key } from '../../api/types.ts'
import type { ConcordError } from '../../errors.ts'
import { quote } from '../../base/quote.ts'
import { copyArgument } from '../../codec/copy-argument.ts'
import { deepEqualValues } from '../../codec/index.ts'
import { type Hooks, callWrite } from '../../hooks/hooks.ts'
import type { Machine } from '../../machine/index.ts'
import { areIndexedAlike } from '../../machine/indexes/index-keys.ts'
import {
  type IsSame,
  type MaybeLate,
  andThen,
  changerAmong,
  refusedFor,
  tryRead,
  tryWrite,
} from '../transforms.ts'

/** An index or a slice that sees the stored value of a key. */
export interface Dependent {
  /** `SLICE/NAME` of an index, or the name of a slice. */
  readonly id: string
  readonly isSame: IsSame
  /** For the error. */
  readonly details: { readonly index: string } | { readonly slice: string }
}

/** For a node that has `read` taps. */
export class TransformedWrites {
  readonly #hooks: Hooks
  readonly #machine: () => Machine

  constructor(hooks: Hooks, machine: () => Machine) {
    this.#hooks = hooks
    this.#machine = machine
  }

  /**
   * Calls the `write` taps, and checks their result. Returns a promise only if a tap is asynchronous.
   *
   * @throws `UNSUPPORTED` - names the plugin.
   */
  callWrite(request: WriteRequest): MaybeLate<WriteRequest> {
    // Copied, because a tap may change a value in place.
    const given = request.writes.map((write) =>
      write.op === 'put' && this.#dependentsOf(write.key).length > 0 ? copyArgument(write.value) : undefined,
    )
    return andThen(callWrite(this.#hooks, request), (rewritten) => {
      const checks: Promise<void>[] = []
      const add = (check: MaybeLate<void>): void => {
        if (!(check instanceof Promise)) return
        // A later check may throw before this one is awaited.
        check.catch(() => undefined)
        checks.push(check)
      }
      for (const [at, write] of rewritten.writes.entries()) {
        if (write.op === 'increment') add(this.#checkIncrement(request, write))
        if (write.op !== 'put') continue
        for (const dependent of this.#dependentsOf(write.key))
          add(this.#checkPut(request, write, given[at], dependent))
      }
      return checks.length === 0 ? rewritten : Promise.all(checks).then(() => rewritten)
    })
  }

  #dependentsOf(key: Key): Dependent[] {
    return this.#hooks.read.concernsKey(key) ? dependentsOf(this.#machine(), key) : []
  }

  #checkPut(
    request: CallRequest,
    { key, value }: Write & { op: 'put' },
    given: unknown,
    dependent: Dependent,
  ): MaybeLate<void> {
    if (dependent.isSame(value, given)) return undefined
    return andThen(this.#transformerOf(request, key, given, value, dependent.isSame), (plugin) => {
      if (plugin !== undefined) throw refusedBelow(dependent, plugin, key)
    })
  }

  /** The plugin for which callers would get another value than `stored`, which the `write` taps made of `given`. */
  #transformerOf(
    request: CallRequest,
    key: Key,
    given: unknown,
    stored: unknown,
    isSame: IsSame,
  ): MaybeLate<string | undefined> {
    const read = tryRead(this.#hooks.read, { key, revision: 0, value: stored }, request, isSame)
    // If the change is its own, such a plugin may undo it for other callers than the one that writes.
    const undecided = [...read.failed, ...read.callerDependent]
    return read.transformer ?? changerAmong(this.#hooks, undecided, { key, value: given }, request, isSame)
  }

  /** No tap sees the sum, so this tries how a number would be stored at that key, and read. */
  #checkIncrement(request: CallRequest, { key, by }: Write & { op: 'increment' }): MaybeLate<void> {
    const readers = this.#hooks.read.tapsOf(key).map(({ plugin }) => plugin)
    const value = typeof by === 'bigint' ? 1n : 1
    const transformer = andThen(tryWrite(this.#hooks, readers, { key, value }, request), (stored) =>
      this.#transformerOf(request, key, value, stored, deepEqualValues),
    )
    return andThen(transformer, (plugin) => {
      if (plugin === undefined) return
      const why = `transforms numbers at ${quote(key)}, and \`increment\` adds to the stored value. Use \`get\` and \`put\` in a transaction`
      throw refusedFor(plugin, why, { key })
    })
  }
}

export function dependentsOf({ indexes, rules, slices }: Machine, key: Key): Dependent[] {
  const found: Dependent[] = []
  for (const [id, { definition }] of indexes) {
    if (!key.startsWith(definition.prefix)) continue
    const index = id.slice(id.indexOf('/') + 1)
    found.push({ id, isSame: (a, b) => areIndexedAlike(a, b, definition), details: { index } })
  }
  for (const observer of rules?.observers ?? []) {
    const { plugin } = observer
    if (observer.observes(key) && slices.get(plugin)?.storedValues !== true)
      found.push({ id: plugin, isSame: deepEqualValues, details: { slice: plugin } })
  }
  return found
}

export function refusedBelow({ details }: Dependent, plugin: string, key: Key): ConcordError {
  const why =
    'index' in details
      ? `the index ${quote(details.index)} would get the stored form of its field. Drop the index, or keep the plugin from changing that field`
      : `the slice of plugin "${details.slice}" would see the stored form. Give the two plugins different prefixes, or set \`storedValues: true\` in a slice that is right with stored values`
  return refusedFor(plugin, `transforms the value of ${quote(key)}, so ${why}`, { key, ...details })
}
