/**
 * `CONCORD_*`: one layer for each variable that is set. Only the variables that schemas name are read,
 * converted to the option's type; a value that cannot be converted stays text, and validation reports it.
 *
 * Variables turn on an absent section if they give all that it requires. They turn on neither a plugin, nor a section that says
 * which store this is: such a variable that is left over in a shell has no effect except a warning. Unknown names cause a warning too, except those that Kubernetes injects for its Services and
 * those of the command line. Some variables have a second name, that of the Elixir original.
 */
import {
  isPlainObject,
  mergeLayers,
  treeOf,
  valueAt,
  type ConfigLayer,
  type Layer,
  type Tree,
} from './layers.ts'
import type { Option, Schema, Section } from '../options.ts'
import { isConnectionString } from '../storage.ts'
import { noCounterpart, ORIGINAL_NAMES, unprefixedVariables } from './original-variables.ts'
import { isQuoted } from '../validate/odd-paths.ts'
import { placeOf, type Problem } from '../validate/problems.ts'
import { didYouMean } from '../../../core/base/hints.ts'
import { readJson } from '../../../core/codec/tagged-json.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/** Read by the command line, never by the config. */
export const CLI_VARIABLES = [
  'CONCORD_CACERT',
  'CONCORD_CONFIG',
  'CONCORD_CONSISTENCY',
  'CONCORD_ENDPOINTS',
  'CONCORD_ENV',
  'CONCORD_OUTPUT',
  'CONCORD_TIMEOUT',
  'CONCORD_TOKEN',
  'CONCORD_TOKEN_FILE',
  'CONCORD_YES',
] as const

/**
 * Variables that Kubernetes sets for a Service, such as `concord-http`: CONCORD_HTTP_SERVICE_HOST,
 * CONCORD_HTTP_PORT_4000_TCP_ADDR …
 */
const ofService =
  /^CONCORD_(?:\w+_)?(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT_\d+_(?:TCP|UDP|SCTP)(?:_(?:ADDR|PORT|PROTO))?)$/

/**
 * Also CONCORD_HTTP_PORT, which is the name of an option too: only its value, tcp://10.0.0.1:4000, tells them apart.
 */
const isOfKubernetes = (name: string, value: string | undefined) =>
  ofService.test(name) || (name.endsWith('_PORT') && /^(?:tcp|udp|sctp):/.test(value ?? ''))

export interface EnvironmentLayers {
  readonly layers: readonly ConfigLayer[]
  /** Problems of values that are invalid JSON or have duplicate fields. */
  readonly problems: readonly Problem[]
  readonly warnings: readonly string[]
}

/** One layer for each option whose variable is set; `below` has the layers that they override. */
export function environmentLayers(
  env: Environment,
  options: readonly Option[],
  below: readonly ConfigLayer[],
): EnvironmentLayers {
  const layers: ConfigLayer[] = []
  const problems: Problem[] = []
  const warnings: string[] = []
  const lacking: Lacking = ({ keys, required }) =>
    required.flatMap((name) => {
      const path = [...keys, name].join('.')
      const option = options.find((each) => each.path === path)
      return option !== undefined && variablesSet(env, option).length > 0 ? [] : (option?.variable ?? path)
    })
  for (const option of options) {
    const [variable, overridden] = variablesSet(env, option)
    if (variable === undefined) continue
    const text = env[variable]!
    if (overridden !== undefined && env[overridden] !== text)
      warnings.push(`${overridden} has no effect: ${variable} is set, too`)
    const obstacle = overridingValue(option, [...below, ...layers], lacking)
    if (obstacle === undefined) {
      const layer = variable as Layer
      try {
        const value = convert(text, option.schema)
        // A line that is left over from the original must not turn auth off unnoticed.
        if (
          variable !== option.variable &&
          value === false &&
          valueAt(mergeLayers(below).values, option.keys)
        )
          warnings.push(`${variable} turns off ${option.path}, which the config turns on`)
        if (isSecretOrList(option.schema) && value === text && /^\s*\[.*,.*]\s*$/s.test(text))
          warnings.push(`${variable} is taken as one secret. Write a list as JSON: ["old","new"]`)
        layers.push({ layer, values: treeOf(option.keys, value) })
      } catch (error) {
        if (!(error instanceof Unconvertible)) throw error
        problems.push({ path: placeOf(option.path, layer), message: error.message })
      }
      if (isOddText(text, option.schema))
        warnings.push(`${variable}: the quotes or spaces around its value are part of it`)
    } else {
      warnings.push(`${variable} has no effect: ${obstacle}`)
    }
  }
  return { layers, problems, warnings }
}

/**
 * The variables of an option that are set, its own first. An empty variable counts as unset: Compose files and shells
 * set a missing one to an empty string.
 */
