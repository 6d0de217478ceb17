/** Files that are generated from the schemas are current, and editors accept what Concord accepts. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { Ajv2020 } from 'ajv/dist/2020.js'
import type * as PluginValidators from '../../../runtime/config/validate/plugin-validators.ts'
import type * as Validators from '../../../runtime/config/validate/core-validators.ts'
import {
  DIALECT,
  FOR_PLUGINS,
  KEYWORDS,
  NO_OPTIONS,
  rulesOf,
} from '../../../runtime/config/validate/dialect.ts'
import { CLI_VARIABLES, filesIn, loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { configSchema } from '../../../runtime/config/schema.ts'
import { builtinSchemas, generate } from '../../../scripts/generate-schema.ts'
import { builtins } from '../../../plugins/index.ts'
import { lines, failure, project } from './project.ts'

const root = new URL('../../../', import.meta.url)

test('the generated types, schema and pages are current: npm run schema', async () => {
  for (const [file, text] of await generate()) {
    assert.equal(readFileSync(new URL(file, root), 'utf8'), text, `${file} is not current: npm run schema`)
  }
})

test('the reference page names every variable of the command line', () => {
  const page = readFileSync(new URL('docs/config.md', root), 'utf8')
  assert.deepEqual(
    CLI_VARIABLES.filter((name) => !page.includes(`\`${name}\``)),
    [],
  )
})

test('the schema of core and those of all built-in plugins are valid by the standard', async () => {
  const ajv = new Ajv2020({ keywords: KEYWORDS })
  assert.ok(ajv.validateSchema(configSchema), ajv.errorsText())
  for (const [name, schema] of await builtinSchemas()) {
    assert.ok(ajv.validateSchema(schema), `${name}: ${ajv.errorsText()}`)
  }
})

test('the validators in dist/ give the same results as ajv', async () => {
  const built = new URL('dist/runtime/config/validate/core-validators.js', root)
  assert.doesNotMatch(readFileSync(built, 'utf8'), /\bimport .*ajv|\brequire\(/)
  const { compiledCore, compiledNone } = (await import(built.href)) as typeof Validators
  const ajv = new Ajv2020(DIALECT)
  const atRunTime = ajv.compile(configSchema)
  const configs: unknown[] = [
    {},
    { storage: 'memory', timeoutMs: 1 },
    { stroage: 'memory', storage: 'memroy' },
    {
      storage: { dir: '', fsync: 'alway', intervalMs: 0, segmentBytes: '1 MiB' },
      node: { id: '-', name: 'n1' },
    },
    // Astral characters are one each: fifteen are too few, however many units they take.
    ...[15, 16].map((count) => ({ cluster: { name: 'a', secret: '\u{1F511}'.repeat(count) } })),
    { cluster: { members: { n1: 'nowhere' }, expect: 16, tls: {}, discovery: { dns: 'a', multicast: 1 } } },
    { limits: { batch: 0, valueBytes: 2 ** 40 }, raft: null, reads: { consistency: 'lax' }, log: [] },
    [],
    null,
  ]
  const verdicts = configs.map((config) => {
    assert.equal(compiledCore(config), atRunTime(config))
    assert.deepEqual(compiledCore.errors, atRunTime.errors)
    return atRunTime.errors === null
  })
  assert.deepEqual(verdicts, [true, true, false, false, false, true, false, false, false, false])

  const nothing = ajv.compile(NO_OPTIONS)
  for (const options of [{}, { more: 1 }, 5]) {
    assert.equal(compiledNone(options), nothing(options))
    assert.deepEqual(compiledNone.errors, nothing.errors)
  }
})

test("dist/ has a validator of each built-in plugin's options, with the errors and the defaults of ajv", async () => {
  const built = new URL('dist/runtime/config/validate/plugin-validators.js', root)
  const { compiledAhead } = (await import(built.href)) as typeof PluginValidators
  const ajv = new Ajv2020(FOR_PLUGINS)
  for (const [name, schema] of await builtinSchemas()) {
    const ahead = compiledAhead.get(rulesOf(schema))
    assert.ok(ahead, name)
    const atRunTime = ajv.compile(schema)
    const rulesIn = ({ errors }: typeof ahead) => rulesOf(errors ?? [])
    const names = Object.keys((schema as { properties?: object }).properties ?? {})
    const allOf = (value: unknown) => Object.fromEntries(names.map((option) => [option, value]))
    for (const options of [{}, { unknown: 1 }, ...[-1, 1, '', 'text', true, {}, ['a', 'a']].map(allOf)]) {
      const [first, second] = [structuredClone(options), structuredClone(options)]
      assert.deepEqual(
        [ahead(first), rulesIn(ahead), first],
        [atRunTime(second), rulesIn(atRunTime), second],
        name,
      )
    }
  }
})

test('the schema for editors and Concord accept and refuse the same configs', async () => {
  const schema = JSON.parse(readFileSync(new URL('config.schema.json', root), 'utf8')) as object
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true, keywords: KEYWORDS }).compile(schema)
  const right: object[] = [
    {},
    { $schema: './node_modules/concord-kv/config.schema.json' },
    { storage: 'memory', env: { test: { storage: { fsync: 'never' } } }, use: [] },
    { cluster: { name: 'a', members: { n1: 'h:1' } }, env: { production: { cluster: { insecure: true } } } },
    { cluster: false, storage: { postgres: false }, env: { test: { cluster: false }, qa: false } },
    { cluster: { name: 'a', members: { n1: 'h:1' }, tls: false, discovery: false } },
  ]
  for (const config of right) {
    assert.ok(validate(config), JSON.stringify(validate.errors))
    await resolveConfig(config)
  }
  const wrong: object[] = [
    { stroage: 'memory' },
    { storage: 'memroy' },
    { env: { test: { storage: { fsnyc: 'never' } } } },
    { env: { test: { env: {} } } },
    { env: { test: { use: [] } } },
    { cluster: { members: { n1: 'h:1' } } },
    { plugins: { http: 5 } },
    { use: 'x' },
    { cluster: true },
    { limits: false },
    { plugins: { cache: { colour: 'red' } } },
  ]
  const plugins = { http: { tls: false }, backup: { s3: false }, 'event-stream': { keep: false } }
  assert.ok(validate({ plugins, env: { test: { plugins } } }))
  assert.ok(validate({ use: ['./cache.js'], plugins: { cache: { colour: 'red' } } }))
  for (const config of wrong) {
    assert.ok(!validate(config), JSON.stringify(config))
    assert.ok(lines(await failure('CONFIG_INVALID', resolveConfig(config))).length > 0)
  }
})

test('the annotated example runs unchanged: a single node with its data beside it', async (t) => {
  // The example imports the package by its name; here that is the sources, built or not.
  const sources = new URL('runtime/config/index.ts', root).href
  const hooks = registerHooks({
    resolve: (specifier, context, next) =>
      specifier === 'concord-kv' ? { url: sources, shortCircuit: true } : next(specifier, context),
  })
  t.after(() => hooks.deregister())
  const file = fileURLToPath(new URL('concord.config.ts', root))
  const config = await loadConfig({ file, env: {}, builtins })
  assert.equal(filesIn(config)?.dir ?? '', fileURLToPath(new URL('data', root)))
  assert.equal(config.cluster, undefined)
  assert.deepEqual(config.warnings, [])
  const production = await loadConfig({ file, env: {}, builtins, mode: 'production' })
  assert.deepEqual(production.warnings, [])
})

test('the example at the top of the reference page is a valid config', async (t) => {
  const page = readFileSync(new URL('docs/config.md', root), 'utf8')
  const [, example = ''] = /^```ts\n([^]*?)^```$/m.exec(page) ?? []
  const sources = new URL('runtime/config/index.ts', root).href
  const dir = project(t, { 'concord.config.ts': example.replace('concord-kv', sources) })
  const file = join(dir, 'concord.config.ts')
  assert.equal(filesIn(await loadConfig({ file, env: {}, builtins }))?.dir, join(dir, 'data'))
  assert.equal(filesIn(await loadConfig({ file, env: {}, builtins, mode: 'test' })), undefined)
})
