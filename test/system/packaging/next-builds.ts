// Standalone builds of the application in fixtures/next-reference.

import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { configureStore, writeFilesOf } from './manual-files.ts'
import { QUICK_BUILD, buildNext } from './next-server.ts'
import { Source } from './next-source.ts'

export interface Build {
  /** The standalone output. It is outside the project, so it finds only the packages that were traced. */
  readonly directory: string
  /** How often the build has asked the source for each record. */
  readonly requests: Record<string, number>
}

const SETTINGS = {
  output: 'standalone',
  serverExternalPackages: ['concord-kv'],
  // Cache Components forbid `dynamicParams`; next-cache.ts tests them. Several workers would race for a shared fetch.
  cacheComponents: false,
  experimental: { ...QUICK_BUILD, useCache: true, cpus: 1, agentUpgrade: false },
  // These only save time.
  compress: false,
  generateEtags: false,
}
/** The settings with which Next.js serves the shell of a route after a miss. */
const SHELL_SETTINGS = { ...SETTINGS, cacheComponents: true, partialPrefetching: true }

const PLAIN_BASE = "const base = { cacheHandlers: { default: import.meta.dirname + '/lasting-handler.js' } }"

/** `shell` has the handler too, and the route of fixtures/next-shell in place of most of the App Router. */
export async function build(project: string, kind: 'plain' | 'concord' | 'shell'): Promise<Build> {
  cpSync(join(import.meta.dirname, 'fixtures/next-reference'), project, { recursive: true })
  if (kind === 'shell') {
    for (const route of ['dynamic', 'dynamic-route', 'form', 'listed', 'static', 'static-route'])
      rmSync(join(project, 'app', route), { recursive: true })
    cpSync(join(import.meta.dirname, 'fixtures/next-shell'), project, { recursive: true })
  }
  writeFilesOf('docs/bundling.md', project)
  writeFilesOf('docs/guides/cache.md', project)
  configureStore(project, '...JSON.parse(process.env.STORE_CONFIG)')
  const store = readFileSync(join(project, 'store.js'), 'utf8')
    .replace('{ open }', '{ connect, open }')
    .replace('return open(', 'return process.env.IS_CLIENT ? connect(dir, { timeoutMs: 60_000 }) : open(')
  writeFileSync(join(project, 'store.js'), store)
  const config = join(project, 'next.config.js')
  renameSync(config, join(project, 'manual.config.js'))
  const base = kind !== 'plain' ? `import base from './manual.config.js'` : PLAIN_BASE
  writeFileSync(
    config,
    `${base}\nexport default { ...base, ...${JSON.stringify(kind === 'shell' ? SHELL_SETTINGS : SETTINGS)} }`,
  )
  rmSync(join(project, '.next/cache/fetch-cache'), { recursive: true, force: true })

  const source = new Source()
  try {
    await buildNext(project, { SOURCE: await source.listen(), ONLY_IN_BUILD: 'original' })
  } finally {
    source.close()
  }
  const directory = `${project}-${kind}`
  renameSync(join(project, '.next/standalone'), directory)
  return { directory, requests: source.takeRequests() }
}
