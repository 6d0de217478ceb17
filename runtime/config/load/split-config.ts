/**
 * Handles the three top-level fields of a config that Concord's JSON Schema does not validate:
 * - `env` has one section of options for each "mode". For example, `env.production` overrides the top-level options
 *   when the mode is production.
 * - `use` lists the plugins that are available besides the built-in ones. It is passed on unchecked.
 * - `plugins` turns plugins on or off by name. `true` or an object of options means on, and `false` means off.
 *
 * `split` runs first, and separates `env` and `use` from the options. The caller then merges the options with the
 * section of the mode and with the environment variables. Each of these can turn a plugin on or off, so `pluginsIn`
 * reads the merged result. Both functions return mistakes as `problems`, so that all can be reported together.
 */
import { didYouMean } from '../../../core/base/hints.ts'
import { booleanHint } from '../validate/hints.ts'
import { isPlainObject, sourceOf, type Merged, type Tree } from './layers.ts'
import { listed } from '../options.ts'
import { describeSection, placeOf, type Problem } from '../validate/problems.ts'

export interface Parts {
  /** The top-level options, including `plugins`. */
  readonly base: Tree
  readonly use: unknown
  /** The sections of `env`, by the name of the mode. */
  readonly modes: ReadonlyMap<string, Tree>
  readonly problems: readonly Problem[]
}

/** Separates the options from `$schema`, `use` and the sections of `env`. */
export function split(values: Tree): Parts {
  const { $schema: _, use, env, ...base } = ownCopy(values)
  const problems: Problem[] = []
  const modes = new Map<string, Tree>()
  if (env !== undefined && !isPlainObject(env)) {
    problems.push({ path: 'env', message: `expected an object of modes, found ${describeSection(env)}` })
  }
  for (const [mode, section] of Object.entries(isPlainObject(env) ? env : {})) {
    if (section === undefined || section === false) continue
    if (!isPlainObject(section)) {
      problems.push({
        path: `env.${mode}`,
        message: `expected an object of options, found ${describeSection(section)}`,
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

/** Makes a shallow copy without a prototype, so that `__proto__` is an ordinary key in it. */
export const ownCopy = (values: Tree): Tree => Object.assign(Object.create(null) as Tree, values)

/** The names of the plugins that a config turns on and off. A plugin that it does not mention is in neither list. */
export interface Switched {
  readonly on: readonly string[]
  readonly off: readonly string[]
  readonly problems: readonly Problem[]
  /**
   * One problem for each unknown name under `plugins`. If an entry of `use` has failed to load, that may be why a name
   * is unknown. The caller then drops these problems, so they are kept apart from `problems`.
   */
  readonly unknown: readonly Problem[]
}

/**
 * Reads which plugins the merged config turns on and off. `names` are the available plugins. `sources` tells which
 * section or variable has set each value, so that a problem can point there.
 */
export function pluginsIn({ values, sources }: Merged, names: readonly string[]): Switched {
  const rawPlugins = values['plugins']
  const on: string[] = []
  const off: string[] = []
  const problems: Problem[] = []
  const unknown: Problem[] = []
  const report = (path: string, message: string, to = problems) =>
    to.push({ path: placeOf(path, sourceOf(sources, path)), message })
  if (rawPlugins !== undefined && !isPlainObject(rawPlugins)) {
    // For `plugins: 'http'` or `plugins: ['http']`, suggest the object that was probably meant.
    const [first = rawPlugins] = [rawPlugins].flat()
    const hint =
      typeof first === 'string' && names.includes(first) ? `. Write { ${JSON.stringify(first)}: true }` : ''
    report('plugins', `expected an object of plugins by name, found ${describeSection(rawPlugins)}${hint}`)
    return { on, off, problems, unknown }
  }
  for (const [name, value] of Object.entries(rawPlugins ?? {})) {
    if (!names.includes(name)) report(`plugins.${name}`, unknownPlugin(name, names), unknown)
    else if (value === false) off.push(name)
    else if (value === true || isPlainObject(value)) on.push(name)
    else {
      const hint = value === null ? ' Write true.' : typeof value === 'string' ? booleanHint(value) : ''
      const text = `expected true, false or an object of options, found ${describeSection(value)}`
      report(`plugins.${name}`, hint === '' ? text : `${text}.${hint}`)
    }
  }
  return { on, off, problems, unknown }
}

/** Maps a name that a user may guess to the real name of the plugin for that purpose. */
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
  const suggestion = PLUGIN_FOR[name.toLowerCase()]
  const near =
    suggestion !== undefined && names.includes(suggestion)
      ? ` Did you mean "${suggestion}"?`
      : didYouMean(name, names)
  const expectation = names.length === 0 ? '' : ` Expected ${listed(names)}.`
  const all = `${expectation} A plugin that is not built in is listed in \`use\`.`
  return `no plugin named "${name}".${near === '' ? all : near}`
}
