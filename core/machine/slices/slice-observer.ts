/**
 * A slice that observes the changes of the users' keys. What it writes is set aside until all rules have accepted the
 * command, and then becomes part of it.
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

/** Called after the slices in force have changed. */
export function observeChanges(machine: Machine): void {
  // After a load they are in another order than that in which they were registered.
  const all = [...machine.active].toSorted(([a], [b]) => a - b)
  const observers = all.flatMap(([space, active]) => {
    const slice = sliceCodeOf(machine, active)
    return slice?.change === undefined ? [] : [new SliceObserver(slice, active, machine.spaces.get(space)!)]
  })
  setRules(machine, { observers })
}

type Method = 'change' | 'check'

class SliceObserver implements Observer {
  readonly #slice: Slice
  readonly #active: ActiveSlice
  readonly #space: Keyspace
  readonly #prefixes: readonly string[]
  /** Writes that are set aside. Undefined: the key is deleted. */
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

  #refusal(run: Run, method: Method, { type, key, previous, next }: PredictedChange): Refused | undefined {
    if (!this.observes(key)) return undefined
    const why = this.#show(run, method, new Seen(type, key, previous, next))
    if (why instanceof Failed) return why.refusal
    return why === undefined ? undefined : refusal('RULE_BROKEN', { why, key })
  }

  expiring(run: Run, key: string, previous: Encoded, revision: number): void {
    if (!this.observes(key)) return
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

  #show(run: Run, method: Method, change: SeenChange): string | Failed | undefined {
    const step = change.type === 'expire' ? 'expire' : 'change'
    return runSliceCode(run, this.plugin, step, change.key, (sliceRun) => {
      const why: unknown = this.#slice[method]!(
        this.#derivedSpace(run, sliceRun),
        change,
        metaOf(run, this.#active, this.#active.version),
      )
      if (why === undefined || typeof why === 'string') return why
      if (isThenable(why)) why.then(undefined, () => {})
      throw new InvalidResult(
        `returned ${isThenable(why) ? 'a promise' : `a ${typeof why}`}; it must return the reason to refuse the command, as text, or undefined`,
      )
    })
  }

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
    // A slice may keep the change, and read its values later.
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

/** Copies a value that is in a pooled slab or in a cell of the arena: both are overwritten. */
function permanent(value: Encoded): Encoded {
  const { buffer, from, to, bytes, lasting } = value
  const isOverwritten = isPooled(buffer) || (!lasting && bytes <= MAX_CELL_BYTES)
  return isOverwritten ? new Encoded(Buffer.from(buffer.subarray(from, to)), 0, bytes) : value
}

const opened = (value: Encoded | undefined): unknown =>
  value === undefined ? undefined : openEncoded(value.buffer, value.from, value.to)
