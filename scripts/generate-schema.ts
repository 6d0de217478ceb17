// Generates the option types, the editor's schema, and the references of options, errors and methods.
// It also derives docs/llms.txt from the index.
// `npm run schema`; with --check it writes nothing, and fails when a file is outdated.

import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { compile } from 'json-schema-to-typescript'
import { variableWord } from '../runtime/config/load/environment.ts'
import {
  dereference,
  isOptional,
  isSwitch,
  objectBranch,
  optionsOf,
  typeOf,
  type Option,
  type Schema,
} from '../runtime/config/options.ts'
import { isStrict } from '../runtime/config/marks.ts'
import { optionalSectionsOf } from '../runtime/config/optional-sections.ts'
import { configSchema } from '../runtime/config/schema.ts'
import type { AnyDefinition } from '../engine/plugin-host/definition.ts'
import { builtins } from '../plugins/index.ts'
import { errorsPage } from './errors-page.ts'
import { llmsText, sectionsOf } from './index-pages.ts'
import { cell, withBlock } from './marked-block.ts'
import { methodsPage } from './methods/page.ts'
import { routesTables } from './routes-table.ts'
import { verbsTables } from './verbs-table.ts'

type Json = Record<string, unknown>

const root = fileURLToPath(new URL('..', import.meta.url))
const read = (file: string): string => readFileSync(root + file, 'utf8')
const core: Schema = configSchema

/** Every generated file with its expected content. */
export async function generate(): Promise<ReadonlyMap<string, string>> {
  const plugins = await builtinSchemas()
  const sections = sectionsOf(readFileSync(`${root}docs/index.md`, 'utf8'))
  const { description } = JSON.parse(readFileSync(`${root}package.json`, 'utf8')) as { description: string }
  return new Map([
    ['docs/llms.txt', llmsText(sections, description)],
    ['runtime/config/types.ts', await types()],
    ['config.schema.json', `${JSON.stringify(editorSchema(plugins), null, 2)}\n`],
    ['docs/config.md', withBlock(readFileSync(`${root}docs/config.md`, 'utf8'), 'options', tables(plugins))],
    ['docs/cli.md', withBlock(readFileSync(`${root}docs/cli.md`, 'utf8'), 'verbs', await verbsTables())],
    ['docs/http.md', withBlock(readFileSync(`${root}docs/http.md`, 'utf8'), 'routes', await routesTables())],
    ['docs/errors.md', errorsPage(readFileSync(`${root}core/errors.ts`, 'utf8'))],
    ['docs/methods.md', await methodsPage(read)],
  ])
}

/** The schema of the options of every built-in plugin, by the plugin's name. */
export async function builtinSchemas(): Promise<ReadonlyMap<string, Schema>> {
  const found = new Map<string, Schema>()
  for (const [name, load] of Object.entries(builtins)) {
    const module = (await load()) as { default?: AnyDefinition } & Record<string, AnyDefinition>
    const definition = module.default ?? Object.values(module).find((one) => one?.name === name)
    found.set(name, definition?.options?.json ?? { type: 'object', additionalProperties: false })
  }
  return found
}

/**
 * Lets each optional section be `false`. Concord removes that value before it validates, so its own schemas lack it.
 * `prefix` is the place in the config that the schema describes.
 */
function withFalse(schema: Schema, prefix: readonly string[] = []): Schema {
  const sections = new Set(optionalSectionsOf(schema, prefix).map((keys) => keys.join('.')))
  const visit = (one: Schema, keys: readonly string[]): Schema => {
    const properties = Object.entries(one.properties ?? {}).map(([name, property]): [string, Schema] => {
      const place = [...keys, name]
      const inner = visit(property, place)
      if (!sections.has(place.join('.'))) return [name, inner]
      const { description = '' } = inner
      return [name, { description, 'x-strict': isStrict(inner), anyOf: [inner, { const: false }] }]
    })
    return {
      ...one,
      ...(one.properties && { properties: Object.fromEntries(properties) }),
      ...(one.anyOf && { anyOf: one.anyOf.map((branch) => visit(branch, keys)) }),
    }
  }
  return visit(schema, prefix)
}

// --------------------------------------------------------------------------------------------- the types

/** Options as users write them, and the same with defaults filled in. */
async function types(): Promise<string> {
  const written = await interfaces(withFalse(core), (title) => title)
  const full = await interfaces(withDefaults(core), (title) => title.replace(/Options$/, 'Config'))
  const head = `/**
 * The TypeScript types of the config of Concord's core, which is everything but the plugins. \`npm run schema\` generates
 * this file from schema.ts, so make changes there.
 *
 * Each section of the config has two interfaces. The one whose name ends in "Options", such as \`RaftOptions\`, describes
 * what a user may write, so most of its fields are optional. The one whose name ends in "Config", such as \`RaftConfig\`,
 * describes what the node runs with, after defaults have been filled in and paths made absolute. \`CoreOptions\` and
 * \`CoreConfig\` describe the top level.
 */
`
  return formatted('runtime/config/types.ts', `${head}\n${written}\n${full}`)
}

