// The output of `next build`, with mocks of the modules of Next.js that the handler loads, and requests as Next.js makes them.
import { mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { TestContext } from 'node:test'
import { HISTORY_KEY, type KnownInvalidations } from '../../../engine/helpers/cache-tags.ts'
import { type CachedResult, cacheHandler, type RequestCacheHandler } from '../../../runtime/adapters/next.ts'
import { open, type Store } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'

export const PAGE = { kind: 'APP_PAGE' }
export const FETCH = { kind: 'FETCH', tags: ['data'] }

export const page = (...tags: string[]) => ({
  ...PAGE,
  rscData: Buffer.from('payload'),
  segmentData: new Map([['/_tree', Buffer.from('tree')]]),
  headers: { 'x-next-cache-tags': tags.join() },
})

export const fetched = (body: string | Buffer, url = 'http://source.test/menu?key=secret') => ({
  kind: 'FETCH',
  data: { url, body: Buffer.from(body).toString('base64') },
})

export const result = (value: string): CachedResult => ({
  value: new Blob([value]).stream(),
  tags: ['tag'],
  timestamp: performance.timeOrigin + performance.now(),
  stale: 300,
  revalidate: 900,
  expire: 0xfffffffe,
})

export const manyTags = (length: number, prefix = 'tag'): string[] =>
  Array.from({ length }, (_, at) => `${prefix}${at}`)

export async function openStore(t: TestContext, options: object = {}): Promise<Store> {
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    plugins: { cache: true },
    timeoutMs: 60_000,
    ...options,
  })
  atEnd(t, () => db.close())
  return db
}

export function setVariable(t: TestContext, name: string, value: string): void {
  process.env[name] = value
  t.after(() => delete process.env[name])
}

export function warningsOf(t: TestContext): () => string[] {
  const warn = t.mock.method(process, 'emitWarning', () => undefined)
  return () => warn.mock.calls.map((call) => String(call.arguments[0]))
}

export const LIB = 'node_modules/next/dist/server/lib'

const FILES = {
  'package.json': '{}',
  'prerender-manifest.json': JSON.stringify({
    routes: { '/listed/a': { srcRoute: '/listed/[id]' } },
    dynamicRoutes: { '/listed/[id]': { fallback: false } },
    notFoundRoutes: ['/missing'],
    preview: { previewModeId: 'secret' },
  }),
  'node_modules/next/package.json': '{ "version": "16.4.0" }',
  [`${LIB}/incremental-cache/tags-manifest.external.js`]: 'exports.tagsManifest = new Map()',
  [`${LIB}/incremental-cache/shared-cache-controls.external.js`]:
    'exports.SharedCacheControls = { cacheControls: new Map() }',
  [`${LIB}/cache-handlers/default.js`]: 'exports.createDefaultCacheHandler = () => new Map()',
  [`${LIB}/incremental-cache/file-system-cache.js`]: `
    const [fs, v8] = [require('node:fs'), require('node:v8')]
    exports.default = class {
      constructor({ serverDistDir }) { this.dir = serverDistDir + '/' }
      async get(key) {
        const file = this.dir + encodeURIComponent(key)
        return fs.existsSync(file) ? { value: v8.deserialize(fs.readFileSync(file)), lastModified: fs.statSync(file).mtimeMs } : null
      }
      async set(key, value) {
        fs.mkdirSync(this.dir, { recursive: true })
        fs.writeFileSync(this.dir + encodeURIComponent(key), v8.serialize(value))
      }
    }`,
}

/** `.next/server` of a build that ended at a time, in seconds. */
export function serverDirOf(
  t: TestContext,
  buildId: string,
  builtAt = 1000,
  files: Record<string, string | Buffer> = {},
): string {
  const dir = mkdtempSync(join(tmpdir(), 'concord-next-'))
  t.after(() => rmSync(dir, { recursive: true }))
  for (const [name, content] of Object.entries({ ...FILES, BUILD_ID: buildId, ...files })) {
    mkdirSync(dirname(join(dir, name)), { recursive: true })
    writeFileSync(join(dir, name), content)
    utimesSync(join(dir, name), builtAt, builtAt)
  }
  return join(dir, 'server')
}

/** A server of a build. The function that it returns begins a request. */
export function serverIn(
  serverDistDir: string,
  store: () => Store | Promise<Store>,
): (headers?: object) => RequestCacheHandler {
  const Handler = cacheHandler(store)
  return (headers = {}) => new Handler({ serverDistDir, fs: {}, _requestHeaders: headers })
}

export const server = (t: TestContext, store: () => Store | Promise<Store>, buildId = 'build') =>
  serverIn(serverDirOf(t, buildId), store)

export async function render(
  request: RequestCacheHandler,
  key: string,
  value: object | null,
  context: object = PAGE,
): Promise<void> {
  await request.get(key, { ...context })
  await request.set(key, value, context)
}

/** What Next.js makes of the handler's answer. */
export async function stateOf(
  request: RequestCacheHandler,
  key: string,
  context: object = PAGE,
): Promise<string> {
  const entry = await request.get(key, { ...context })
  if (entry === null) return 'miss'
  if (entry.lastModified === -1) return 'expired'
  const tags = (entry.value as Partial<ReturnType<typeof page>> | null)?.headers?.['x-next-cache-tags']
  return entry.lastModified < 0 || tags?.endsWith(',_concord/stale') ? 'stale' : 'fresh'
}

export const invalidationsOf = async (db: Store, tags: string[]) =>
  (await db.cache<KnownInvalidations>('next').get(HISTORY_KEY, { tags: [HISTORY_KEY, ...tags] }))!
    .invalidations
