// `x-secret` and `x-path` take effect wherever a schema can describe a value.
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import {
  explain,
  filesIn,
  loadConfig,
  optionPaths,
  postgresIn,
  printable,
  resolveConfig,
} from '../../../runtime/config/index.ts'
import type { ResolvedConfig } from '../../../runtime/config/index.ts'
import { failure, type Files, project, refusalsOf } from './project.ts'

const TEXT = { type: 'string' }
const object = (properties: object, more = {}): object => ({ type: 'object', properties, ...more })

/** By its name, a schema around the marked one, and a value around the marked one. */
const SHAPES: Record<string, [(marked: object) => object, (value: unknown) => unknown]> = {
  list: [(items) => ({ type: 'array', items }), (value) => [value]],
  objects: [(at) => ({ type: 'array', items: object({ at, name: TEXT }) }), (at) => [{ at, name: 'plain' }]],
  tuple: [
    (marked) => ({ type: 'array', prefixItems: [TEXT, marked], minItems: 2, items: false }),
    (value) => ['plain', value],
  ],
  map: [(marked) => object({ name: TEXT }, { additionalProperties: marked }), (a) => ({ name: 'plain', a })],
  pattern: [
    (marked) => ({ type: 'object', patternProperties: { '^x': marked } }),
    (x1) => ({ name: 'plain', x1 }),
  ],
  union: [(marked) => ({ anyOf: [{ type: 'null' }, marked] }), (value) => value],
  secondBranch: [
    (at) => ({ oneOf: [object({ kind: { const: 1 }, at: TEXT }), object({ kind: { const: 2 }, at })] }),
    (at) => ({ kind: 2, at }),
  ],
  allOf: [(at) => ({ allOf: [object({ name: TEXT }), object({ at })] }), (at) => ({ name: 'plain', at })],
  ref: [() => ({ type: 'array', items: { $ref: '#/$defs/marked' } }), (value) => [value]],
  recursive: [() => ({ $ref: '#/$defs/tree' }), (value) => ({ below: { below: { at: value } } })],
}

const acmeWith = (schema: object) =>
  definePlugin({
    name: 'acme',
    version: '1.0.0',
    apiVersion: 1,
    options: optionsSchema<object>(schema as never),
    setup() {},
  })

function resolved(schema: object, options: object, baseDir?: string): Promise<ResolvedConfig> {
  return resolveConfig({ use: [acmeWith(schema)], plugins: { acme: options } } as never, { baseDir })
}

function schemaWith(mark: string): object {
  const marked = { ...TEXT, pattern: '^\\w+$', [mark]: true }
  const shapes = Object.entries(SHAPES).map(([name, [around]]) => [name, around(marked)])
  const tree = object({ at: marked, below: { $ref: '#/$defs/tree' } })
  return object(Object.fromEntries(shapes) as object, { $defs: { marked, tree } })
}

const optionsWith = (value: unknown): object =>
  Object.fromEntries(Object.entries(SHAPES).map(([name, [, around]]) => [name, around(value)]))

const shown = (config: ResolvedConfig): string =>
  JSON.stringify([printable(config), ...optionPaths(config).map((path) => explain(config, path))])

test('a secret is hidden at any depth, and the values beside it are not', async () => {
  const config = await resolved(schemaWith('x-secret'), optionsWith('hunter2'))
  assert.deepEqual(printable(config)['plugins'], { acme: optionsWith('[secret]') })
  assert.doesNotMatch(shown(config), /hunter2/)
})

test('an object that is marked as a whole is hidden, with its defaults', async () => {
  const login = object({ user: TEXT, pass: { ...TEXT, default: 'hunter3' } }, { 'x-secret': true })
  const config = await resolved(object({ login }), { login: { user: 'hunter2' } })
  assert.doesNotMatch(shown(config), /hunter/)
  assert.equal(explain(config, 'plugins.acme.login.user').secret, true)
})

test('the options of a plugin that a variable turns off are hidden', async (t) => {
  const plugins = { otel: { headers: { a: 'hunter2' } } }
  const cwd = project(t, { 'concord.config.json': JSON.stringify({ plugins }) })
  const config = await loadConfig({ cwd, env: { CONCORD_PLUGINS_OTEL: 'false' }, builtins })
  assert.doesNotMatch(shown(config), /hunter2/)
})

