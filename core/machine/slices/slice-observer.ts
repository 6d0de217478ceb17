/**
 * Lets a plugin keep data that is derived from the users' keys, and refuse changes of those keys. For example, a plugin
 * may count the keys under `jobs/` and refuse a put that would exceed a quota.
 *
 * A slice is a plugin's part of the replicated state machine, with a space (a set of keys) of its own. A slice that has
 * a `change` function is an observer. Before a command changes the users' keys, rules.ts predicts the changes and
 * passes them to each `SliceObserver`, which calls the slice's code.
 *
 * The command may still be refused, by this slice or by another one. So whatever the slice writes is at first set aside
 * in a map. If the command is accepted, `settle` applies those writes at the command's revision. Otherwise `forget`
 * discards them.
 *
 * A `Run` is the context in which a command is applied. A `SliceRun` stands for one call of the slice's code.
 */
import { isThenable } from '../../base/guards.ts'
import { Encoded, checkKey, openEncoded } from '../../codec/index.ts'
import { isPooled } from '../../codec/slabs.ts'
import { MAX_CELL_BYTES } from '../keyspace/arena.ts'
import { find, type Keyspace } from '../keyspace/keyspace.ts'
import type { ActiveSlice, Machine } from '../machine.ts'
import { type Refused, refusal } from '../commands/result.ts'
import { type PredictedChange, type Observer, setRules } from '../rules.ts'
import { type DerivedSpace, type SeenChange, type Slice, sliceCodeOf, metaOf } from './slice.ts'
import { Failed, InvalidResult, type SliceRun, checkRunning, runSliceCode } from './slice-failure.ts'
import { encode, ttlMsIn, ttlMsOf, usersKeys, valueIn } from './slice-space.ts'
import { type Run, deleteKey, nextRevision, putKey } from '../write.ts'

/** Rebuilds the machine's list of observers. Call it whenever the active slices have changed. */
export function observeChanges(machine: Machine): void {
  // Sort by the id of the space, so that every node calls the observers in the same order. The map's own order is not
  // enough, because it changes when the machine is loaded from a snapshot.
  const all = [...machine.active].toSorted(([a], [b]) => a - b)
  const observers = all.flatMap(([space, active]) => {
    const slice = sliceCodeOf(machine, active)
    return slice?.change === undefined ? [] : [new SliceObserver(slice, active, machine.spaces.get(space)!)]
  })
  setRules(machine, { observers })
}

type Method = 'change' | 'check'

/** Connects one slice to the rules. `Observer` in rules.ts describes the public methods. */
class SliceObserver implements Observer {
  readonly #slice: Slice
  readonly #active: ActiveSlice
  readonly #space: Keyspace
  readonly #prefixes: readonly string[]
  /** The slice's writes that are set aside, by key. The value undefined means that the slice has deleted the key. */
  readonly #written = new Map<string, { readonly value: Encoded; readonly ttlMs: number } | undefined>()

  constructor(slice: Slice, active: ActiveSlice, space: Keyspace) {
    this.#slice = slice
    this.#active = active
    this.#space = space
    this.#prefixes = [slice.prefix ?? ''].flat()
  }

  get plugin(): string {
    return this.#slice.name
  }

  observes(key: string): boolean {
    for (const prefix of this.#prefixes) if (key.startsWith(prefix)) return true
    return false
  }

  foresee(run: Run, change: PredictedChange): Refused | undefined {
    return this.#refusal(run, 'change', change)
  }

  check(run: Run, change: PredictedChange): Refused | undefined {
    return this.#slice.check === undefined ? undefined : this.#refusal(run, 'check', change)
  }

  /** Shows a predicted change to the slice. Returns a refusal if the slice objects to it, or if its code fails. */
  #refusal(run: Run, method: Method, { type, key, previous, next }: PredictedChange): Refused | undefined {
    if (!this.observes(key)) return undefined
    const verdict = this.#show(run, method, new Seen(type, key, previous, next))
    if (verdict instanceof Failed) return verdict.refusal
    return verdict === undefined ? undefined : refusal('RULE_BROKEN', { why: verdict, key })
  }

