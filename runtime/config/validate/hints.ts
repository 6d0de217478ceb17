/** Corrections for common mistakes in a config, as sentences for the end of a message. */
import { didYouMean, numberHint } from '../../../core/base/hints.ts'
import { isQuoted } from './odd-paths.ts'
import { optionsOf, type Schema } from '../options.ts'
import { configSchema } from '../schema.ts'
import { isConnectionString } from '../storage.ts'

const branchesOf = (schema: Schema): readonly Schema[] => [schema, ...(schema.anyOf ?? schema.oneOf ?? [])]

/** The same value as another type: a number in quotes, a duration like "5s", another word for true. */
export function rewritten(data: unknown, schema: Schema, secret = false): string {
  const types = branchesOf(schema).flatMap(({ type }) => type ?? [])
  if (typeof data === 'number' || typeof data === 'boolean') {
    // YAML reads `id: 1` as a number, and has rounded a long one.
    const isSame = !secret && (typeof data === 'boolean' || Number.isSafeInteger(data))
    if (schema.type !== 'string' || schema.enum !== undefined) return ''
    return isSame ? ` Write "${data}", in quotes.` : ' Put it in quotes.'
  }
  if (typeof data !== 'string' || secret) return ''
  if (schema.type === 'array' && !isConnectionString(data)) return ` Write [${JSON.stringify(data)}].`
  const text = isQuoted(data) ? data.slice(1, -1) : data.trim()
  if (types.includes('boolean')) {
    const hint = booleanHint(text)
    if (hint !== '') return hint
  }
  if (!types.includes('integer') && !types.includes('number')) return ''
  const unit = schema['x-unit']
  const hint = numberHint(text, unit === 'bytes' ? undefined : unit)
  const size = /^(\d+(?:\.\d+)?)\s*(k|m|g)i?b?$/i.exec(text)
  if (hint !== '' || size === null || unit !== 'bytes') return hint
  const power = 'kmg'.indexOf(size[2]!.toLowerCase()) + 1
  return ` Write ${Math.round(Number(size[1]) * 1024 ** power)}.`
}

/** For text where true or false is expected. */
export function booleanHint(text: string): string {
  if (/^(?:true|false)$/.test(text)) return ` Write ${text}, without quotes.`
  if (/^(?:true|yes|y|on|enabled?)$/i.test(text)) return ' Write true.'
  return /^(?:false|no|n|off|disabled?|none)$/i.test(text) ? ' Write false.' : ''
}

/** Levels of other loggers. */
const OTHER_WORDS: Readonly<Record<string, string>> = {
  off: 'silent',
  none: 'silent',
  warning: 'warn',
  err: 'error',
  critical: 'fatal',
  verbose: 'debug',
}

/** For a word that is not one of those that an option accepts. */
export function wordFor(found: string, words: readonly string[]): string {
  const other = OTHER_WORDS[found.trim().toLowerCase()]
  const isKnown = other !== undefined && words.includes(other)
  return isKnown ? ` Did you mean "${other}"?` : didYouMean(found, words)
}

/** If an object is expected: how to write the value as one, by the option of it that the value fits. */
export function inObject(data: unknown, schema: Schema): string {
  const object = branchesOf(schema).find(({ properties }) => properties)
  if (object === undefined) return Array.isArray(data) ? byName(data, schema) : ''
  const options = Object.entries(object.properties ?? {})
  if (data === false) {
    const [name] = options.find(([, option]) => option.enum?.includes('silent') === true) ?? []
    return name === undefined ? '' : ` Write { ${name}: 'silent' }.`
  }
  if (typeof data === 'string' && isConnectionString(data)) {
    if (object.properties?.['postgres'] !== undefined) return ' Write { postgres: { url } }.'
    return object.properties?.['url'] === undefined ? '' : ' Write { url }.'
  }
  if (typeof data !== 'string' || data.length > 100) return ''
  const isFor = (option: Schema): boolean =>
    option['x-path'] === true ||
    option.enum?.includes(data) === true ||
    ((options.length === 1 || option === object.properties?.['id']) && option.type === 'string')
  const [name] = options.find(([, option]) => isFor(option)) ?? []
  return name === undefined ? '' : ` Write { ${name}: ${inQuotes(data)} }.`
}

/** For an instance of a class where options are expected: the application's logger is often given as `log`. */
export const instanceHint = (keys: readonly string[]): string =>
  keys.join('.') === 'log' ? ' A pino logger belongs in log.logger: { log: { logger } }.' : ''

/** For a list where an object of named values is expected, such as the addresses of the members. */
function byName(data: readonly unknown[], schema: Schema): string {
  const [, name = 'NAME', value] = /^(?:([\w.-]+)=)?(.+)$/.exec(String(data[0])) ?? []
  const isMap = typeof schema.additionalProperties === 'object' && typeof data[0] === 'string'
  return isMap && value !== undefined ? ` Write { ${name}: ${inQuotes(value)} }, with a name for each.` : ''
}

const inQuotes = (text: string): string => (text.includes("'") ? JSON.stringify(text) : `'${text}'`)

/** Options that users look for at another place, or by another name. */
const MOVED: Readonly<Record<string, string>> = {
  data: 'storage.dir',
  dataDir: 'storage.dir',
  directory: 'storage.dir',
  path: 'storage.dir',
  'storage.directory': 'storage.dir',
  'storage.path': 'storage.dir',
  postgres: 'storage.postgres',
  'storage.pg': 'storage.postgres',
  'storage.postgres.connectionString': 'storage.postgres.url',
  'storage.postgres.ssl': 'storage.postgres.tls',
  ...Object.fromEntries(
    ['host', 'port', 'user', 'database'].map((name) => [`storage.postgres.${name}`, 'storage.postgres.url']),
  ),
  nodeId: 'node.id',
  'node.name': 'node.id',
  peers: 'cluster.members',
  nodes: 'cluster.members',
  'cluster.nodes': 'cluster.members',
  'cluster.peers': 'cluster.members',
  logger: 'log.logger',
  logLevel: 'log.level',
  port: 'plugins.http.port',
  host: 'plugins.http.host',
  'plugins.http.address': 'plugins.http.host',
  'plugins.http.bodyLimit': 'plugins.http.bodyBytes',
  'plugins.http.cors': 'plugins.http.corsOrigins',
}

/** Names of options of core by their last step; undefined for one that two sections have. */
let byLastStep: Map<string, string | undefined> | undefined

/** For an option that does not exist in the section `keys`, but elsewhere in the config. */
export function placeElsewhere(name: string, keys: readonly string[]): string {
  const moved = [...keys, name].join('.')
  byLastStep ??= optionsOf(configSchema).reduce((found, option) => {
    const last = option.keys.at(-1)!
    return found.set(last, found.has(last) ? undefined : option.path)
  }, new Map<string, string | undefined>())
  const path = Object.hasOwn(MOVED, moved)
    ? MOVED[moved]
    : keys[0] === 'plugins'
      ? undefined
      : byLastStep.get(name)
  return path === undefined || path === name ? '' : ` Did you mean "${path}"?`
}
