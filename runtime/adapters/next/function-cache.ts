/** The results of functions with `'use cache'`. Next.js puts a hash of their code, or else the build's id, into their keys. */
import { buffer } from 'node:stream/consumers'
import { systemPorts, timestamp } from '../../system/system-ports.ts'
import type { CachedResult } from '../next.ts'
import { type Build, buildOf } from './build.ts'
import type { NewItem, SharedCache } from './shared-cache.ts'

interface StoredResult extends Omit<CachedResult, 'value'> {
  readonly value: Uint8Array
  /** `startedAt` of the build that has stored the result. */
  readonly builtAt: number
}

export class FunctionCache {
  /** `.next/server`. Next.js tells it only to the handler of a request, which it creates before the render. */
  serverDir: string | undefined
  readonly #shared: SharedCache
  /** An id for this run of `next dev`. All such runs have the same build id, although the code changes between them. */
  readonly #devRun = process.env['NODE_ENV'] === 'development' ? systemPorts.entropy.id() : undefined

  constructor(shared: SharedCache) {
    this.#shared = shared
  }

  async get(key: string, softTags: readonly string[]): Promise<CachedResult | undefined> {
    const { value: stored, freshness } = await this.#shared.lookup<StoredResult>(this.#keyFor(key), softTags)
    if (stored === undefined || freshness === 'expired') return undefined
    const { builtAt, ...result } = stored
    // A previous deployment may have computed the result from data that is older than the pages of this one.
    if (builtAt < (this.#build()?.startedAt ?? 0)) return undefined
    // Between `revalidate` and `expire`, Next.js serves the result and runs the function in the background.
    if (timestamp() > result.timestamp + result.expire * 1000) return undefined
    return {
      ...result,
      revalidate: freshness === 'stale' ? -1 : result.revalidate,
      // The bytes are copied, because a byte stream further on may detach their buffer, which other values share.
      value: ReadableStream.from([new Uint8Array(result.value)]),
    }
  }

  async set(key: string, pending: Promise<CachedResult>): Promise<void> {
    await this.#shared.set(this.#keyFor(key), this.#itemOf(pending))
  }

  async #itemOf(pending: Promise<CachedResult>): Promise<NewItem> {
    const result = await pending
    const { tags } = result
    const ticket = this.#shared.ticketAt(result.timestamp)
    const builtAt = this.#build()?.startedAt ?? 0
    const value: StoredResult = { ...result, value: await buffer(result.value), builtAt }
    // The label omits the key, which has the arguments of the function: they may be secret.
    const label = `a result of 'use cache' with the tags ${JSON.stringify(tags.slice(0, 5))}`
    return { value, tags, expire: result.expire, ticket, label }
  }

  #keyFor(key: string): string {
    if (this.#devRun !== undefined) return `dev/${this.#devRun}/${key}`
    const build = this.#build()
    return build?.hasConfiguredId ? `function/${build.id}/${key}` : `function/${key}`
  }

  #build(): Build | undefined {
    return this.serverDir === undefined || this.#devRun !== undefined ? undefined : buildOf(this.serverDir)
  }
}
