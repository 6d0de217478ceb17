/**
 * A file that was meant to be the config is never silently ignored: it is read, or refused with the reason.
 */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { loadConfig } from '../../../runtime/config/index.ts'
import { failure, project } from './project.ts'

const env = {}
const ALL = 'concord.config.ts, .mts, .cts, .mjs, .js, .cjs, .json, .yaml or .yml'
const WARN = '{ "log": { "level": "warn" } }'

/** Whether this file system ignores case, as those of Windows and macOS do. */
const ignoresCase = (dir: string): boolean => {
  mkdirSync(join(dir, 'case'))
  return existsSync(join(dir, 'CASE'))
}

describe('capitals in the name', () => {
  test('are read', async (t) => {
    const sources: Readonly<Record<string, string>> = {
      'Concord.config.ts': `export default ${WARN}`,
      'CONCORD.CONFIG.json': WARN,
      'concord.config.JSON': WARN,
      'concord.config.YML': 'log: { level: warn }',
      'Concord.Config.Yaml': 'log: { level: warn }',
    }
    for (const [name, text] of Object.entries(sources)) {
      const cwd = project(t, { [name]: text })
      assert.equal((await loadConfig({ cwd, env })).log.level, 'warn', name)
      assert.equal((await loadConfig({ cwd, file: name, env })).log.level, 'warn', name)
    }
  })

  test('are refused where Node.js does not run such a file', async (t) => {
    const cwd = project(t, { 'concord.config.TS': `export default ${WARN}` })
    if (ignoresCase(cwd)) return t.skip('the disk ignores case')
    const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
    assert.equal(
      error.message,
      `${join(cwd, 'concord.config.TS')}: Node.js does not run a file that ends in .TS. Call it concord.config.ts`,
    )
  })

  test('count only when there is no config with the exact name', async (t) => {
    const cwd = project(t, { 'Concord.config.json': '{}', 'concord.Config.yaml': 'log: {}' })
    const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
    assert.match(error.message, /has 2 configs: .*Keep one of them/)
    if (ignoresCase(cwd)) return
    writeFileSync(join(cwd, 'concord.config.json'), WARN)
    assert.equal((await loadConfig({ cwd, env })).file, join(cwd, 'concord.config.json'))
  })
})

describe('an unsupported name or format is refused with a suggestion', () => {
  const cases: Readonly<Record<string, string>> = {
    'concord.config.jsonc':
      'Concord does not read .jsonc. Write "export default" before its text and call it concord.config.mjs',
    'concord.config.json5':
      'Concord does not read .json5. Write "export default" before its text and call it concord.config.mjs',
    'concord.config.toml': `Concord does not read .toml. Write it as ${ALL}`,
    'Concord.Config.TOML': `Concord does not read .toml. Write it as ${ALL}`,
    'concord.config': `the name has no extension. Call it ${ALL}`,
    '.concordrc': `the name has no extension. Call it ${ALL}`,
    'concord.config.ts.txt': 'a config is not looked for under this name. Call it concord.config.ts',
    'concord.config.json.json': 'a config is not looked for under this name. Call it concord.config.json',
    'concord.conf.ts': 'a config is not looked for under this name. Call it concord.config.ts',
    'concord-config.mjs': 'a config is not looked for under this name. Call it concord.config.mjs',
    'concordconfig.js': 'a config is not looked for under this name. Call it concord.config.js',
    'concord.confg.yaml': 'a config is not looked for under this name. Call it concord.config.yaml',
    'concrod.config.yml': 'a config is not looked for under this name. Call it concord.config.yml',
    '.concordrc.json': 'a config is not looked for under this name. Call it concord.config.json',
    '.concord.config.cjs': 'a config is not looked for under this name. Call it concord.config.cjs',
  }
  for (const [name, expected] of Object.entries(cases)) {
    test(name, async (t) => {
      const cwd = project(t, { [name]: WARN, 'src/index.js': '' })
      for (const from of [cwd, join(cwd, 'src')]) {
        const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd: from, env }))
        assert.equal(error.message, `${join(cwd, name)}: ${expected}`)
      }
    })
  }

  test('in production too, rather than "there is none"', async (t) => {
    const cwd = project(t, { 'concord.config.toml': '' })
    await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env, mode: 'production' }))
  })

  test('the key of package.json', async (t) => {
    for (const key of ['Concord', 'concord-kv', 'concordConfig']) {
      const manifest = JSON.stringify({ name: 'app', [key]: { log: {} } })
      const cwd = project(t, { 'package.json': manifest })
      const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
      const expected = `${join(cwd, 'package.json')}: the config is under the key "${key}". Call the key "concord"`
      assert.equal(error.message, expected)
    }
  })
})

describe('files that are not meant as the config are ignored', () => {
  const others = [
    'concord.config.ts.bak',
    'concord.config.ts~',
    '.concord.config.ts.swp',
    'concord.config.example.ts',
    'concord.config.d.ts',
    'concord.config.js.map',
    'concord.config.test.ts',
    'concord.config.n1.ts',
    'concord.config2.ts',
    'concorde.config.js',
    'vitest.config.ts',
    'concord.ts',
    'concord.yml',
    'concord.conf',
    'concord-config',
    'config.json',
  ]
  test('files of other names and purposes', async (t) => {
    const cwd = project(t, {
      ...Object.fromEntries(others.map((name) => [name, 'no config'])),
      'package.json': '{ "name": "concord", "dependencies": { "concord-kv": "1" }, "concord-kv": "1" }',
    })
    mkdirSync(join(cwd, 'concord.config'))
    const { file, warnings } = await loadConfig({ cwd, env })
    assert.equal(file, undefined)
    assert.match(warnings.join('\n'), /no concord\.config\.\* found/)
  })

  test('any file beside a config', async (t) => {
    const cwd = project(t, {
      'concord.config.json': WARN,
      'concord.config.toml': '',
      '.concordrc': '',
      'concord.config.ts.txt': '',
    })
    assert.equal((await loadConfig({ cwd, env })).log.level, 'warn')
  })

  test('a package.json with a byte order mark that only mentions the name', async (t) => {
    const cwd = project(t, { 'package.json': '\uFEFF{ "name": "concord" }' })
    assert.equal((await loadConfig({ cwd, env })).file, undefined)
  })
})