function variablesSet(env: Environment, { variable }: Option): string[] {
  if (variable === undefined) return []
  const original = ORIGINAL_NAMES.get(variable)
  const isOriginalSet = original !== undefined && env[original] && !isOfKubernetes(original, env[original])
  return [...(env[variable] ? [variable] : []), ...(isOriginalSet ? [original] : [])]
}

/** Returns the variables of a section's required options that are not set. */
type Lacking = (section: Section) => string[]

/** With or without these sections a node has different data, so only the config turns them on. */
const CHOOSE_THE_STORE: ReadonlySet<string> = new Set(['cluster', 'storage.postgres'])

/** By section, the options that cannot be set together with it. Their variables are read before those of the section. */
const ALTERNATIVES: ReadonlyMap<string, readonly string[]> = new Map([
  ['cluster.tls', ['cluster.secret']],
  ['plugins.backup.s3', ['plugins.backup.dir', 'plugins.backup.place']],
])

function overridingValue(
  { section, path }: Option,
  layers: readonly ConfigLayer[],
  lacking: Lacking,
): string | undefined {
  const { values } = mergeLayers(layers)
  const isOnPostgres = valueAt(values, ['storage', 'postgres']) !== undefined
  return path === 'storage.dir' && isOnPostgres ? 'storage.postgres is set' : whyOff(section, values, lacking)
}

function whyOff(section: Section | undefined, values: Tree, lacking: Lacking): string | undefined {
  if (section === undefined) return undefined
  const found = valueAt(values, section.keys)
  // `true` turns a section on with its defaults, as in `storage.postgres.tls: true`.
  if (isPlainObject(found) || (found === true && !section.optional)) return undefined
  const path = section.keys.join('.')
  if (found !== undefined) return `${path} is ${JSON.stringify(found)}`
  if (CHOOSE_THE_STORE.has(path)) return `the config has no "${path}"`
  const ofOuter = whyOff(section.outer, values, lacking)
  if (ofOuter !== undefined || !section.optional) return ofOuter
  const instead = ALTERNATIVES.get(path)?.find((other) => valueAt(values, other.split('.')) !== undefined)
  if (instead !== undefined) return `${instead} is set`
  const [missing] = lacking(section)
  return missing && `the config has no "${path}", and ${missing} is not set`
}

/** The reason why the value of a variable is refused, without the value, which may be secret. */
class Unconvertible extends Error {}

/**
 * Whether plain text, such as a secret, has quotes or spaces around it. Paths are checked with those of the config
 * file.
 */
const isOddText = (text: string, { enum: words, ...schema }: Schema): boolean =>
  (schema.type === 'string' || isSecretOrList(schema)) &&
  words === undefined &&
  schema['x-path'] !== true &&
  (isQuoted(text) || text !== text.trim())

const isSecretOrList = (schema: Schema): boolean =>
  schema['x-secret'] === true && String(schema.type) === 'string,array'

/** Converts text to a type that the option accepts; text that fits none of them stays text. */
function convert(given: string, schema: Schema): unknown {
  // One secret may contain commas, spaces and brackets, so only JSON makes a list.
  if (isSecretOrList(schema) && !/^\s*\[\s*".*"\s*]\s*$/s.test(given)) return given
  const text = schema.type === 'string' && schema.enum === undefined ? given : given.trim()
  const types = new Set([schema, ...(schema.anyOf ?? schema.oneOf ?? [])].flatMap((one) => one.type ?? []))
  if (types.has('array') || types.has('object')) {
    const structured = convertStructured(text, schema, types)
    if (structured !== undefined) return structured
  }
  if ((types.has('integer') || types.has('number')) && /^[+-]?\d+(?:\.\d+)?$/.test(text)) return Number(text)
  if (types.has('boolean')) {
    if (/^(?:true|1)$/i.test(text)) return true
    if (/^(?:false|0)$/i.test(text)) return false
  }
  return text
}