test('an error does not quote a secret that is invalid or has the wrong shape', async () => {
  const misshapen = { list: 'hunter2', map: ['a=hunter2'], pattern: 'hunter2', ref: 'hunter2' }
  for (const options of [optionsWith('hunter2!'), optionsWith(31_337), misshapen]) {
    const { message } = await failure('CONFIG_INVALID', resolved(schemaWith('x-secret'), options))
    assert.doesNotMatch(message, /hunter2|31337/)
  }
  for (const headers of [['api-key=hunter2'], 'hunter2', { 'api-key': 31_337 }]) {
    const loading = resolveConfig({ plugins: { otel: { headers } } } as never, { builtins })
    assert.doesNotMatch((await failure('CONFIG_INVALID', loading)).message, /hunter2|31337/)
  }
})

test('a path is made absolute at any depth, and the values beside it are not', async (t) => {
  const dir = project(t, {})
  const { plugins } = await resolved(schemaWith('x-path'), optionsWith('nowhere'), dir)
  assert.deepEqual(plugins['acme'], optionsWith(join(dir, 'nowhere')))
})

test('in a union, a text is a path only by the branches that it fits', async (t) => {
  const dir = project(t, {})
  const path = { ...TEXT, 'x-path': true }
  const byKind = [
    object({ kind: { const: 'file' }, at: path }),
    object({ kind: { const: 'topic' }, at: TEXT }),
  ]
  const items = { anyOf: [path, { const: 'stdout' }, { ...TEXT, pattern: '^https:' }, ...byKind] }
  const others = ['stdout', 'https://example.org', { kind: 'topic', at: 'orders' }]
  const schema = object({ to: { type: 'array', items }, all: { type: 'array', 'x-path': true } })
  const { plugins } = await resolved(schema, { to: ['out', ...others], all: ['out'] }, dir)
  assert.deepEqual(plugins['acme'], { to: [join(dir, 'out'), ...others], all: [join(dir, 'out')] })
  const { message } = await failure('CONFIG_INVALID', resolved(schema, { to: ['stdout', '~/out'] }, dir))
  assert.match(message, /plugins\.acme\.to\[1]: found "~\/out"/)
})

test('a path in a list that exists only in the working directory stays there, and is refused', async (t) => {
  const [cwd, dir] = [project(t, { files: '' }), project(t, {})]
  const path = { ...TEXT, 'x-path': true }
  const before = process.cwd()
  process.chdir(cwd)
  const config = await resolved(
    object({ one: path, list: { type: 'array', items: path } }),
    { one: 'files', list: ['files'] },
    dir,
  ).finally(() => process.chdir(before))
  assert.deepEqual(config.plugins['acme'], { one: join(dir, 'files'), list: [join(cwd, 'files')] })
  assert.deepEqual(refusalsOf(config), [
    `plugins.acme.list[0]: ${join(dir, 'files')} does not exist, but ${join(cwd, 'files')} does, which a start from another directory would miss. Write the absolute path that you mean`,
  ])
})

test('a function as the password does not move the TLS files of PostgreSQL', async (t) => {
  const baseDir = project(t, {})
  const postgres = { url: 'postgres://127.0.0.1/app', password: () => 'secret', tls: { ca: 'ca.pem' } }
  const config = postgresIn(await resolveConfig({ storage: { postgres } }, { baseDir }))
  assert.equal((config?.tls as { ca: string }).ca, join(baseDir, 'ca.pem'))
  assert.equal(config?.password, postgres.password)
})

test('a path in a union is made absolute, whatever valid value stands beside it', async (t) => {
  const dir = project(t, {})
  const at = { ...TEXT, 'x-path': true }
  const branches: [object, unknown][] = [
    [object({ at, other: {} }), () => 1],
    [object({ at, other: { type: 'object' } }), new Map()],
    [object({ at, other: TEXT }), undefined],
    [object({ at, other: { ...TEXT, nullable: true } }), null],
    [object({ at, other: { enum: [[1], [2]] } }), [2]],
    [object({ at }, { allOf: [object({ other: TEXT })], unevaluatedProperties: false }), 'text'],
  ]
  for (const [branch, other] of branches) {
    const schema = object({ to: { type: 'array', items: { anyOf: [{ type: 'null' }, branch] } } })
    const { plugins } = await resolved(schema, { to: [{ at: 'out', other }] }, dir)
    assert.deepEqual(plugins['acme'], { to: [{ at: join(dir, 'out'), other }] })
  }
})

