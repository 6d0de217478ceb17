/** What the adapter reads from the output of `next build`. */
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'

export interface Build {
  readonly id: string
  /** Whether the config sets "generateBuildId" or "deploymentId". Next.js may then give several builds the same id. */
  readonly hasConfiguredId: boolean
  /** The value of the header `x-prerender-revalidate` in a request of `res.revalidate()`. */
  readonly revalidateSecret: string
  /** The paths, as in the keys of pages, that the Pages Router did not find during the build. */
  readonly notFound: ReadonlySet<string>
}

interface PrerenderManifest {
  readonly notFoundRoutes: readonly string[]
  readonly preview: { readonly previewModeId: string }
}

/** The id that Next.js draws for a build by default. */
const RANDOM_ID = /^[\w-]{21}$/

const builds = new Map<string, Build>()

/** @param serverDir `.next/server` of the application. Its build is read once. */
export function buildOf(serverDir: string): Build {
  const build = builds.get(serverDir) ?? readBuild(serverDir)
  builds.set(serverDir, build)
  return build
}

function readBuild(serverDir: string): Build {
  const file = (name: string): string => join(serverDir, '..', name)
  const read = (name: string): string => readFileSync(file(name), 'utf8')
  const { notFoundRoutes, preview } = JSON.parse(read('prerender-manifest.json')) as PrerenderManifest
  const buildId = read('BUILD_ID').trim()
  const deploymentId = process.env['NEXT_DEPLOYMENT_ID'] ?? ''
  const isRandom = RANDOM_ID.test(buildId)
  // No file differs for each build: Next.js even reuses its secrets. Whole seconds, because archives keep no more.
  const builtAt = isRandom ? '' : Math.floor(statSync(file('BUILD_ID')).mtimeMs / 1000)
  return {
    id: `${buildId}:${deploymentId}:${builtAt}`,
    hasConfiguredId: !isRandom || deploymentId !== '',
    revalidateSecret: preview.previewModeId,
    notFound: new Set(notFoundRoutes.map((path) => (path === '/' ? '/index' : path))),
  }
}
