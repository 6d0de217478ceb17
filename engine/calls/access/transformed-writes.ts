/**
 * Refuses writes that would give wrong results because a plugin transforms the stored value. A plugin can change a
 * value in its `write` hook and change it back in its `read` hook, for example to encrypt it. Callers never see the
 * stored form. But the state machine runs no hooks, so it works on the stored form in three places:
 *
 * - An index on the field `email` would hold the encrypted addresses.
 * - A slice (a plugin's part of the state machine) that observes the key would see the encrypted value.
 * - An increment would try to add to the encrypted number.
 *
 * This file detects such cases by a trial. If the `write` hooks have changed what an index or a slice sees of a value,
 * it runs the `read` hooks on the value that would be stored. If they change that part again, the write fails with
 * `UNSUPPORTED`. For an increment, it tries the hooks on a sample number. A change that no `read` hook undoes, such as
 * turning an address into lower case, is normally allowed, because callers then read what is stored.
 *
 * `ValueHooks` runs the `write` hooks through this file whenever a plugin has a `read` hook.
 */
import type { CallRequest, Write, WriteRequest } from '../../../core/api/hook-events.ts'
import type { Key } from '../../../core/api/types.ts'
import type { ConcordError } from '../../../core/errors.ts'
import { quote } from '../../../core/base/quote.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { deepEqualValues } from '../../../core/codec/index.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import { callWrite } from '../../../core/hooks/value-taps.ts'
import type { Machine } from '../../../core/machine/index.ts'
import { areIndexedAlike } from '../../../core/machine/indexes/index-keys.ts'
import {
  type IsSame,
  type MaybeLate,
  andThen,
  changerAmong,
  refusedFor,
  tryRead,
  tryWrite,
} from './transforms.ts'

/** An index or a slice that sees the stored value of a key. */
export interface Dependent {
  /** `SLICE/NAME` of an index, or the name of a slice. */
  readonly id: string
  /** Whether two values are the same for this index or slice. An index compares only what it indexes. */
  readonly isSame: IsSame
  /** Names the index or the slice in the `details` of the error. */
  readonly details: { readonly index: string } | { readonly slice: string }
}

/** Runs the `write` hooks and checks their result. A node needs it only if a plugin has a `read` hook. */
export class TransformedWrites {
  readonly #hooks: Hooks
  readonly #machine: () => Machine

  constructor(hooks: Hooks, machine: () => Machine) {
    this.#hooks = hooks
    this.#machine = machine
  }

  /**
   * Calls the `write` hooks, and checks each put and increment in their result. Returns a promise only if a hook
   * function is asynchronous.
   *
   * @throws `UNSUPPORTED` - the error names the plugin that transforms the value.
   */
  callWrite(request: WriteRequest): MaybeLate<WriteRequest> {
    // Copy the caller's values for the later comparison, because a hook function may change a value in place.
    const originalValues = request.writes.map((write) =>
      write.op === 'put' && this.#dependentsOf(write.key).length > 0 ? copyArgument(write.value) : undefined,
    )
    return andThen(callWrite(this.#hooks, request), (rewritten) => {
      const checks: Promise<void>[] = []
      const add = (check: MaybeLate<void>): void => {
        if (!(check instanceof Promise)) return
        // Avoid an unhandled rejection: a later check may throw before this promise is awaited.
        check.catch(() => undefined)
        checks.push(check)
      }
      for (const [at, write] of rewritten.writes.entries()) {
        if (write.op === 'increment') add(this.#checkIncrement(request, write))
        if (write.op !== 'put') continue
        for (const dependent of this.#dependentsOf(write.key))
          add(this.#checkPut(request, write, originalValues[at], dependent))
      }
      return checks.length === 0 ? rewritten : Promise.all(checks).then(() => rewritten)
    })
  }

  /** The indexes and slices to check for this key. There are none if no `read` hook applies to the key. */
  #dependentsOf(key: Key): Dependent[] {
    return this.#hooks.read.concernsKey(key) ? dependentsOf(this.#machine(), key) : []
  }

  #checkPut(
    request: CallRequest,
    { key, value }: Write & { op: 'put' },
    originalValue: unknown,
    dependent: Dependent,
  ): MaybeLate<void> {
    if (dependent.isSame(value, originalValue)) return undefined
    return andThen(this.#transformerOf(request, key, originalValue, value, dependent.isSame), (plugin) => {
      if (plugin !== undefined) throw transformedValueError(dependent, plugin, key)
    })
  }

