/** What the handler writes during `next build`, and what it reads from the output. */
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { timestamp } from '../../system/system-ports.ts'
import type { RequestCacheHandler } from '../next.ts'
import { type NextModules, modulesOf } from './next-modules.ts'
import type { Entry } from './response-values.ts'

/** What Next.js passes to the constructor of a handler. */
export interface ServerContext {
  /** `.next/server` of the application. */
  readonly serverDistDir?: string
  readonly fs?: object
  readonly dev?: boolean
  readonly maxMemoryCacheSize?: number
  readonly _requestHeaders?: Readonly<Record<string, unknown>>
}

export interface Build {
  readonly id: string
  /** Whether the config sets "generateBuildId" or "deploymentId". Next.js may then give several builds the same id. */
  readonly hasConfiguredId: boolean
  /**
   * The times between which the build has loaded its data, in ms since 1970. `startedAt` is 0 if the build ran without the
   * handler.
   */
  readonly startedAt: number
  readonly endedAt: number
  /** The value of the header `x-prerender-revalidate` in a request of `res.revalidate()`. */
  readonly revalidateSecret: string
  /** The paths, as in the keys of pages, that the Pages Router did not find during the build. */
  readonly notFound: ReadonlySet<string>
  /** The paths of the routes with `dynamicParams = false`. */
  readonly withoutFallback: ReadonlySet<string>
  readonly modules: NextModules
}

interface PrerenderManifest {
  readonly routes?: Readonly<Record<string, { readonly srcRoute: string | null }>>
  readonly dynamicRoutes?: Readonly<Record<string, { readonly fallback: unknown }>>
  readonly notFoundRoutes: readonly string[]
  readonly preview: { readonly previewModeId: string }
}

/** The id that Next.js draws for a build by default. */
const RANDOM_ID = /^[\w-]{21}$/
const FAR_FUTURE_MS = 1e14

const builds = new Map<string, Build>()

export const isBuilding = (): boolean => process.env['NEXT_PHASE'] === 'phase-production-build'

/**
 * The file that stores `startedAt` as text, because copies lose the times of files. Standalone output includes this folder,
 * whatever the router.
 */
const startFile = (serverDir: string): string => join(serverDir, 'pages', 'concord-build-start.txt')

/** Writes the start file during a build. Returns `startedAt`, which is the same in all workers of the build. */
export function recordStart(serverDir: string): number {
  // Each build writes this file before it compiles.
  const startedAt = Math.floor(statSync(join(serverDir, '..', 'package.json')).mtimeMs)
  mkdirSync(dirname(startFile(serverDir)), { recursive: true })
  writeFileSync(startFile(serverDir), String(startedAt))
  return startedAt
}

/**
 * The default handler of Next.js, on a folder for the fetches of one build. `.next/cache` would pass them on to later builds,
 * although servers with this handler never revalidate them there.
 */
export function builtFetches(
  server: ServerContext,
  { startedAt, modules }: Pick<Build, 'startedAt' | 'modules'>,
): RequestCacheHandler | undefined {
  const Files = modules.get('files')
  const serverDistDir = join(server.serverDistDir!, '..', 'concord', String(startedAt), 'server')
  return Files && new Files({ revalidatedTags: [], ...server, serverDistDir })
}

/**
 * Reads a page of the build through the default handler of Next.js. That handler hides a page which this process has
 * expired, but the store must decide. So the handler is told that the files are from the far future.
 */
export async function readBuiltPage(
  server: ServerContext,
  { modules }: Build,
  key: string,
  context: object,
): Promise<Entry | null> {
  const Files = modules.get('files')
  if (Files === undefined || server.fs === undefined) return null
  const files = new Files({ ...server, fs: { ...server.fs, stat: statInFuture }, flushToDisk: false })
  const entry = (await files.get(key, context)) as Entry | null
  return entry && { ...entry, lastModified: entry.lastModified % FAR_FUTURE_MS }
}

async function statInFuture(file: string): Promise<{ mtime: Date }> {
  return { mtime: new Date((await stat(file)).mtime.getTime() + FAR_FUTURE_MS) }
}

/** Returns the build in `serverDir`, which is read only once. */
export function buildOf(serverDir: string): Build {
  const build = builds.get(serverDir) ?? readBuild(serverDir)
  builds.set(serverDir, build)
  return build
}

function readBuild(serverDir: string): Build {
  const file = (name: string): string => join(serverDir, '..', name)
  const read = (name: string): string => readFileSync(file(name), 'utf8')
  const manifest = JSON.parse(read('prerender-manifest.json')) as PrerenderManifest
  const { routes = {}, dynamicRoutes = {} } = manifest
  const buildId = read('BUILD_ID').trim()
  const deploymentId = process.env['NEXT_DEPLOYMENT_ID'] ?? ''
  const isRandom = RANDOM_ID.test(buildId)
  const hasStart = statSync(startFile(serverDir), { throwIfNoEntry: false }) !== undefined
  const startedAt = hasStart ? Number(readFileSync(startFile(serverDir), 'utf8')) || 0 : 0
  // A time tells builds with the same id apart, because no file of Next.js differs for each build: it even reuses its
  // secrets. A file's time is cut to whole seconds, because archives keep no more.
  const time = isRandom ? '' : startedAt || Math.floor(statSync(file('BUILD_ID')).mtimeMs / 1000)
  const writtenAt = statSync(file('prerender-manifest.json')).mtimeMs
  return {
    id: `${buildId}:${deploymentId}:${time}`,
    hasConfiguredId: !isRandom || deploymentId !== '',
    startedAt,
    // Reproducible images reset the times of their files.
    endedAt: writtenAt > startedAt ? writtenAt : timestamp(),
    revalidateSecret: manifest.preview.previewModeId,
    notFound: asKeys(manifest.notFoundRoutes),
    withoutFallback: asKeys(
      Object.keys(routes).filter((path) => dynamicRoutes[routes[path]!.srcRoute ?? '']?.fallback === false),
    ),
    modules: modulesOf(serverDir),
  }
}

/** Converts paths to the keys of pages. Next.js names `/` and `/index` after their files. */
const asKeys = (paths: readonly string[]): ReadonlySet<string> =>
  new Set(paths.map((path) => (path === '/' ? '/index' : path.replace(/^\/index(?=\/|$)/, '$&$&'))))
