/** Recognizes directories that a build or an installation deletes, so that data in them is lost. */
import { basename, dirname, join } from 'node:path'

import { statFile } from './disk.ts'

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
 * The warning for a directory inside the output of a build; undefined for any other.
 *
 * @param label names the directory in the message, such as `storage.dir`.
 * @param dir its real path: a link from the output to another place is safe.
 */
export async function buildOutputWarning(label: string, dir: string): Promise<string | undefined> {
  for (let at = dir; dirname(at) !== at; at = dirname(at)) {
    const event = OF_TOOLS.get(basename(at)) ?? ((await isOutputOfProject(at)) ? 'a build' : undefined)
    if (event !== undefined)
      return `${label} ${dir} is inside ${at}, which ${event} can delete with all data. Use an absolute path outside of it`
  }
  return undefined
}

async function isOutputOfProject(dir: string): Promise<boolean> {
  if (!OF_PROJECTS.has(basename(dir))) return false
  return (await statFile(join(dirname(dir), 'package.json')).catch(() => undefined)) !== undefined
}