  expiring(run: Run, key: string, previous: Encoded, revision: number): void {
    if (!this.observes(key)) return
    // An expiry cannot be refused, so a reason that the slice returns is ignored, and its writes are applied at once.
    // If the slice's code fails, its writes are discarded, and the key expires all the same.
    if (this.#show(run, 'change', new Seen('expire', key, previous, undefined)) instanceof Failed)
      this.forget()
    else this.#write(run, revision)
  }

  settle(run: Run): void {
    if (this.#written.size > 0) this.#write(run, nextRevision(run))
  }

  forget(): void {
    this.#written.clear()
  }

  /**
   * Calls the slice's `change` or `check`. Returns the slice's reason to refuse the command, undefined if it accepts
   * the change, or `Failed` if its code has failed.
   */
  #show(run: Run, method: Method, change: SeenChange): string | Failed | undefined {
    const step = change.type === 'expire' ? 'expire' : 'change'
    return runSliceCode(run, this.plugin, step, change.key, (sliceRun) => {
      const verdict: unknown = this.#slice[method]!(
        this.#derivedSpace(run, sliceRun),
        change,
        metaOf(run, this.#active, this.#active.version),
      )
      if (verdict === undefined || typeof verdict === 'string') return verdict
      // A promise is an invalid result. Ignore its rejection, which would otherwise be an unhandled one.
      if (isThenable(verdict)) verdict.then(undefined, () => {})
      throw new InvalidResult(
        `returned ${isThenable(verdict) ? 'a promise' : `a ${typeof verdict}`}; it must return the reason to refuse the command, as text, or undefined`,
      )
    })
  }

  /**
   * Builds the `space` argument for one call of the slice. Its reads look first at the writes that are set aside, and
   * then at the stored keys, so the slice sees its own writes.
   */
  #derivedSpace({ machine }: Run, sliceRun: SliceRun): DerivedSpace {
    const written = this.#written
    const get = (key: string): unknown => {
      if (!written.has(key)) return valueIn(this.#space, machine.clusterTime, sliceRun, key)
      checkRunning(sliceRun)
      const value = written.get(key)?.value
      return value === undefined ? undefined : openEncoded(value.buffer, value.from, value.to)
    }
    return {
      get: <T>(key: string) => get(key) as T | undefined,
      ttlMs: (key) => {
        // Call this even for a key that was just written, because it also checks that the slice may use TTLs.
        const storedMs = ttlMsIn(this.#space, machine, sliceRun, key)
        if (!written.has(key)) return storedMs
        const ttlMs = written.get(key)?.ttlMs
        return ttlMs === 0 ? null : ttlMs
      },
      put: (key, value, options) => {
        checkRunning(sliceRun)
        written.set(checkKey(key), {
          value: encode(value, machine.settings.valueBytes),
          ttlMs: ttlMsOf(machine, sliceRun, options),
        })
      },
      delete: (key) => {
        const isThere = get(key) !== undefined
        if (isThere) written.set(key, undefined)
        return isThere
      },
      users: usersKeys(machine, sliceRun),
    }
  }

  /** Applies the writes that were set aside to the slice's space. */
  #write(run: Run, revision: number): void {
    const space = this.#space
    for (const [key, put] of this.#written) {
      const slot = find(space, key)
      if (put !== undefined) putKey(run, space, slot, key, put.value, put.ttlMs, revision)
      else if (slot >= 0) deleteKey(run, space, slot, revision)
    }
    this.#written.clear()
  }
}

/** The `change` argument that the slice gets. It decodes a value each time that the slice reads it. */
class Seen implements SeenChange {
  readonly type: SeenChange['type']
  readonly key: string
  readonly #previous: Encoded | undefined
  readonly #next: Encoded | undefined

  constructor(
    type: SeenChange['type'],
    key: string,
    previous: Encoded | undefined,
    next: Encoded | undefined,
  ) {
    this.type = type
    this.key = key
    // The slice may keep this object and read its values later, so their bytes must stay valid.
    this.#previous = previous && permanent(previous)
    this.#next = next && permanent(next)
  }

  get previous(): unknown {
    return opened(this.#previous)
  }

  get value(): unknown {
    return opened(this.#next)
  }
}

/**
 * Returns the value in bytes that stay valid. It makes a copy in the two cases in which the memory may be reused:
 * - The buffer is borrowed from a pool (core/codec/slabs.ts), which hands it out again later.
 * - The value may lie in the store's own memory for small values (core/machine/keyspace/arena.ts), where a later write
 *   overwrites it. That is possible if the value is small enough, and its flag `lasting` does not rule it out.
 */
function permanent(value: Encoded): Encoded {
  const { buffer, from, to, bytes, lasting } = value
  const isOverwritten = isPooled(buffer) || (!lasting && bytes <= MAX_CELL_BYTES)
  return isOverwritten ? new Encoded(Buffer.from(buffer.subarray(from, to)), 0, bytes) : value
}

const opened = (value: Encoded | undefined): unknown =>
  value === undefined ? undefined : openEncoded(value.buffer, value.from, value.to)
