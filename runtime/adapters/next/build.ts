/** What the adapter reads from the output of `next build`. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export interface Build {
  readonly id: string
  /** The value of the header `x-prerender-revalidate` in a request of `res.revalidate()`. */
  readonly revalidateSecret: string
  /** The paths, as in the keys of pages, that the Pages Router did not find during the build. */
  readonly notFound: ReadonlySet<string>
}

interface PrerenderManifest {
  readonly notFoundRoutes: readonly string[]
  readonly preview: { readonly previewModeId: string }
}

const builds = new Map<string, Build>()

/** @param serverDir `.next/server` of the application. Its build is read once. */
export function buildOf(serverDir: string): Build {
  const build = builds.get(serverDir) ?? readBuild(serverDir)
  builds.set(serverDir, build)
  return build
}

function readBuild(serverDir: string): Build {
  const read = (name: string): string => readFileSync(join(serverDir, '..', name), 'utf8')
  const { notFoundRoutes, preview } = JSON.parse(read('prerender-manifest.json')) as PrerenderManifest
  return {
    // With a deployment id in the config, all builds have the same BUILD_ID.
    id: `${read('BUILD_ID').trim()}:${process.env['NEXT_DEPLOYMENT_ID'] ?? ''}`,
    revalidateSecret: preview.previewModeId,
    notFound: new Set(notFoundRoutes.map((path) => (path === '/' ? '/index' : path))),
  }
}