async function interfaces(schema: Schema, rename: (title: string) => string): Promise<string> {
  const text = await compile(retitled(schema, rename), rename(schema.title!), {
    ignoreMinAndMaxItems: true,
    bannerComment: '',
    style: { semi: false, singleQuote: true, printWidth: 1000 },
  })
  const strictFields = new Set<string>()
  mapSchemas(schema, (one) => {
    for (const [name, property] of Object.entries(one.properties ?? {}))
      if (isStrict(property)) strictFields.add(`${rename(one.title!)}.${name}`)
    return one
  })
  return text.replace(/^export interface (\w+) \{$[^]*?^\}/gm, (body, title: string) =>
    body.replace(
      /^( +)(\w+|\[k: string\])(\??): (.+)$/gm,
      (_, indent: string, name: string, mark: string, type: string) => {
        const mayBeUndefined = mark === '?' && !strictFields.has(`${title}.${name}`)
        return `${indent}readonly ${name}${mark}: ${type}${mayBeUndefined ? ' | undefined' : ''}`
      },
    ),
  )
}

/**
 * Prepares a schema for the types: with other names, and with the facts that a type cannot express added to the
 * descriptions.
 */
function retitled(schema: Schema, rename: (title: string) => string): Schema {
  return mapSchemas(schema, (one) => ({
    ...one,
    // The description names the default, so it needs no tag `@default`.
    default: undefined,
    ...(one.title !== undefined && { title: rename(one.title) }),
    ...(one.description !== undefined && { description: [one.description, facts(one)].join(' ').trim() }),
  }))
}

function facts(schema: Schema): string {
  const words = [
    schema.default === undefined ? '' : `default ${JSON.stringify(schema.default)}`,
    bounds(schema),
    schema['x-unit'] ?? '',
    isStrict(schema) ? 'not undefined or empty' : '',
  ].filter((word) => word !== '')
  return words.length === 0 ? '' : `(${words.join('; ')})`
}

/**
 * Marks everything as required that exists once defaults are filled in: options with a default, and sections without
 * required options.
 */
function withDefaults(schema: Schema): Schema {
  return mapSchemas(schema, (one) => {
    if (one.properties === undefined) return one
    const there = Object.entries(one.properties).filter(([, property]) => {
      const object = objectBranch(core, dereference(core, property))
      return (
        property.default !== undefined ||
        (object !== undefined && !isSwitch(property) && (object !== property || !hasRequired(object)))
      )
    })
    return { ...one, required: [...new Set([...(one.required ?? []), ...there.map(([name]) => name)])] }
  })
}

/** Uses the original schema, because `withDefaults` adds to `required` from the inside out. */
const hasRequired = (object: Schema) => {
  const title = object.title
  let optional = false
  mapSchemas(core, (one) => {
    if (one.title === title && title !== undefined) optional ||= isOptional(one)
    return one
  })
  return optional
}

function mapSchemas(schema: Schema, change: (one: Schema) => Schema): Schema {
  const properties =
    schema.properties &&
    Object.fromEntries(
      Object.entries(schema.properties).map(([name, one]) => [name, mapSchemas(one, change)]),
    )
  const anyOf = schema.anyOf?.map((one) => mapSchemas(one, change))
  return change({ ...schema, ...(properties && { properties }), ...(anyOf && { anyOf }) })
}

function formatted(file: string, text: string): string {
  const { stdout, stderr, status } = spawnSync(
    process.execPath,
    [
      fileURLToPath(new URL('bin/oxfmt', import.meta.resolve('oxfmt/package.json'))),
      `--stdin-filepath=${file}`,
    ],
    { cwd: root, input: text, encoding: 'utf8' },
  )
  if (status !== 0) throw new Error(`oxfmt failed: ${stderr}`)
  return stdout
}

// --------------------------------------------------------------------------------------------- the editor

