// Checks the examples of the plugin reference: every TypeScript block compiles and runs, a
// config loads, a package.json resolves, and a text block is the output of the block before it.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { openResolved } from '../../../runtime/open/open.ts'
import { loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { usedPlugin } from '../../../runtime/config/load/plugin-source.ts'
import { builtins } from '../../../plugins/index.ts'
import { acmePackage, project, type Project } from './project.ts'

interface Block {
  readonly language: string
  readonly file: string
  readonly text: string
  /** The output, if the page has one. */
  readonly prints: string | undefined
}

const read = (page: string) => readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8')
const pages = ['plugin-reference', 'plugin-operations', 'plugin-slices', 'plugin-extras'].map(read)

function blocksOf(markdown: string): Block[] {
  const found = [...markdown.matchAll(/^```(\w*) ?(.*)\n([^]*?)^```$/gm)]
  const blocks: Block[] = []
  for (const [at, [, language = '', file = '', text = '']] of found.entries()) {
    if (language === 'text') continue
    const [, nextLanguage, , nextText] = found[at + 1] ?? []
    blocks.push({ language, file, text, prints: nextLanguage === 'text' ? nextText : undefined })
  }
  return blocks
}

// The rest of the tutorial is a package, with tests of its own.
const blocks = [...pages.flatMap(blocksOf), blocksOf(read('plugins'))[0]!]
const modules = blocks.filter(({ language }) => language === 'ts')

let at: Project
before(() => {
  at = project()
  for (const { file, text } of modules) at.write(file, text)
})
after(() => at[Symbol.dispose]())

describe('the plugin reference', () => {
  test('every block is named, and has a language that is tested here', () => {
    assert.ok(modules.length >= 8, `${modules.length} modules`)
    for (const { language, file } of blocks) assert.match(`${language} ${file}`, /^(?:ts|json) [\w.-]+$/)
  })

  test('every module compiles', () => {
    assert.deepEqual(at.typecheck(modules.map(({ file }) => file)), [])
  })

  test('every module runs, and prints the output on the page', async () => {
    const printed = await at.runAll(modules.map(({ file }) => file))
    assert.equal(printed.length, modules.length)
    for (const [n, { file, prints = printed[n] }] of modules.entries()) assert.equal(printed[n], prints, file)
  })

  test('all its plugins work on one node', async (t) => {
    const load = async (name: string) => {
      const candidate = await usedPlugin(`./${name}.ts`, name, at.path('concord.config.ts'))
      return candidate.load()
    }
    const names = ['rot13', 'heartbeat', 'meter', 'box-office', 'mortal', 'journal']
    const plugins = Object.fromEntries(names.map((name) => [name, true]))
    const config = { storage: 'memory', use: await Promise.all(names.map(load)), plugins } as never
    const db = await openResolved(await resolveConfig(config, { builtins }))
    t.after(() => db.close())
    const service = (name: string) =>
      db.plugin(name as never) as Record<string, (...args: unknown[]) => unknown>

    await db.put('secret', 'Hello')
    await db.put('plain', 'Hello', { plain: true } as never)
    assert.deepEqual(await db.getMany(['secret', 'plain']), ['Hello', 'Uryyb'])
    assert.equal(typeof (await db.get('heartbeat')), 'number')
    await db.put('session/1', 1, { ttl: 60 })
    await db.put('session/2', 1)
    assert.ok((await db.ttl('session/1'))! <= 60 && (await db.ttl('session/2'))! > 80_000)
    assert.equal(await db.ttl('plain'), null)
    assert.equal(typeof service('meter')['slowestMs']?.(), 'number')
    await service('box-office')['sell']?.('Grace', 900)
    assert.deepEqual(service('box-office')['sold']?.(), [{ key: 'sold/Grace', value: 900 }])
  })

  test('the config loads as the page says', async () => {
    const load = (mode: string, env = {}) =>
      loadConfig({ file: at.path('concord.config.ts'), mode, env, builtins })
    assert.deepEqual((await load('development')).plugins, { heartbeat: { everyMs: 5000, key: 'heartbeat' } })
    const production = await load('production', { CONCORD_PLUGINS_HEARTBEAT_KEY: 'pulse' })
    assert.deepEqual(production.plugins, { heartbeat: { everyMs: 60_000, key: 'pulse' }, rot13: {} })
    const env = { CONCORD_HEARTBEAT_EVERY_MS: '77', CONCORD_PLUGINS_ROT13: 'true' }
    const set = await load('development', env)
    assert.deepEqual(set.plugins, { heartbeat: { everyMs: 77, key: 'heartbeat' }, rot13: {} })
  })

  test('a package with that package.json is found', async () => {
    const manifest = blocks.find(({ file }) => file === 'package.json')
    assert.ok(manifest !== undefined)
    at.install('concord-plugin-acme', acmePackage)
    at.write('node_modules/concord-plugin-acme/package.json', manifest.text)
    const candidate = await usedPlugin('concord-plugin-acme', 'use[0]', at.path('concord.config.ts'))
    assert.equal(candidate.name, 'acme')
    assert.equal((await candidate.load()).name, 'acme')
  })
})