  /**
   * Returns the plugin whose `read` hook would or might give callers another value than `stored`, or undefined if there
   * is none. `originalValue` is the caller's value, and `stored` is what the `write` hooks have made of it.
   */
  #transformerOf(
    request: CallRequest,
    key: Key,
    originalValue: unknown,
    stored: unknown,
    isSame: IsSame,
  ): MaybeLate<string | undefined> {
    const read = tryRead(this.#hooks.read, { key, revision: 0, value: stored }, request, isSame)
    // The trial proves nothing about a `read` hook that threw, or that looked at who the caller is. It may still undo
    // the change for other callers. So its plugin counts as transforming if its own `write` hook changes the value.
    const undecided = [...read.failed, ...read.callerDependent]
    return (
      read.transformer ?? changerAmong(this.#hooks, undecided, { key, value: originalValue }, request, isSame)
    )
  }

  /**
   * Refuses an increment if a plugin transforms numbers at this key. The state machine computes the sum, so no `write`
   * hook ever sees it. The check therefore passes the number 1 through the hooks of the plugins that have a `read` hook
   * for the key, as if it were put and then read.
   */
  #checkIncrement(request: CallRequest, { key, by }: Write & { op: 'increment' }): MaybeLate<void> {
    const readers = this.#hooks.read.tapsOf(key).map(({ plugin }) => plugin)
    const value = typeof by === 'bigint' ? 1n : 1
    const transformer = andThen(tryWrite(this.#hooks, readers, { key, value }, request), (stored) =>
      this.#transformerOf(request, key, value, stored, deepEqualValues),
    )
    return andThen(transformer, (plugin) => {
      if (plugin === undefined) return
      const reason = `transforms numbers at ${quote(key)}, and \`increment\` adds to the stored value. Use \`get\` and \`put\` in a transaction`
      throw refusedFor(plugin, reason, { key })
    })
  }
}

/**
 * Returns the indexes that cover `key`, and the slices that observe it. A slice that has declared with `storedValues`
 * that it can work on stored values is left out.
 */
export function dependentsOf({ indexes, rules, slices }: Machine, key: Key): Dependent[] {
  const dependents: Dependent[] = []
  for (const [id, { definition }] of indexes) {
    if (!key.startsWith(definition.prefix)) continue
    const index = id.slice(id.indexOf('/') + 1)
    dependents.push({ id, isSame: (a, b) => areIndexedAlike(a, b, definition), details: { index } })
  }
  for (const observer of rules?.observers ?? []) {
    const { plugin } = observer
    if (observer.observes(key) && slices.get(plugin)?.storedValues !== true)
      dependents.push({ id: plugin, isSame: deepEqualValues, details: { slice: plugin } })
  }
  return dependents
}

/** The error for a value that `plugin` transforms, although an index or a slice depends on the stored form. */
export function transformedValueError({ details }: Dependent, plugin: string, key: Key): ConcordError {
  const consequence =
    'index' in details
      ? `the index ${quote(details.index)} would get the stored form of its field. Drop the index, or keep the plugin from changing that field`
      : `the slice of plugin "${details.slice}" would see the stored form. Give the two plugins different prefixes, or set \`storedValues: true\` in a slice that is right with stored values`
  return refusedFor(plugin, `transforms the value of ${quote(key)}, so ${consequence}`, { key, ...details })
}
