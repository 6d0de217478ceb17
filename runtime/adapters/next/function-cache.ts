/** The results of functions with `'use cache'`. Next.js puts a hash of their code, or else the build's id, into their keys. */
import { buffer } from 'node:stream/consumers'
import { systemPorts } from '../../system/system-ports.ts'
import type { CachedResult } from '../next.ts'
import { buildOf } from './build.ts'
import { isBuilding, type SharedCache } from './shared-cache.ts'

type StoredResult = Omit<CachedResult, 'value'> & { readonly value: Uint8Array }

export class FunctionCache {
  /** `.next/server`. Next.js tells it only to the handler of a request, which it creates before the render. */
  serverDir: string | undefined
  readonly #shared: SharedCache
  /** All runs of `next dev` have one build id, although the code changes between them. */
  readonly #devRun = process.env['NODE_ENV'] === 'development' ? systemPorts.entropy.id() : undefined
  /** The `set` in progress for each key. Next.js requires that `get` waits for it. */
  readonly #writes = new Map<string, Promise<void>>()

  constructor(shared: SharedCache) {
    this.#shared = shared
  }

  async get(key: string, softTags: readonly string[]): Promise<CachedResult | undefined> {
    await this.#writes.get(key)
    const { value: stored } = await this.#shared.lookup<StoredResult>(this.#keyFor(key), softTags)
    // The bytes are copied, because a byte stream further on may detach their buffer, which other values share.
    return stored && { ...stored, value: ReadableStream.from([new Uint8Array(stored.value)]) }
  }

  async set(key: string, pending: Promise<CachedResult>): Promise<void> {
    // Only the render can fail here, and Next.js reports that itself.
    const write = this.#write(key, pending).catch(() => undefined)
    this.#writes.set(key, write)
    await write
    if (this.#writes.get(key) === write) this.#writes.delete(key)
  }

  async #write(key: string, pending: Promise<CachedResult>): Promise<void> {
    const result = await pending
    const ticket = this.#shared.ticketAt(result.timestamp)
    const stored: StoredResult = { ...result, value: await buffer(result.value) }
    await this.#shared.set(this.#keyFor(key), stored, { tags: result.tags, expire: result.expire, ticket })
  }

  #keyFor(key: string): string {
    if (this.#devRun !== undefined) return `dev/${this.#devRun}/${key}`
    const build = this.serverDir === undefined || isBuilding() ? undefined : buildOf(this.serverDir)
    return build?.hasConfiguredId ? `function/${build.id}/${key}` : `function/${key}`
  }
}
