/**
 * Checks that the `read` taps leave the fields of an index as they are stored; otherwise a scan must not use the index. Writes
 * are checked on their own (write/transformed-writes.ts), but other values come from a restore, from a node that did not know
 * the index yet, or from the time before a plugin was turned on.
 *
 * Each value is checked once, and again after it has changed. Taps that look at the caller are checked for each caller.
 */
import { inspect } from 'node:util'
import type { CallRequest } from '../../../core/api/hook-events.ts'
import type { Key, Revision } from '../../../core/api/types.ts'
import type { ReadTaps } from '../../../core/hooks/read-taps.ts'
import {
  type FieldIndex,
  type IndexDefinition,
  type Machine,
  countKeys,
  dueAt,
  find,
  openAt,
  openedBytesAt,
  revisionAt,
} from '../../../core/machine/index.ts'
import { areIndexedAlike } from '../../../core/machine/indexes/index-keys.ts'
import { keysInOrder } from '../../../core/machine/keyspace/keyspace.ts'
import { OPTIONS } from '../call-options.ts'
import { tryRead } from '../transforms.ts'

/** Bounds of one step, which takes about a millisecond. */
const STEP_KEYS = 256
const STEP_BYTES = 256 * 1024
/** Beyond this number of changed keys, a check finds them by their revisions. */
const MAX_CHANGED = 16_384
/** Checks of one index, for different callers. */
const MAX_CHECKS = 32

/** `pending`: further steps are needed. `plugin` transforms an indexed field; `isByCaller`: perhaps only for some callers. */
type Verdict = 'sound' | 'pending' | { readonly plugin: string; readonly isByCaller: boolean }

export class IndexCheck {
  readonly #definition: IndexDefinition
  /** The caller for whom the result holds; undefined while no tap has looked at a caller. */
  #caller: string | undefined
  /** The keys to check next. One whose field is transformed stays the first. */
  readonly #waiting = new Set<Key>()
  /** The last key that the pass over all keys has reached; `''` before the first, undefined after the last. */
  #cursor: Key | undefined = ''
  /** All values up to this revision have passed. */
  #soundUpTo: Revision = -1

  constructor(definition: IndexDefinition) {
    this.#definition = definition
  }

  holdsFor(request: CallRequest): boolean {
    return this.#caller === undefined || this.#caller === callerOf(request)
  }

  written(key: Key): void {
    if (!key.startsWith(this.#definition.prefix) || this.#cursor === '') return
    this.#waiting.add(key)
    if (this.#waiting.size <= MAX_CHANGED) return
    this.#waiting.clear()
    this.#cursor = ''
  }

  /** Checks some more keys. The check must hold for the request. */
  step(machine: Machine, taps: ReadTaps, request: CallRequest): Verdict {
    const { users, clusterTime } = machine
    const definition = this.#definition
    const isSame = (a: unknown, b: unknown): boolean => areIndexedAlike(a, b, definition)
    if (this.#waiting.size < STEP_KEYS) this.#takeNextKeys(machine)
    let [keys, bytes] = [0, 0]
    for (const key of this.#waiting) {
      if (++keys > STEP_KEYS || bytes > STEP_BYTES) return 'pending'
      const slot = taps.concernsKey(key) ? find(users, key) : -1
      if (slot >= 0 && revisionAt(users, slot) > this.#soundUpTo && !dueAt(users, slot, clusterTime)) {
        bytes += openedBytesAt(users, slot)
        const record = { key, revision: revisionAt(users, slot), value: openAt(users, slot) }
        const { transformer, callerDependent } = tryRead(taps, record, request, isSame)
        if (callerDependent.length > 0) this.#caller ??= callerOf(request)
        if (transformer !== undefined)
          return { plugin: transformer, isByCaller: callerDependent.includes(transformer) }
      }
      this.#waiting.delete(key)
    }
    if (this.#cursor !== undefined) return 'pending'
    this.#soundUpTo = machine.revision
    return 'sound'
  }

  #takeNextKeys({ users }: Machine): void {
    const cursor = this.#cursor
    if (cursor === undefined) return
    const { prefix } = this.#definition
    const keys = keysInOrder(users, cursor === '' ? prefix : cursor, cursor === '', STEP_KEYS).filter((key) =>
      key.startsWith(prefix),
    )
    for (const key of keys) this.#waiting.add(key)
    this.#cursor = keys.length < STEP_KEYS ? undefined : keys.at(-1)
  }
}

/**
 * A check that has not ended after this many steps is overtaken by writes, or displaced by those for other callers. Reading all keys
 * is cheaper then.
 */
export const maxCheckSteps = ({ users }: Machine, { prefix }: IndexDefinition): number =>
  (2 * countKeys(users, prefix) + MAX_CHANGED) / STEP_KEYS

/** In the order of their last use. A restore or a snapshot replaces the lists, and with them their checks. */
const checksByIndex = new WeakMap<FieldIndex, IndexCheck[]>()

/** The check of an index that holds for this caller, and that writes keep up to date. */
export function indexCheckOf(index: FieldIndex, request: CallRequest): IndexCheck {
  let checks = checksByIndex.get(index)
  if (checks === undefined) {
    const all: IndexCheck[] = (checks = [])
    checksByIndex.set(index, all)
    index.onWrite = (key) => {
      for (const check of all) check.written(key)
    }
  }
  const at = checks.findIndex((check) => check.holdsFor(request))
  const check = at < 0 ? new IndexCheck(index.definition) : checks.splice(at, 1)[0]!
  if (checks.push(check) > MAX_CHECKS) checks.shift()
  return check
}

/** What a tap may know of a caller, as text. `credential` stands for the token, which must not be kept. */
function callerOf({ actor, caller, credential, operation, options }: CallRequest): string {
  const ofPlugins = Object.entries(options).filter(([name]) => name !== 'token' && !OPTIONS.entries.has(name))
  const all = [actor, caller, credential, operation, ofPlugins]
  return inspect(all, { depth: null, maxArrayLength: null, maxStringLength: null })
}
