/** Collects the keys whose `set` came in a burst and was not sent, so that a few calls delete their earlier values. */
import { OneAtATime } from '../../core/base/one-at-a-time.ts'
import { MAX_DELETED_KEYS } from './limits.ts'

/** With more waiting keys than this, the whole cache is cleared instead. */
const MAX_WAITING_KEYS = 65_536
/** Of the keys of one call together, in UTF-16 code units. The last key may exceed it. */
const MAX_LENGTH = 2 ** 17

/** Deletes these keys of one cache; undefined: all. */
type Deleter = (keys: string[] | undefined) => Promise<unknown>

export class UnstoredKeys {
  readonly #rounds = new OneAtATime()
  /** The rounds that have not begun. */
  readonly #waiting = new Map<string, { readonly keys: Set<string>; readonly done: Promise<unknown> }>()

  /** Resolves when the key is deleted. Calls with the same `id`, which names a cache and a caller, share one `deleter`. */
  delete(id: string, key: string, deleter: Deleter): Promise<unknown> {
    if (!this.#waiting.has(id)) {
      const keys = new Set<string>()
      const done = this.#rounds.run(id, undefined, () => {
        this.#waiting.delete(id)
        return keys.size > MAX_WAITING_KEYS
          ? deleter(undefined)
          : Promise.all([...batchesOf(keys)].map(deleter))
      })
      this.#waiting.set(id, { keys, done })
    }
    const { keys, done } = this.#waiting.get(id)!
    if (keys.size <= MAX_WAITING_KEYS) keys.add(key)
    return done
  }
}

function* batchesOf(keys: Iterable<string>): Generator<string[], void, undefined> {
  let batch: string[] = []
  let length = 0
  for (const key of keys) {
    length += key.length
    if (batch.push(key) < MAX_DELETED_KEYS && length < MAX_LENGTH) continue
    yield batch
    batch = []
    length = 0
  }
  if (batch.length > 0) yield batch
}