/** JSON, or `a,b` for a list, or `a=1,b=2` for a map. */
function convertStructured(text: string, schema: Schema, types: ReadonlySet<string>): unknown {
  if (/^[[{]/.test(text)) {
    try {
      return readJson(text)
    } catch (error) {
      throw new Unconvertible((error as Error).message)
    }
  }
  // Its password would become the name of an option, and be printed.
  if (!types.has('array') && isConnectionString(text)) return undefined
  const parts = text.split(',').map((part) => part.trim())
  if (types.has('array')) return parts.map((part) => convert(part, schema.items ?? { type: 'string' }))
  const pairs = parts.map((part) => /^([^=]+)=(.*)$/.exec(part))
  if (pairs.some((pair) => pair === null)) return undefined
  const item =
    typeof schema.additionalProperties === 'object' ? schema.additionalProperties : { type: 'string' }
  const entries = pairs.map((pair) => [pair![1]!.trim(), convert(pair![2]!.trim(), item)] as const)
  const names = entries.map(([name]) => name)
  const twice = names.find((name, at) => names.indexOf(name) < at)
  if (twice !== undefined) throw new Unconvertible(`duplicate member ${JSON.stringify(twice)}`)
  return Object.fromEntries(entries)
}

/** `perMinute` of `rate-limit` is PER_MINUTE of RATE_LIMIT. */
export function variableWord(name: string): string {
  return name
    .replace(/([a-z0-9])([A-Z])/g, '$1_$2')
    .replace(/([A-Z])([A-Z][a-z])/g, '$1_$2')
    .replace(/[^A-Za-z0-9]+/g, '_')
    .toUpperCase()
}

/** `CONCORD_PLUGINS_HTTP=true` turns a plugin on with the options it has, `false` turns it off. */
export function pluginSwitch(name: string): Option {
  const keys = ['plugins', name]
  return {
    path: keys.join('.'),
    keys,
    schema: { type: 'boolean', description: 'Turns the plugin on or off.' },
    variable: `CONCORD_PLUGINS_${variableWord(name)}`,
    default: undefined,
    secret: false,
    section: undefined,
  }
}

/** The variables that `concord watch` and `concord lock` set for the command that they run. */
const FOR_COMMAND = /^CONCORD_(?:WATCH|LOCK)_/

/**
 * The sorted names of unknown `CONCORD_*` variables, without those that Kubernetes injects or that a verb sets
 * for its command.
 */
export function strayVariables(env: Environment, isKnown: (name: string) => boolean): string[] {
  const names = Object.keys(env).filter((name) => name.startsWith('CONCORD_') && !isKnown(name))
  return names.filter((name) => !FOR_COMMAND.test(name) && !isOfKubernetes(name, env[name])).sort()
}

/** A warning for each `CONCORD_*` that is not read. */
export function unknownVariables(
  env: Environment,
  options: readonly Option[],
  pluginsOff: readonly string[],
): string[] {
  const all = new Set<string>([...options.flatMap(({ variable }) => variable ?? []), ...CLI_VARIABLES])
  const stray = strayVariables(env, (name) => all.has(name))
  const warnings = stray.flatMap((name) => {
    const ours = [...ORIGINAL_NAMES].find(([, original]) => original === name)?.[0]
    if (ours !== undefined && all.has(ours)) return []
    const ofOriginal = noCounterpart(name)
    if (ofOriginal !== undefined) return ofOriginal
    const meant = options.find((option) => guessesFor(option).includes(name))?.variable
    if (meant !== undefined) return `${name} is not a variable of Concord. Did you mean "${meant}"?`
    const off = pluginsOff.find((plugin) => ownsVariable(plugin, ours ?? name))
    if (off === undefined) return `${name} is not a variable of Concord.${didYouMean(name, [...all])}`
    // The original needs no switch for its HTTP API.
    const advice = ours === undefined ? '' : `. Turn it on with ${pluginSwitch(off).variable}=true`
    return `${name} has no effect: plugin "${off}" is off${advice}`
  })
  return [...warnings, ...unprefixedVariables(env, stray)]
}

/** The names that the path of an option suggests: CONCORD_HTTP_PORT for `plugins.http.port`, CONCORD_OTEL_ENABLED. */
function guessesFor({ keys }: Option): string[] {
  const isOfPlugin = keys[0] === 'plugins'
  const words = keys.map(variableWord)
  if (isOfPlugin && keys.length === 2) words.push('ENABLED')
  return [words, ...(isOfPlugin ? [words.slice(1)] : [])].map((each) => `CONCORD_${each.join('_')}`)
}

/**
 * Belongs to the plugin `auth`, although the name does not say so: it is set before plugins are configured.
 */
const BOOTSTRAP_TOKEN = 'CONCORD_BOOTSTRAP_TOKEN'

/** Whether a plugin may use this variable. By this rule a variable can be attributed to a plugin that is off. */
export function ownsVariable(plugin: string, variable: string): boolean {
  if (variable === BOOTSTRAP_TOKEN) return plugin === 'auth'
  const word = variableWord(plugin)
  return variable.startsWith(`CONCORD_PLUGINS_${word}_`) || variable.startsWith(`CONCORD_${word}_`)
}

/** Names that a Kubernetes Service called `concord` would set, with unrelated values. */
export const isInjectedByKubernetes = (variable: string) => /^CONCORD_(?:PORT|SERVICE)(?:_|$)/.test(variable)
