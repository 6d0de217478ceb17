/** Other stores behind one interface, and their cases. Each is used as documented, with every write on disk before it returns. */
import type { Store } from '../../runtime/index.ts'
import { type Case, expect } from '../measure.ts'
import type { Records } from '../subject.ts'
import { pick, scatter } from '../values.ts'

export interface Item {
  readonly key: string
  readonly value: string
}

/** A call that does not succeed throws. */
export interface Peer {
  readonly name: string
  put(key: string, value: string): unknown
  /** Atomic. */
  putMany(items: readonly Item[]): unknown
  get(key: string): unknown
}

/** Concord behind the interface of a peer, so that the same code calls and checks both. */
export const storeAsPeer = (db: Store): Peer => ({
  name: 'Concord',
  put: (key, value) => db.put(key, value),
  async putMany(items) {
    const { length } = await db.putMany(items)
    expect(length === items.length, 'putMany', length)
  },
  get: (key) => db.get(key),
})

/** What a peer's case has in common with that of Concord. */
type Shape = Pick<Case, 'id' | 'callers' | 'perCall' | 'conditions'>

/** Each slice writes other values than the last one, because SQLite skips a write that changes nothing. */
interface Written {
  /** The value of `keys[i]` is `pick(values, i + shifts[i])`. */
  readonly shifts: Uint8Array
  /** Of the current slice. */
  shift: number
}

const BATCH = 500
/** Below etcd's limit of 1.5 MiB for a request. */
const FILL_BYTES = 1_000_000
const SAMPLE_STEP = 97

export function skipped(name: string, why: string): undefined {
  console.error(`  skipped ${name}: ${why}`)
  return undefined
}

/** Undefined, with the reason on stderr, when the package is not installed or its native part does not load. */
export async function importIfPresent<M>(name: string, load: () => Promise<M>): Promise<M | undefined> {
  try {
    return await load()
  } catch (error) {
    return skipped(name, (error as Error).message)
  }
}

/** A peer that contains the records. Each case is made for one of Concord's, whose callers and name it takes. */
export class PeerSubject {
  readonly name: string
  readonly #peer: Peer
  readonly #keys: readonly string[]
  readonly #values: readonly string[]
  readonly #written: Written

  /** `records` have string values. */
  static async fill(peer: Peer, records: Records): Promise<PeerSubject> {
    const subject = new PeerSubject(peer, records, { shifts: new Uint8Array(records.keys.length), shift: 0 })
    const { keys, valueBytes } = records
    const size = Math.min(BATCH, Math.floor(FILL_BYTES / valueBytes))
    for (let from = 0; from < keys.length; from += size) {
      await peer.putMany(keys.slice(from, from + size).map((_, i) => subject.#newItem(from + i)))
    }
    return subject
  }

  private constructor(peer: Peer, { keys, values }: Pick<Records, 'keys' | 'values'>, written: Written) {
    this.name = peer.name
    this.#peer = peer
    this.#keys = keys
    this.#values = values as readonly string[]
    this.#written = written
  }

  /** The same store through another connection. */
  through(peer: Peer): PeerSubject {
    return new PeerSubject(peer, { keys: this.#keys, values: this.#values }, this.#written)
  }

  put(ours: Shape): Case {
    return this.#caseLike(ours, async (work) => {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const at = scatter(i, this.#keys)
        await this.#peer.put(this.#keys[at]!, this.#newValue(at))
      }
    })
  }

  putMany(ours: Shape): Case {
    const length = ours.perCall!
    return this.#caseLike(ours, async (work) => {
      for (let i = work.next(); i >= 0; i = work.next()) {
        await this.#peer.putMany(
          Array.from({ length }, (_, item) => this.#newItem(scatter(i * length + item, this.#keys))),
        )
      }
    })
  }

  get(ours: Shape): Case {
    const what = `${this.name} get`
    return this.#caseLike(ours, async (work) => {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const at = scatter(i, this.#keys)
        const found = await this.#peer.get(this.#keys[at]!)
        expect(found === this.#storedValue(at), what, found)
      }
    })
  }

  /** Checks that the last values are stored. */
  async verify(): Promise<void> {
    for (let at = 0; at < this.#keys.length; at += SAMPLE_STEP) {
      const found = await this.#peer.get(this.#keys[at]!)
      expect(found === this.#storedValue(at), `${this.name} get ${this.#keys[at]} in the end`, found)
    }
  }

  #caseLike({ id, callers, perCall, conditions }: Shape, caller: Case['caller']): Case {
    const prepare = (): void => void this.#written.shift++
    return { id: `${this.name}: ${id}`, callers, perCall, conditions, prepare, caller }
  }

  #storedValue(at: number): string {
    return pick(this.#values, at + this.#written.shifts[at]!)
  }

  #newValue(at: number): string {
    this.#written.shifts[at] = this.#written.shift
    return this.#storedValue(at)
  }

  #newItem(at: number): Item {
    return { key: this.#keys[at]!, value: this.#newValue(at) }
  }
}
