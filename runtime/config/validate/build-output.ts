/** Recognizes directories that a build or an installation deletes, so that data in them is lost. */
import { existsSync, realpathSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'

/** Names that only these tools use, with the event that deletes the directory. */
const OF_TOOLS: ReadonlyMap<string, string> = new Map([
  ['.next', 'each build of Next.js'],
  ['.open-next', 'each build of OpenNext'],
  ['.nuxt', 'each build of Nuxt'],
  ['.output', 'each build of Nuxt or Nitro'],
  ['.svelte-kit', 'each build of SvelteKit'],
  ['.serverless', 'each deployment with Serverless'],
  ['.webpack', 'each build of webpack'],
  ['node_modules', '"npm ci"'],
])

/** Ordinary names, such as that of a user `build`: they count only next to a package.json. */
const OF_PROJECTS: ReadonlySet<string> = new Set(['dist', 'build', 'out'])

/**
 * Says why a directory inside the output of a build is refused. Returns undefined for any other directory, and for a
 * link that leads from the output to another place.
 *
 * @param dir an absolute path, which need not exist yet.
 */
export function problemOfBuildOutput(dir: string): string | undefined {
  for (let at = realPathOf(dir); dirname(at) !== at; at = dirname(at)) {
    const event = OF_TOOLS.get(basename(at)) ?? (isOutputOfProject(at) ? 'a build' : undefined)
    if (event !== undefined)
      return `${dir} is inside ${at}, which ${event} can delete with all data. Write an absolute path outside of it, and move any files there`
  }
  return undefined
}

/** Follows the links in the part of the path that exists. */
function realPathOf(path: string): string {
  try {
    return realpathSync(path)
  } catch {
    return dirname(path) === path ? path : join(realPathOf(dirname(path)), basename(path))
  }
}

const isOutputOfProject = (dir: string): boolean =>
  OF_PROJECTS.has(basename(dir)) && existsSync(join(dirname(dir), 'package.json'))
