/**
 * Decides whether a scan may use an index although plugins change values as they are read.
 *
 * An index is built from the stored values. A caller gets these values only after they have passed the plugins' `read`
 * hook functions, which the code calls taps. Suppose that `city` is stored encrypted, and a tap decrypts it. A look-up
 * of 'Oslo' in an index on `city` would then miss keys. So a scan may use an index only if the taps leave the indexed
 * fields as they are stored. Such an index is called sound.
 *
 * New writes have their own check (access/transformed-writes.ts), but some values bypass it. They come from a restore,
 * from a node that did not know the index yet, or from the time before a plugin was turned on. So an `IndexCheck` runs
 * the taps on all values under the index's prefix, in short steps. It checks each value once, and again after the value
 * has changed.
 *
 * A tap may treat callers differently, for example by masking a field for some of them. Once a tap has looked at who is
 * calling, the check holds only for that caller, and other callers get their own checks.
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
import { OPTIONS } from '../options/call-options.ts'
import { OWN_READ, tryRead } from '../access/transforms.ts'

/**
 * One step checks at most this many keys, and stops early after `STEP_BYTES` of values. It takes about a millisecond.
 */
const STEP_KEYS = 256
const STEP_BYTES = 256 * 1024
/**
 * An upper bound on the changed keys that wait to be checked. Beyond it, the check drops its list to save memory, and
 * walks over all keys again. The walk recognizes the changed keys by their revisions.
 */
const MAX_CHANGED = 16_384
/**
 * The store's own check of a large index lets this share of its keys wait instead. That check runs every few seconds,
 * so with a fixed bound, steady writes would make it walk over all keys each time.
 */
const CHANGED_SHARE = 1 / 8
/** An upper bound on the checks that are kept for one index. Different callers may each need their own. */
const MAX_CHECKS = 32

/**
 * The result of a step:
 *
 * - `sound`: all values have passed.
 * - `pending`: more steps are needed.
 * - An object: `plugin` changes an indexed field. If `isByCaller` is true, the plugin has looked at the caller, and so
 *   may change the field only for some callers.
 */
type Verdict = 'sound' | 'pending' | { readonly plugin: string; readonly isByCaller: boolean }

export class IndexCheck {
  readonly #definition: IndexDefinition
  /** The caller for whom the result holds; undefined while no tap has looked at a caller. */
  #caller: string | undefined
  /** The keys to check next. A key that fails stays first in the set, so the next step tries it again. */
  readonly #waiting = new Set<Key>()
  /** The last key that the walk over all keys has reached. It is `''` before the walk, and undefined after it. */
  #cursor: Key | undefined = ''
  /** The store's revision when the verdict was last `sound`. Values that have not changed since then are skipped. */
  #soundUpTo: Revision = -1
  #maxChanged = MAX_CHANGED

  constructor(definition: IndexDefinition) {
    this.#definition = definition
  }

  holdsFor(request: CallRequest): boolean {
    return this.#caller === undefined || this.#caller === callerOf(request)
  }

  /** Notes that a key has changed, and so must be checked again. A walk that has not begun will reach it anyway. */
  written(key: Key): void {
    if (!key.startsWith(this.#definition.prefix) || this.#cursor === '') return
    this.#waiting.add(key)
    if (this.#waiting.size <= this.#maxChanged) return
    this.#waiting.clear()
    this.#cursor = ''
  }

  /** Checks the next few keys. `holdsFor(request)` must be true. */
  step(machine: Machine, taps: ReadTaps, request: CallRequest): Verdict {
    const { users, clusterTime } = machine
    const definition = this.#definition
    const isSame = (a: unknown, b: unknown): boolean => areIndexedAlike(a, b, definition)
    if (this.#waiting.size < STEP_KEYS) this.#takeNextKeys(machine)
    let [keys, bytes] = [0, 0]
    for (const key of this.#waiting) {
      if (++keys > STEP_KEYS || bytes > STEP_BYTES) return 'pending'
      // A slot is the position of a key's record, or -1. Skip keys that no tap handles, that no longer exist, that have
      // passed before, or that have expired (`dueAt`).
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
    if (request === OWN_READ)
      this.#maxChanged = Math.max(MAX_CHANGED, countKeys(users, definition.prefix) * CHANGED_SHARE)
    return 'sound'
  }

  /** Continues the walk over all keys with the index's prefix, by adding the next keys to `#waiting`. */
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
 * Returns the number of steps after which a scan should give up on the check, and read all keys without the index. The
 * steps suffice to check each key twice, plus `MAX_CHANGED` keys. A check needs more if writes arrive faster than it
 * works, or if the checks of other callers keep evicting it.
 */
export const maxCheckSteps = ({ users }: Machine, { prefix }: IndexDefinition): number =>
  (2 * countKeys(users, prefix) + MAX_CHANGED) / STEP_KEYS

/**
 * The checks of each index, with the least recently used first. A restore, or a snapshot from the leader, replaces the
 * `FieldIndex` objects, and so discards their checks too.
 */
const checksByIndex = new WeakMap<FieldIndex, IndexCheck[]>()

/**
 * Returns a check of the index that holds for this caller, and creates one if needed. From then on, the index calls the
 * check's `written` for each write.
 */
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

/**
 * Describes a caller as text, so that callers can be compared. The text covers what a tap may know of the caller,
 * including the call options that plugins define. It leaves out the token, which is a secret and must not be kept.
 * `credential` identifies the token instead.
 */
function callerOf({ actor, caller, credential, operation, options, plugin }: CallRequest): string {
  const ofPlugins = Object.entries(options).filter(([name]) => name !== 'token' && !OPTIONS.entries.has(name))
  const all = [actor, caller, credential, operation, plugin, ofPlugins]
  return inspect(all, { depth: null, maxArrayLength: null, maxStringLength: null })
}
