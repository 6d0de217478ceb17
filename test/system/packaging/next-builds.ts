// Standalone builds of the application in fixtures/next-reference.

import { cpSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { configureStore, writeFilesOf } from './manual-files.ts'
import { buildNext } from './next-server.ts'
import { Source } from './next-source.ts'
import { INSTALL, ok, pack } from './shell.ts'

export interface Build {
  /** The standalone output. It is outside the project, so it finds only the packages that were traced. */
  readonly directory: string
  /** How often the build has asked the source for each record. */
  readonly requests: Record<string, number>
}

const SETTINGS = JSON.stringify({
  output: 'standalone',
  serverExternalPackages: ['concord-kv'],
  // Cache Components forbid `dynamicParams`; next-cache.ts tests them. Several workers would race for a shared fetch.
  cacheComponents: false,
  experimental: { useCache: true, cpus: 1, agentUpgrade: false },
  // These only save time.
  compress: false,
  generateEtags: false,
})

export function install(project: string, version: string): void {
  mkdirSync(project)
  writeFileSync(join(project, 'package.json'), JSON.stringify({ name: 'application', type: 'module' }))
  ok('npm', [...INSTALL, '--ignore-scripts', pack(project), `next@${version}`, 'react', 'react-dom'], project)
}

export async function build(project: string, cache: 'plain' | 'concord'): Promise<Build> {
  cpSync(join(import.meta.dirname, 'fixtures/next-reference'), project, { recursive: true })
  writeFilesOf('docs/bundling.md', project)
  writeFilesOf('docs/guides/cache.md', project)
  configureStore(project, '...JSON.parse(process.env.STORE_CONFIG)')
  const config = join(project, 'next.config.js')
  renameSync(config, join(project, 'manual.config.js'))
  const base = cache === 'concord' ? `import base from './manual.config.js'` : 'const base = {}'
  writeFileSync(config, `${base}\nexport default { ...base, ...${SETTINGS} }`)
  rmSync(join(project, '.next/cache/fetch-cache'), { recursive: true, force: true })

  const source = new Source()
  try {
    await buildNext(project, { SOURCE: await source.listen(), ONLY_IN_BUILD: 'original' })
  } finally {
    source.close()
  }
  const directory = `${project}-${cache}`
  renameSync(join(project, '.next/standalone'), directory)
  return { directory, requests: source.takeRequests() }
}
