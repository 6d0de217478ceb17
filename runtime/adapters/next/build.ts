/**
 * Connects Concord's cache handler for Next.js with the output of `next build`.
 *
 * A build renders pages and fetches data in advance, and leaves the results as files in `.next`. A server later has to
 * choose between those files and the entries in the store, which may stem from another deployment. For that it must
 * know which build it runs, and when that build loaded its data.
 *
 * During the build, `recordStart` writes the build's start time to a file, and `builtFetches` saves the fetched data.
 * On the server, `buildOf` reads the facts about the build, and `readBuiltPage` and `builtFetches` read its results.
 * The pages and fetches are accessed through the default cache handler of Next.js, which knows their file format. That
 * class is called `Files` here. Throughout, `serverDir` is the application's folder `.next/server`.
 */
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

/** The facts about one run of `next build`. */
export interface Build {
  /** Tells builds apart. It has the form `BUILD_ID:DEPLOYMENT_ID:TIME`. The time is empty if the build id is random. */
  readonly id: string
  /** Whether the config sets "generateBuildId" or "deploymentId". Next.js may then give several builds the same id. */
  readonly hasConfiguredId: boolean
  /** When the build began, in ms since 1970. It is 0 if the build ran without Concord's handler. */
  readonly startedAt: number
  /** When the build ended, in ms since 1970. It has loaded its data between `startedAt` and this time. */
  readonly endedAt: number
  /** The secret that `res.revalidate()` of Next.js sends in the header `x-prerender-revalidate` of its request. */
  readonly revalidateSecret: string
  /** The cache keys (see `asKeys`) of the pages that the Pages Router did not find during the build. */
  readonly notFound: ReadonlySet<string>
  /** The cache keys of the built pages whose route has `dynamicParams = false`. */
  readonly withoutFallback: ReadonlySet<string>
  /** Loads private modules from the application's installation of Next.js. */
  readonly modules: NextModules
}

/** The parts of Next.js's file `prerender-manifest.json` that are used here. */
interface PrerenderManifest {
  readonly routes?: Readonly<Record<string, { readonly srcRoute: string | null }>>
  readonly dynamicRoutes?: Readonly<Record<string, { readonly fallback: unknown }>>
  readonly notFoundRoutes: readonly string[]
  readonly preview: { readonly previewModeId: string }
}

/** Matches the random id that Next.js gives a build by default. */
const RANDOM_ID = /^[\w-]{21}$/
/** About 3,000 years. `readBuiltPage` adds this to the times of files, and takes it off again with `%`. */
const FAR_FUTURE_MS = 1e14

const builds = new Map<string, Build>()

export const isBuilding = (): boolean => process.env['NEXT_PHASE'] === 'phase-production-build'

/**
 * The file that holds `startedAt`. The time is stored as text, because a file's modification time can be lost when the
 * build is copied. The file is in `pages`, because Next.js's standalone output includes that folder with either router.
 */
const startFile = (serverDir: string): string => join(serverDir, 'pages', 'concord-build-start.txt')

/** Writes the start file during a build. Returns `startedAt`, which is the same in all workers of the build. */
export function recordStart(serverDir: string): number {
  // Next.js writes `.next/package.json` in each build before it compiles, so that file's time marks the start.
  const startedAt = Math.floor(statSync(join(serverDir, '..', 'package.json')).mtimeMs)
  mkdirSync(dirname(startFile(serverDir)), { recursive: true })
  writeFileSync(startFile(serverDir), String(startedAt))
  return startedAt
}

/**
 * Returns a default handler of Next.js that keeps the fetched data of one build in its own folder, below
 * `.next/concord`. Returns undefined if that handler cannot be loaded.
 *
 * The usual folder, `.next/cache`, is reused by later builds. A server with Concord's handler does not revalidate the
 * data in that folder, so later builds would get outdated data from it.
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
 * Reads a page that the build has rendered. Returns null if there is none, or if it cannot be read through the default
 * handler.
 *
 * The default handler returns no page if this process has expired the page after its file was written. But only the
 * store should decide whether a page has expired. So the handler gets a `stat` function that dates all files in the far
 * future, after any expiry. The real time is restored in the result.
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
  return builds.getOrInsertComputed(serverDir, readBuild)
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
  // A build id that is not random may be the same for several builds. Next.js even reuses its secrets, so the contents
  // of its files cannot tell such builds apart. Therefore add a time to the id:
  // - `startedAt`, if the start file exists.
  // - Otherwise the modification time of `BUILD_ID`, in whole seconds, because archives keep no finer times.
  const time = isRandom ? '' : startedAt || Math.floor(statSync(file('BUILD_ID')).mtimeMs / 1000)
  const writtenAt = statSync(file('prerender-manifest.json')).mtimeMs
  return {
    id: `${buildId}:${deploymentId}:${time}`,
    hasConfiguredId: !isRandom || deploymentId !== '',
    startedAt,
    // Take the manifest's modification time as the end of the build. If it is not after the start, use the current time
    // instead. That happens in reproducible container images, which reset the times of their files.
    endedAt: writtenAt > startedAt ? writtenAt : timestamp(),
    revalidateSecret: manifest.preview.previewModeId,
    notFound: asKeys(manifest.notFoundRoutes),
    withoutFallback: asKeys(
      Object.keys(routes).filter((path) => dynamicRoutes[routes[path]!.srcRoute ?? '']?.fallback === false),
    ),
    modules: modulesOf(serverDir),
  }
}

/**
 * Converts URL paths to the keys under which Next.js caches the pages. The key of `/` is `/index`. To stay distinct
 * from it, `/index` becomes `/index/index`, and `/index/a` becomes `/index/index/a`. Other paths are their own keys.
 * Before page-cache.ts compares a key with these keys, it removes any `/route-cache/` prefix that Next.js has added.
 */
const asKeys = (paths: readonly string[]): ReadonlySet<string> =>
  new Set(paths.map((path) => (path === '/' ? '/index' : path.replace(/^\/index(?=\/|$)/, '$&$&'))))
