/**
 * Refuses writes for which `apply` would work on another value than the caller means: a plugin changes the value in a `write`
 * tap and changes it back in a `read` tap, and an index, a slice or an increment would use what is stored.
 */
import type { CallRequest, Write, WriteRequest } from '../../api/hook-events.ts'
import type { Key } from '../../api/types.ts'
import { quote } from '../../base/quote.ts'
import { copyArgument } from '../../codec/copy-argument.ts'
import { deepEqualValues } from '../../codec/index.ts'
import { type Hooks, callWrite } from '../../hooks/hooks.ts'
import type { Machine } from '../../machine/index.ts'
import { areIndexedAlike } from '../../machine/indexes/index-keys.ts'
import { type IsSame, refusedFor, tryRead } from '../transforms.ts'

type MaybeLate<T> = T | Promise<T>
type WriteTapCall = (request: WriteRequest, done: (error: unknown, result?: WriteRequest) => void) => void

/** An index or a slice that sees the stored value of a key. */
interface Dependent {
  readonly isSame: IsSame
  /** For the error. */
  readonly details: { readonly index: string } | { readonly slice: string }
}

/** For a node that has both `write` and `read` taps. */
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
      for (const [at, write] of rewritten.writes.entries()) {
        if (write.op === 'put') this.#checkPut(request, write.key, given[at], write.value)
      }
      for (const write of rewritten.writes) {
        const check = write.op === 'increment' ? this.#checkIncrement(request, write) : undefined
        if (check === undefined) continue
        // A later check may throw before this one is awaited.
        check.catch(() => undefined)
        checks.push(check)
      }
      return checks.length === 0 ? rewritten : Promise.all(checks).then(() => rewritten)
    })
  }

  #dependentsOf(key: Key): Dependent[] {
    const found: Dependent[] = []
    if (!this.#hooks.read.concernsKey(key)) return found
    const { indexes, rules, slices } = this.#machine()
    for (const [id, { definition }] of indexes) {
      if (!key.startsWith(definition.prefix)) continue
      const index = id.slice(id.indexOf('/') + 1)
      found.push({ isSame: (a, b) => areIndexedAlike(a, b, definition), details: { index } })
    }
    for (const observer of rules?.observers ?? []) {
      const { plugin } = observer
      if (observer.observes(key) && slices.get(plugin)?.storedValues !== true)
        found.push({ isSame: deepEqualValues, details: { slice: plugin } })
    }
    return found
  }

  #checkPut(request: CallRequest, key: Key, given: unknown, stored: unknown): void {
    for (const { isSame, details } of this.#dependentsOf(key)) {
      const plugin = isSame(stored, given) ? undefined : this.#transformerOf(request, key, stored, isSame)
      if (plugin === undefined) continue
      const why =
        'index' in details
          ? `the index ${quote(details.index)} would get the stored form of its field. Drop the index, or keep the plugin from changing that field`
          : `the slice of plugin "${details.slice}" would see the stored form. Give the two plugins different prefixes, or set \`storedValues: true\` in a slice that is right with stored values`
      throw refusedFor(plugin, `transforms the value of ${quote(key)}, so ${why}`, { key, ...details })
    }
  }

  /** For a value that the `write` taps have changed. */
  #transformerOf(request: CallRequest, key: Key, value: unknown, isSame: IsSame): string | undefined {
    const read = tryRead(this.#hooks.read, { key, revision: 0, value }, request, isSame)
    // Such a plugin may change the value back for other callers than the one that writes.
    const undecided = [...read.failed, ...read.callerDependent]
    return (
      read.transformer ??
      undecided.find((plugin) => this.#hooks.write.taps.some(({ name }) => name === plugin))
    )
  }

  /** No tap sees the sum, so this tries how a number would be stored at that key. */
  #checkIncrement(request: CallRequest, { key, by }: Write & { op: 'increment' }): Promise<void> | undefined {
    const readers = this.#hooks.read.tapsOf(key)
    const taps = this.#hooks.write.taps.filter(({ name }) => readers.some(({ plugin }) => plugin === name))
    const value = typeof by === 'bigint' ? 1n : 1
    let trial: MaybeLate<WriteRequest> = { ...request, isDryRun: true, writes: [{ op: 'put', key, value }] }
    for (const { fn } of taps) trial = andThen(trial, (before) => tryWrite(fn as WriteTapCall, before))
    const check = ({ writes }: WriteRequest): undefined => {
      const stored = (writes[0] as Write & { op: 'put' }).value
      const plugin = stored === value ? undefined : this.#transformerOf(request, key, stored, deepEqualValues)
      if (plugin === undefined) return
      const why = `transforms numbers at ${quote(key)}, and \`increment\` adds to the stored value. Use \`get\` and \`put\` in a transaction`
      throw refusedFor(plugin, why, { key })
    }
    return andThen(trial, check)
  }
}

/** The request after one tap. A tap that refuses the trial is skipped: it has accepted the real call. */
function tryWrite(tap: WriteTapCall, request: WriteRequest): MaybeLate<WriteRequest> {
  let result: WriteRequest | undefined
  let resolve: ((result: WriteRequest) => void) | undefined
  tap(request, (_error, rewritten) => {
    result = rewritten ?? request
    resolve?.(result)
  })
  return result ?? new Promise((given) => void (resolve = given))
}

const andThen = <T, R>(first: MaybeLate<T>, next: (value: T) => MaybeLate<R>): MaybeLate<R> =>
  first instanceof Promise ? first.then(next) : next(first)
