/** Loads the example plugins of docs/examples against the sources. Their packages have no `concord-kv` installed. */
import { mkdtemp, readFile, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Plugin } from '../../engine/plugin.ts'

const PLUGIN_API = new URL('../../engine/plugin.ts', import.meta.url).href

/** The default export of `docs/examples/concord-plugin-<name>`. */
export async function exampleNamed(name: string): Promise<Plugin> {
  const from = new URL(`../../docs/examples/concord-plugin-${name}/src/`, import.meta.url)
  const dir = await mkdtemp(join(tmpdir(), 'concord-test-'))
  try {
    await writeFile(join(dir, 'package.json'), '{ "type": "module" }')
    for (const file of await readdir(from)) {
      const source = await readFile(new URL(file, from), 'utf8')
      await writeFile(join(dir, file), source.replaceAll("'concord-kv/plugin'", JSON.stringify(PLUGIN_API)))
    }
    return ((await import(pathToFileURL(join(dir, 'index.ts')).href)) as { default: Plugin }).default
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}