/** Turns `acme` on by a variable, with a config file in the folder `app` of the working directory `cwd`. */
async function switchedOn(t: TestContext, files: Files, env: object = {}) {
  const dir = { ...TEXT, 'x-path': true, default: 'journal' }
  const schema = object({ dir, copies: { type: 'array', items: object({ dir }) } })
  const cwd = project(t, {
    ...files,
    'app/acme.js': `import { definePlugin, optionsSchema } from '${import.meta.resolve('../../../engine/plugin.ts')}'
      const options = optionsSchema(${JSON.stringify(schema)})
      export default definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, options, setup() {} })`,
    'app/concord.config.json': '{ "use": ["./acme.js"] }',
  })
  const variables = { CONCORD_PLUGINS_ACME: 'true', ...env }
  const config = await loadConfig({ cwd, file: 'app/concord.config.json', env: variables })
  return {
    options: config.plugins['acme'],
    warnings: config.warnings,
    refusals: refusalsOf(config),
    inCwd: join(cwd, 'journal'),
    inApp: join(cwd, 'app', 'journal'),
  }
}

test('a default path is relative to the config, and only a path in a variable is not', async (t) => {
  const plain = await switchedOn(t, {})
  assert.deepEqual([plain.options, plain.warnings], [{ dir: plain.inApp }, []])
  const { options, inApp, inCwd } = await switchedOn(
    t,
    {},
    { CONCORD_PLUGINS_ACME_COPIES: '[{},{"dir":"journal"}]' },
  )
  assert.deepEqual(options, { dir: inApp, copies: [{ dir: inApp }, { dir: inCwd }] })
})

test('a default path that exists in the working directory is reported with both places', async (t) => {
  const single = await switchedOn(t, { 'journal/1': '' })
  assert.deepEqual(single.options, { dir: single.inCwd })
  const both = await switchedOn(t, { 'journal/1': '', 'app/journal/1': '' })
  assert.deepEqual(both.options, { dir: both.inApp })
  assert.ok([single.inApp, single.inCwd].every((place) => single.refusals.join().includes(place)))
  assert.ok([both.inApp, both.inCwd].every((place) => both.warnings.join().includes(place)))
})

test('a variable with a default is refused as a path, and only stops a node if that folder exists', async (t) => {
  const baseDir = project(t, {})
  const load = (dir: string): Promise<ResolvedConfig> => resolveConfig({ storage: { dir } }, { baseDir })
  for (const dir of [
    '${DIR:-/var/lib/x}',
    '${DIR-x}/data',
    '${DIR:?missing}',
    '${DIR:-${HOME}}',
    '${env:DIR}',
  ])
    assert.match(
      (await failure('CONFIG_INVALID', load(dir))).message,
      /storage\.dir: .* nothing replaces \$\{/,
    )
  const literal = join(baseDir, '${DIR-volume}')
  mkdirSync(literal)
  const config = await load('${DIR-volume}')
  assert.equal(filesIn(config)?.dir, literal)
  assert.match(refusalsOf(config).join(), /^storage\.dir: nothing replaces .* exists under that very name/)
})

test('a variable with a default is reported as a secret, without the default', async () => {
  const cluster = { name: 'app', members: { n1: '127.0.0.1:4100' }, secret: '${SECRET:-hunter2}' }
  assert.match(
    refusalsOf(await resolveConfig({ cluster })).join(),
    /^cluster\.secret: nothing replaces \$\{SECRET:-\.\.\.\}, so that text/,
  )
  const loading = resolveConfig({ storage: { postgres: { url: '${URL:-postgres://app:hunter2@db/app}' } } })
  assert.match((await failure('CONFIG_INVALID', loading)).message, /nothing replaces \$\{URL:-\.\.\.\} here/)
})