/** For editors: includes `use`, `plugins` and `env`, which Concord validates in code. */
function editorSchema(plugins: ReadonlyMap<string, Schema>): Json {
  const { $schema, title: _, ...base } = withFalse(core)
  const pluginsProperty = (
    suffix: string,
    isReplaced = (name: string) => builtins[name]?.isReplaceable === true,
  ) => ({
    type: 'object',
    description:
      'Turns plugins on or off by name. Give true or an object with options to turn a plugin on, and false to turn it off.',
    properties: Object.fromEntries(
      [...plugins.keys()].map((name) => [
        name,
        {
          anyOf: [
            { type: 'boolean' },
            { $ref: `#/$defs/plugin.${name}${suffix}` },
            ...(isReplaced(name) ? [{ type: 'object' }] : []),
          ],
        },
      ]),
    ),
    additionalProperties: { type: ['boolean', 'object'] },
  })
  const section = { ...part(base).properties, plugins: pluginsProperty('.part') }
  return {
    $schema,
    $id: 'https://unpkg.com/concord-kv/config.schema.json',
    title: 'Concord config',
    type: 'object',
    additionalProperties: false,
    properties: {
      $schema: { type: 'string' },
      ...base.properties,
      plugins: pluginsProperty(''),
      use: {
        type: 'array',
        description:
          'Loads plugins that are not built in. Each item is the name of a package, or a path that starts with "./" and is relative to this file.',
        items: { type: 'string' },
      },
      env: {
        type: 'object',
        description:
          'Options for particular modes, such as production. The section that is named like the current mode (--env, or NODE_ENV) overrides the rest of the config.',
        additionalProperties: { anyOf: [{ $ref: '#/$defs/section' }, { const: false }] },
      },
    },
    // Without `use`, no plugin of the application can have the name of a built-in one.
    anyOf: [
      { properties: { plugins: pluginsProperty('', () => false) } },
      { properties: { use: true }, required: ['use'] },
    ],
    $defs: {
      section: { type: 'object', additionalProperties: false, properties: section },
      ...Object.fromEntries(
        [...plugins].flatMap(([name, schema]) => [
          [`plugin.${name}`, withFalse(schema, ['plugins', name])],
          [`plugin.${name}.part`, part(withFalse(schema, ['plugins', name]))],
        ]),
      ),
    },
  }
}

const withoutRequired = (one: Schema): Schema => {
  const { required: _, ...rest } = one
  return rest
}

/** A mode is merged with the rest of the config, so nothing is required in it. */
const part = (schema: Schema): Schema => mapSchemas(schema, withoutRequired)

// --------------------------------------------------------------------------------------------- the page

function tables(plugins: ReadonlyMap<string, Schema>): string {
  const parts: string[] = []
  const single: Option[] = []
  const options = optionsOf(core)
  for (const [name, property] of Object.entries(core.properties!)) {
    const inside = options.filter(({ keys }) => keys[0] === name)
    if (inside.length === 1 && inside[0]!.keys.length === 1) single.push(inside[0]!)
    else parts.push(`### ${name}\n\n${property.description ?? ''}\n\n${table(inside, property.description)}`)
  }
  parts.push(`### Others\n\n${table(single)}`)
  for (const [name, schema] of plugins) {
    const inside = optionsOf(schema, ['plugins', name]).map((option) => ({
      ...option,
      variable: option.variable ?? `CONCORD_${option.keys.map(variableWord).join('_')}`,
    }))
    parts.push(`### plugins.${name}\n\n${inside.length === 0 ? 'No options.\n' : table(inside)}`)
  }
  return parts.join('\n')
}

/** @param introduction The text above the table, which a row does not repeat. */
function table(options: readonly Option[], introduction = ''): string {
  const rows = options.map((option) => {
    const { path, schema, variable, default: standard } = option
    const shown = standard === undefined ? '' : `\`${JSON.stringify(standard)}\``
    const variables = variable === undefined ? '' : `\`${variable}\``
    const text = schema.description === introduction ? 'See above.' : (schema.description ?? '')
    return `| \`${path}\` | ${cell(valuesOf(option))} | ${shown} | ${variables} | ${cell(text)} |`
  })
  return `| option | values | default | variable | description |\n|---|---|---|---|---|\n${rows.join('\n')}\n`
}

/** Such as "bytes; 1,024 to 16,777,216". The page defines "name", "path", "secret" and "strict". */
function valuesOf({ schema, secret }: Option): string {
  const map =
    typeof schema.additionalProperties === 'object' ? ` of ${typeOf(schema.additionalProperties)}` : ''
  const type = schema['x-path'] ? 'path' : (schema['x-unit'] ?? typeOf(schema) + map)
  const range = bounds(schema).replaceAll(/(?<=\d) (?=\d)/g, ',')
  const values = range === bounds(core.properties!['node']!.properties!['id']!) ? ['name'] : [type, range]
  return [...values, secret ? 'secret' : '', isStrict(schema) ? 'strict' : ''].filter(Boolean).join('; ')
}

function bounds({ minimum, maximum, minLength, minProperties, 'x-expected': expected }: Schema): string {
  if (minimum !== undefined && maximum !== undefined) return `${count(minimum)} to ${count(maximum)}`
  if (minimum !== undefined) return `at least ${count(minimum)}`
  if (expected !== undefined) return expected
  if (minLength !== undefined && minLength > 1) return `at least ${minLength} characters`
  return minProperties === undefined ? '' : `at least ${minProperties}`
}

const count = (value: number) => value.toLocaleString('en-US').replaceAll(',', ' ')

// --------------------------------------------------------------------------------------------- the command

if (import.meta.main) {
  const check = process.argv.includes('--check')
  for (const [file, text] of await generate()) {
    if (readFileSync(root + file, { encoding: 'utf8', flag: 'a+' }) === text) continue
    if (check) {
      console.error(`${file} is outdated: npm run schema`)
      process.exitCode = 1
    } else {
      writeFileSync(root + file, text)
      console.log(`wrote ${file}`)
    }
  }
}
