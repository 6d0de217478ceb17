/**
 * Splits a config into its options, the sections of its modes and `use`, and determines which plugins are on after
 * merging. Checks the parts that core's schema does not cover.
 */
import { didYouMean } from '../../../core/base/hints.ts'
import { booleanHint } from '../validate/hints.ts'
import { isPlainObject, sourceOf, type Merged, type Tree } from './layers.ts'
import { listed } from '../options.ts'
import { describe, placeOf, type Problem } from '../validate/problems.ts'

export interface Parts {
  readonly base: Tree
  readonly use: unknown
  readonly modes: ReadonlyMap<string, Tree>
  readonly problems: readonly Problem[]
}

/** Separates the options from `$schema`, `use` and the sections of `env`. */
export function split(values: Tree): Parts {
  const { $schema: _, use, env, ...base } = ownCopy(values)
  const problems: Problem[] = []
  const modes = new Map<string, Tree>()
  if (env !== undefined && !isPlainObject(env)) {
    problems.push({ path: 'env', message: `expected an object of modes, found ${describe(env)}` })
  }
  for (const [mode, section] of Object.entries(isPlainObject(env) ? env : {})) {
    if (section === undefined) continue
    if (!isPlainObject(section)) {
      problems.push({
        path: `env.${mode}`,
        message: `expected an object of options, found ${describe(section)}`,
      })
      continue
    }
    const { use: code, env: nested, ...rest } = ownCopy(section)
    if (code !== undefined) {
      problems.push({
        path: `env.${mode}.use`,
        message:
          'the available plugins do not depend on the mode. List the plugin in the top-level `use`, and turn it on here under `plugins`',
      })
    }
    if (nested !== undefined)
      problems.push({ path: `env.${mode}.env`, message: 'a mode has no modes of its own' })
    modes.set(mode, rest)
  }
  return { base, use, modes, problems }
}

/** A shallow copy in which `__proto__` is an ordinary key. */
export const ownCopy = (values: Tree): Tree => Object.assign(Object.create(null) as Tree, values)

export interface Switched {
  readonly on: readonly string[]
  readonly off: readonly string[]
  readonly problems: readonly Problem[]
  /** Problems of names that no plugin has. */
  readonly unknown: readonly Problem[]
}

export function pluginsIn({ values, sources }: Merged, names: readonly string[]): Switched {
  const given = values['plugins']
  const on: string[] = []
  const off: string[] = []
  const problems: Problem[] = []
  const unknown: Problem[] = []
  const report = (path: string, message: string, to = problems) =>
    to.push({ path: placeOf(path, sourceOf(sources, path)), message })
  if (given !== undefined && !isPlainObject(given)) {
    const [first = given] = [given].flat()
    const hint =
      typeof first === 'string' && names.includes(first) ? `. Write { ${JSON.stringify(first)}: true }` : ''
    report('plugins', `expected an object of plugins by name, found ${describe(given)}${hint}`)
    return { on, off, problems, unknown }
  }
  for (const [name, value] of Object.entries(given ?? {})) {
    if (!names.includes(name)) report(`plugins.${name}`, unknownPlugin(name, names), unknown)
    else if (value === false) off.push(name)
    else if (value === true || isPlainObject(value)) on.push(name)
    else {
      const hint = value === null ? ' Write true.' : typeof value === 'string' ? booleanHint(value) : ''
      const text = `expected true, false or an object of options, found ${describe(value)}`
      report(`plugins.${name}`, hint === '' ? text : `${text}.${hint}`)
    }
  }
  return { on, off, problems, unknown }
}

/** Plugins by what they are for. */
const PLUGIN_FOR: Readonly<Record<string, string>> = {
  watch: 'event-stream',
  events: 'event-stream',
  audit: 'audit-log',
  tokens: 'auth',
  api: 'http',
  rest: 'http',
  metrics: 'prometheus',
  tracing: 'otel',
  opentelemetry: 'otel',
  index: 'query',
  indexes: 'query',
}

function unknownPlugin(name: string, names: readonly string[]): string {
  const other = PLUGIN_FOR[name.toLowerCase()]
  const near =
    other !== undefined && names.includes(other) ? ` Did you mean "${other}"?` : didYouMean(name, names)
  const known = names.length === 0 ? '' : ` Expected ${listed(names)}.`
  const all = `${known} A plugin that is not built in is listed in \`use\`.`
  return `no plugin named "${name}".${near === '' ? all : near}`
}
