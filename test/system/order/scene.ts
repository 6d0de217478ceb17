/** The state on which one run of a program starts, and the random arguments of its calls. Runs share a store, but no name. */
import type { Guard, Store, Value } from '../../../runtime/index.ts'
import { type RandomInteger, pick, seededIntegers } from '../../support/seeds.ts'

const KEYS = 5
/** Large enough to be compressed in the thread pool. */
const LARGE = 'large '.repeat(4000)
const PERMISSIONS = ['read', 'write', 'delete'] as const

let lastNumber = 100_000

export class Scene {
  /** A part of every name of this run. */
  readonly id = `run-${++lastNumber}`
  readonly prefix = `${this.id}/`
  readonly admin: Store
  /** The keys that exist at the start. */
  readonly firstKeys: Guard[] = []
  /** The key of the lock's first holder. */
  ticket!: Guard
  readonly #tokens: { readonly id: string; readonly token: string }[] = []
  readonly #handles: AsyncDisposable[] = []
  readonly #chance: RandomInteger
  #names = 0

  constructor(admin: Store, seed: number) {
    this.admin = admin
    this.#chance = seededIntegers(seed)
  }

  async prepare(): Promise<void> {
    const { admin, id } = this
    for (const key of [`${this.prefix}0`, `${this.prefix}1`, `${this.prefix}2`])
      this.firstKeys.push({ key, createRevision: (await admin.put(key, 0)).revision })
    for (const roles of [['editor'], []])
      this.#tokens.push(await admin.tokens.create({ name: this.newName(), roles }))
    const { token } = await admin.locks.enqueue({ name: id, id: 'a', ttl: 3600 })
    this.ticket = { key: `locks/${id}/a`, createRevision: token }
    await (await admin.schedule(id, '0 3 29 2 *', () => undefined)).close()
  }

  /** Reads what the run has left, and then removes what a store has only limited room for. */
  async finish(): Promise<unknown> {
    const { admin, id, prefix } = this
    const indexes = (await admin.indexes.list()).map(({ name }) => name).sort()
    const state = {
      indexes,
      keys: await admin.entries({ prefix }).toArray(),
      locks: await admin.entries({ prefix: `locks/${id}/` }).toArray(),
      cached: [await admin.cache(id).get(`${id}-a`), await admin.cache(id).get(`${id}-b`)],
    }
    for (const name of indexes) await admin.indexes.drop({ name })
    await Promise.allSettled(this.#handles.map(async (handle) => handle[Symbol.asyncDispose]()))
    return state
  }

  /** Closes the handle when the run ends. */
  async keep(handle: Promise<AsyncDisposable>): Promise<void> {
    this.#handles.push(await handle)
  }

  pick<T>(from: readonly T[]): T {
    return pick(this.#chance, from)
  }

  /** A view of the store, which may have another token and a guard, and its description. */
  view(): [Store, string] {
    const [tokenAt, guardAt] = [this.#chance(6), this.#chance(12)]
    const token = this.#tokens[tokenAt]?.token
    const guard = [...this.firstKeys, this.ticket][guardAt]
    const text = `${token ? `, token ${tokenAt}` : ''}${guard ? `, guard ${guardAt}` : ''}`
    return [this.admin.with({ ...(token && { token }), ...(guard && { guard }) }), text]
  }

  key(): string {
    return this.prefix + this.#chance(KEYS)
  }

  /** Some values wait for compression, and some for the plugin `slow-tap`. */
  value(): Value {
    const n = this.#chance(6)
    return this.pick<Value>([n, { n }, { n, text: LARGE }, LARGE + n, `wait ${n}`, `wait ${2 * n}`])
  }

  name(): string {
    return `${this.id}-${this.pick(['a', 'b'])}`
  }

  newName(): string {
    return `${this.id}-${++this.#names}`
  }

  newPublisher(): string {
    return String(++lastNumber)
  }

  role(): string {
    return this.pick(['editor', this.name()])
  }

  tokenId(): string {
    return this.pick(this.#tokens).id
  }

  grants(): { prefix: string; permissions: typeof PERMISSIONS }[] {
    return [{ prefix: this.pick(['', this.key()]), permissions: PERMISSIONS }]
  }
}
