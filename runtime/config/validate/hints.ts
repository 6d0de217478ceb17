/**
 * Guesses what the user meant by an invalid option, so that the error can say what to write instead.
 *
 * For example, `timeoutMs: '5s'` gets the hint " Write 5000.", and the unknown option `dataDir` gets the hint " Did you
 * mean "storage.dir"?". A hint is a sentence with a leading space, ready to be appended to a message. A function that
 * has no guess returns ''.
 *
 * In these functions, `data` is the value that the user wrote, and `schema` is the JSON Schema that it has failed.
 * Concord's own keywords in a schema are `x-unit`, the unit of a number, and `x-path`, which marks a file path.
 */
import { didYouMean, numberHint } from '../../../core/base/hints.ts'
import { withoutCredentials } from '../../../core/base/quote.ts'
import { isQuoted } from '../../../engine/helpers/odd-paths.ts'
import { optionsOf, type Schema } from '../options.ts'
import { configSchema } from '../schema.ts'
import { isConnectionString } from '../storage.ts'

/** Returns the schema, followed by its alternatives if it is a union. */
const branchesOf = (schema: Schema): readonly Schema[] => [schema, ...(schema.anyOf ?? schema.oneOf ?? [])]

/**
 * Suggests the same value in the type that the schema expects. For example:
 * - For a string, `1` becomes `"1"`.
 * - For a list, `"a"` becomes `["a"]`.
 * - For a boolean, `"yes"` becomes `true`.
 * - For a number, `"80"` becomes `80`. A duration ("5s") or a size ("2mb") is converted to the option's unit.
 *
 * If `secret` is true, the hint does not repeat the value.
 */
export function rewritten(data: unknown, schema: Schema, secret = false): string {
  const types = branchesOf(schema).flatMap(({ type }) => type ?? [])
  if (typeof data === 'number' || typeof data === 'boolean') {
    // YAML reads `id: 1` as a number, so suggest quotes. Show a number in the hint only if it is a safe integer.
    // Parsing may have changed the digits of any other number.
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

/** Suggests true or false for a text such as "yes" or "off". */
export function booleanHint(text: string): string {
  if (/^(?:true|false)$/.test(text)) return ` Write ${text}, without quotes.`
  if (/^(?:true|yes|y|on|enabled?)$/i.test(text)) return ' Write true.'
  return /^(?:false|no|n|off|disabled?|none)$/i.test(text) ? ' Write false.' : ''
}

/** Maps the log levels of other loggers to Concord's levels. */
const OTHER_WORDS: Readonly<Record<string, string>> = {
  off: 'silent',
  none: 'silent',
  warning: 'warn',
  err: 'error',
  critical: 'fatal',
  verbose: 'debug',
}

/** Suggests one of the `words` that an option accepts, for a synonym or a misspelling of it. */
export function wordFor(input: string, words: readonly string[]): string {
  const synonym = OTHER_WORDS[input.trim().toLowerCase()]
  const isKnown = synonym !== undefined && words.includes(synonym)
  return isKnown ? ` Did you mean "${synonym}"?` : didYouMean(input, words)
}

/**
 * Suggests an object for a plain value that was given in place of one. It looks for the option inside the object that
 * the value fits. For example, `log: 'debug'` gets `{ level: 'debug' }`, and `log: false` gets `{ level: 'silent' }`.
 */
export function inObject(data: unknown, schema: Schema): string {
  const object = branchesOf(schema).find(({ properties }) => properties)
  if (object === undefined) return Array.isArray(data) ? byName(data, schema) : ''
  const options = Object.entries(object.properties ?? {})
  if (data === false) {
    const [name] = options.find(([, option]) => option.enum?.includes('silent') === true) ?? []
    return name === undefined ? ' It cannot be turned off.' : ` Write { ${name}: 'silent' }.`
  }
  // A connection string may contain a password, so these hints do not repeat it.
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

/**
 * Returns a hint if the user wrote an instance of a class at the path `keys`, where plain options belong. There is a
 * hint only for `log`, where an application may have passed its logger.
 */
export const instanceHint = (keys: readonly string[]): string =>
  keys.join('.') === 'log' ? ' A pino logger belongs in log.logger: { log: { logger } }.' : ''

/**
 * Suggests an object for a list that was given in place of named values, such as the addresses of `cluster.members`.
 * For example, `['n1=host:4100']` gets `{ n1: 'host:4100' }`. Only the first item is shown.
 */
function byName(data: readonly unknown[], schema: Schema): string {
  const [, name = 'NAME', value] = /^(?:([\w.-]+)=)?(.+)$/.exec(withoutCredentials(String(data[0]))) ?? []
  const isMap = typeof schema.additionalProperties === 'object' && typeof data[0] === 'string'
  return isMap && value !== undefined ? ` Write { ${name}: ${inQuotes(value)} }, with a name for each.` : ''
}

const inQuotes = (text: string): string => (text.includes("'") ? JSON.stringify(text) : `'${text}'`)

/** Maps a path that users may guess to the real path of the option. */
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

/**
 * Maps the last part of an option's path to the whole path, such as `fsync` to `storage.fsync`. A name that several
 * options end in maps to undefined. The options of plugins are not included. The map is built at its first use.
 */
let byLastStep: Map<string, string | undefined> | undefined

/**
 * Suggests the right path for the option `name`, which does not exist in the section at the path `keys`. It tries
 * `MOVED` first. Then, except inside `plugins`, it looks for an option of that name in another section.
 */
export function placeElsewhere(name: string, keys: readonly string[]): string {
  const moved = [...keys, name].join('.')
  byLastStep ??= optionsOf(configSchema).reduce((paths, option) => {
    const last = option.keys.at(-1)!
    return paths.set(last, paths.has(last) ? undefined : option.path)
  }, new Map<string, string | undefined>())
  const path = Object.hasOwn(MOVED, moved)
    ? MOVED[moved]
    : keys[0] === 'plugins'
      ? undefined
      : byLastStep.get(name)
  return path === undefined || path === name ? '' : ` Did you mean "${path}"?`
}
