// A deployment of fixtures/next-reference: its instances, their source, and a wall clock that only the test moves.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { open, type Store } from '../../../runtime/index.ts'
import { testClock } from '../../../scripts/test-clock.ts'
import { until } from '../../support/until.ts'
import type { Build } from './next-builds.ts'
import { type NextServer, startStandalone } from './next-server.ts'
import { Source } from './next-source.ts'

export const HOUR_MS = 3_600_000
/** The time that passes after each request. */
const REQUEST_MS = 100

export type Revalidation =
  | {
      readonly call: 'revalidateTag'
      readonly tag: string
      readonly profile: 'max' | { readonly expire: number }
    }
  | { readonly call: 'updateTag'; readonly tag: string }
  | { readonly call: 'revalidatePath'; readonly path: string; readonly type?: 'page' | 'layout' }
  | { readonly call: 'res.revalidate'; readonly path: string }

export interface Answer {
  readonly status: number
  /** The content of `<main>`, or the target of a redirect. A long text is cut, and ends with its hash. */
  readonly text: string | null
  readonly cacheControl: string | null
  /** The requests to the source for each record, including those in the background. */
  readonly requests: Record<string, number>
}

interface SiteOptions {
  readonly instances: number
  /** The budget of the cache. */
  readonly maxBytes?: number
  /** Runs the store in a thread, and the site on the real clock, since the probe cannot move that of a thread. */
  readonly thread?: boolean
  /** Runs the store in the process of the test, for `duringOutage` and `restore`. */
  readonly hasNode?: boolean
}

/** The text of `<main>` in HTML, or in the payload for a navigation of the App Router. */
function mainOf(body: string): string | null {
  const text = /(?:<main>|"main",null,\{"children":")([^<"]*)/.exec(body)?.[1] ?? null
  return text !== null && text.length > 100 ? `${text.slice(0, 10)} ${hash('sha1', text)}` : text
}

export class Site {
  readonly source = new Source()
  readonly dataDir: string
  readonly #build: Build
  readonly #servers: NextServer[] = []
  readonly #options: SiteOptions
  readonly #sourceUrl = this.source.listen()
  #now = Date.now()
  #node: (Store & { close(): Promise<void> }) | undefined
  #isOutage = false

  private constructor(build: Build, options: SiteOptions) {
    this.#build = build
    this.#options = options
    this.dataDir = join(mkdtempSync(`${build.directory}-`), 'data')
  }

  /** Starts a site with an empty store, for the time of a test. Its files are beside the build, which has one site at a time. */
  static async start(t: TestContext, build: Build, options: SiteOptions): Promise<Site> {
    // On a busy machine the clock of the tests lags, and a revalidation would seem older than the files of the build.
    testClock?.catchUp()
    const site = new Site(build, options)
    t.after(async () => {
      await Promise.all(site.#servers.map((server) => server.stop()))
      site.source.close()
      await site.#node?.close()
    })
    if (options.hasNode) await site.#startNode()
    for (let count = 0; count < options.instances; count++) await site.addInstance()
    return site
  }

  /** Starts a new copy of the build, and resolves to its number once it uses its cache. */
  async addInstance(): Promise<number> {
    const instance = this.#servers.length
    const { thread = false, maxBytes } = this.#options
    const plugins = { cache: { maxBytes }, backup: true }
    const server = await startStandalone(this.#copyBuild(instance), {
      SOURCE: await this.#sourceUrl,
      NODE_COMPILE_CACHE: `${this.#build.directory}.compiled`,
      DATA_DIR: this.dataDir,
      STORE_CONFIG: JSON.stringify({ thread, plugins, timeoutMs: 60_000 }),
      IS_CLIENT: this.#node ? '1' : '',
      PATIENT_CACHE: '1',
      STOPPED_CLOCK: thread ? '' : String(this.#now),
    })
    this.#servers.push(server)
    await this.#untilCaching(instance)
    return instance
  }

  /** Stops the store for the time of `work`. Resolves when all instances use it again. */
  async duringOutage(work: () => Promise<void>): Promise<void> {
    this.#isOutage = true
    await this.pass(0)
    await this.#node!.close()
    await work()
    await this.#startNode()
    for (const instance of this.#servers.keys()) await this.#untilCaching(instance)
    this.#isOutage = false
    await this.pass(0)
  }

  /** Restores a backup of this moment. */
  async restore(): Promise<void> {
    const { backup } = this.#node!
    await backup.restore({ name: (await backup.create()).name })
    for (const instance of this.#servers.keys()) await this.#untilCaching(instance)
  }

  async #startNode(): Promise<void> {
    this.#node = await open({
      shared: true,
      storage: { dir: this.dataDir },
      plugins: { cache: true, backup: true },
      log: { level: 'silent' },
      timeoutMs: 60_000,
    })
  }

  async #untilCaching(instance: number): Promise<void> {
    await until('the instance caches a page', async () => {
      const { status, requests } = await this.request(instance, '/posts/ready')
      assert.equal(status, 200)
      return requests['ready'] === undefined
    })
  }

  /** Waits until all instances are idle, and moves their clocks. */
  async pass(ms: number): Promise<void> {
    const settle = () => Promise.all(this.#servers.map((server) => server.settle(this.#now, this.#isOutage)))
    await settle()
    this.#now += ms
    await settle()
  }

  /** Resolves when all work that the request has caused has ended. */
  async request(instance: number, path: string, init: RequestInit = {}): Promise<Answer> {
    const response = await fetch(this.urlOf(instance) + path, { ...init, redirect: 'manual' })
    const body = await response.text()
    await this.pass(REQUEST_MS)
    return {
      status: response.status,
      text: response.headers.get('location') ?? mainOf(body),
      cacheControl: response.headers.get('cache-control'),
      requests: this.source.takeRequests(),
    }
  }

  async revalidate(instance: number, revalidation: Revalidation): Promise<Answer> {
    if (revalidation.call === 'updateTag') return this.#submitForm(instance, revalidation.tag)
    const route = revalidation.call === 'res.revalidate' ? '/api/regenerate' : '/api/revalidate'
    return this.request(instance, route, { method: 'POST', body: JSON.stringify(revalidation) })
  }

  /** The numbers wrap around, so a single server takes the requests for all instances. */
  urlOf(instance: number): string {
    return this.#servers[instance % this.#servers.length]!.url
  }

  /** Calls the server action, as a browser without JavaScript does. */
  async #submitForm(instance: number, tag: string): Promise<Answer> {
    const origin = this.urlOf(instance)
    const html = await (await fetch(`${origin}/form`)).text()
    const body = new FormData()
    body.set(/\$ACTION_ID_\w+/.exec(html)?.[0] ?? assert.fail(html), '')
    body.set('tag', tag)
    return this.request(instance, '/form', { method: 'POST', headers: { origin }, body })
  }

  #copyBuild(instance: number): string {
    // The compile cache goes by paths, so all sites use the same ones.
    const copy = `${this.#build.directory}-instance-${instance}`
    rmSync(copy, { recursive: true, force: true })
    const packages = join(this.#build.directory, 'node_modules')
    const filter = (path: string): boolean => path !== packages
    cpSync(this.#build.directory, copy, {
      recursive: true,
      preserveTimestamps: true,
      verbatimSymlinks: true,
      filter,
    })
    symlinkSync(packages, join(copy, 'node_modules'))
    return copy
  }
}
