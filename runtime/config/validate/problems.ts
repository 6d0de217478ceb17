/**
 * Writes the error messages for an invalid config. Each mistake becomes a `Problem`, which says where the mistake is,
 * what was found, what was expected, and what was probably meant. `invalid` combines all problems into one error.
 *
 * Most mistakes are found by ajv, the JSON Schema validator. Its own messages are replaced here, because ajv cannot
 * suggest similar names, and does not know where a value came from. A config is merged from "layers": the config
 * object, its section for the active mode (such as `env.production`), and environment variables. The map `sources`
 * gives the layer for the path of each option, so a problem can point at what the user has to change.
 *
 * In an error of ajv, `keyword` is the rule that has failed, `data` is the value, `instancePath` is the place of the
 * value (such as `/storage/fsync`), and `parentSchema` is the schema that contains the rule. Concord's own schema
 * keywords begin with `x-`. For example, `x-secret` marks a value that messages must not quote.
 */
import type { ErrorObject } from 'ajv'
import { ConcordError } from '../../../core/errors.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { isPlainObject, sourceOf, type Layer } from '../load/layers.ts'
import { listed, typeOf, type Schema } from '../options.ts'
import { inObject, instanceHint, placeElsewhere, rewritten, wordFor } from './hints.ts'
import { isWithin, type Place } from '../marks.ts'
import { looksSecret } from '../redact.ts'
import { isConnectionString } from '../storage.ts'
import { hideCredentials } from '../../../core/credentials.ts'
import { didYouMean } from '../../../core/base/hints.ts'
import { quote, withoutCredentials } from '../../../core/base/quote.ts'

export interface Problem {
  /** Where to look: `storage.fsync`, `env.production.storage.fsync`, `CONCORD_STORAGE_FSYNC (storage.fsync)`. */
  readonly path: string
  readonly message: string
}

const unsetProblems = new WeakSet<Problem>()

/**
 * Marks a problem that may only be due to an environment variable that is not set, such as a missing option or an empty
 * secret. Returns the same problem.
 */
export function asUnset(problem: Problem): Problem {
  unsetProblems.add(problem)
  return problem
}

/**
 * Whether all problems of this error were marked by `asUnset`. The config may then be valid on a machine that has its
 * environment variables, such as the production server.
 */
export function lacksOnlyVariables({ details }: ConcordError): boolean {
  const problems = details?.['problems'] as readonly Problem[] | undefined
  return problems?.every((problem) => unsetProblems.has(problem)) === true
}

/** Whether an error of ajv is about a missing option, or about an empty secret, as from `process.env.SECRET ?? ''`. */
export const isUnset = ({ keyword, data, parentSchema, instancePath }: ErrorObject): boolean =>
  keyword === 'required' ||
  (data === '' && (parentSchema?.['x-secret'] === true || looksSecret(pointerKeys(instancePath))))

/** A message lists no more problems than this; `details.problems` has all. */
const MAX_LISTED = 40

/** Makes one error that lists the problems. `where` is the config file, or a description of the config object. */
export function invalid(where: string, rawProblems: readonly Problem[]): ConcordError {
  const problems = rawProblems.map(withHiddenCredentials)
  const lines = problems
    .slice(0, MAX_LISTED)
    .map(({ path, message }) => (path === '' ? message : `${path}: ${message}`))
  if (problems.length > MAX_LISTED) lines.push(`and ${problems.length - MAX_LISTED} more`)
  const message =
    lines.length === 1
      ? `${where}: ${lines[0]!}`
      : `${where}: ${problems.length} problems\n${lines.map((line) => `  ${line}`).join('\n')}`
  return new ConcordError('CONFIG_INVALID', message, { details: { where, problems } })
}

/** An error hides the credentials in its message, but not those in its `details`. */
function withHiddenCredentials(problem: Problem): Problem {
  const copy = { ...problem, path: hideCredentials(problem.path), message: hideCredentials(problem.message) }
  return unsetProblems.has(problem) ? asUnset(copy) : copy
}

/** Removes duplicate problems, and keeps the order. */
export function distinct(problems: readonly Problem[]): Problem[] {
  const byText = new Map(problems.map((problem) => [`${problem.path}\n${problem.message}`, problem]))
  return [...byText.values()]
}

/**
 * Adds to the path of an option the layer that has set it. For example, `log.level` becomes `env.production.log.level`
 * or `CONCORD_LOG_LEVEL (log.level)`.
 */
export function placeOf(path: string, layer: Layer | undefined): string {
  if (layer === undefined || layer === 'default' || layer === 'config') return path
  return layer.startsWith('env.') ? (path === '' ? layer : `${layer}.${path}`) : `${layer} (${path})`
}

const isPem = (text: string): boolean => text.includes('-----BEGIN ')

/** Describes a value briefly, for a message. Does not quote credentials, nor any value if `secret` is true. */
export function describe(value: unknown, secret = false): string {
  if (typeof value === 'string') {
    if (secret) return `a secret of ${value.length} characters`
    if (isConnectionString(value)) return 'a connection string'
    if (value.includes('sk_concord_')) return 'a token'
    if (isPem(value)) return 'PEM text'
    const text = withoutCredentials(value)
    return JSON.stringify(text.length > 60 ? `${text.slice(0, 57)}...` : text)
  }
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'an array'
  if (isThenable(value)) return 'a promise (await missing?)'
  if (typeof value === 'object') return 'an object'
  if (typeof value === 'function') return 'a function'
  if (secret) return `a ${typeof value}`
  if (typeof value === 'bigint') return `${value}n`
  return typeof value === 'number' || typeof value === 'boolean' ? String(value) : typeof value
}

/** A short word, a number or an address, a path, or a URL. */
const HARMLESS = /^(?:[a-z _-]{0,15}\d?|[\d.:]{1,21}|(?:\.{0,2}|~|[a-z]:)[/\\][^+=]*|[\w+]+:\/\/.*)$/i

/** Whether a value in place of a section may be a secret of that section, as in `cluster: process.env.SECRET`. */
const mayBeSecret = (value: unknown): boolean =>
  typeof value === 'string' && !HARMLESS.test(value) && !isConnectionString(value) && !isPem(value)

/** Describes a value that stands in place of a section. */
export const describeSection = (value: unknown): string =>
  mayBeSecret(value) ? `a text of ${(value as string).length} characters` : describe(value)

const isSection = (schema: Schema): boolean =>
  schema.properties !== undefined || (schema.anyOf ?? schema.oneOf ?? []).some(isSection)

/**
 * Converts the errors of ajv to problems.
 *
 * @param secrets the places in the validated object whose values must not be quoted.
 * @param prefix the path of the validated object in the config.
 * @param plugins the names of the available plugins, to suggest `plugins.http` for an `http` at the top level.
 */
export function problemsOf(
  errors: readonly ErrorObject[],
  secrets: readonly Place[],
  prefix: readonly string[],
  sources: ReadonlyMap<string, Layer>,
  plugins: readonly string[] = [],
): Problem[] {
  return withoutNoise(errors).map((error) => {
    const place = pointerKeys(error.instancePath)
    const keys = [...prefix, ...place]
    const secret = isWithin(secrets, place) || error.parentSchema?.['x-secret'] === true || looksSecret(keys)
    // ajv reports an unknown option at the object that contains it. Look up the layer of the option itself.
    const extra = extraKey(error)
    const path = keys.join('.')
    const layer = sourceOf(sources, extra === undefined ? path : [...keys, extra].join('.'))
    const problem = { path: placeOf(written(keys), layer), message: messageOf(error, keys, plugins, secret) }
    return isUnset(error) ? asUnset(problem) : problem
  })
}

/**
 * Keeps the most helpful errors where ajv reports several for one mistake:
 * - An instance of a class, such as a logger, gets an "unknown option" error for each field. Only the first is kept.
 * - A value can fail both `enum` and `type`. Only the `enum` error is kept, because it lists the allowed values.
 * - The error of an `if` is dropped, because it only says that the `then` or `else` has failed.
 * - A value that fits no branch of a union gets errors from each branch, and one from the union itself. Normally only
 *   the union's error is kept. But if the value is an object with errors in its content, those errors are kept instead.
 *   So `storage: { fsync: 1 }` gets an error about `fsync`, and none for differing from 'memory'.
 */
export function withoutNoise(errors: readonly ErrorObject[]): ErrorObject[] {
  const hasWords = new Set(
    errors.filter(({ keyword }) => keyword === 'enum').map((error) => error.instancePath),
  )
  const instances = new Set<string>()
  let usefulErrors = errors.filter((error) => {
    const { keyword, instancePath } = error
    if (keyword === 'if' || (keyword === 'type' && hasWords.has(instancePath))) return false
    if (extraKey(error) === undefined || isPlainObject(error.data)) return true
    const isFirst = !instances.has(instancePath)
    instances.add(instancePath)
    return isFirst
  })
  for (const union of errors.filter(({ keyword }) => keyword === 'anyOf' || keyword === 'oneOf')) {
    // Whether another error is about the value of this union, or about a part of that value.
    const inside = (error: ErrorObject) =>
      error !== union &&
      error.schemaPath !== union.schemaPath &&
      (error.instancePath === union.instancePath || error.instancePath.startsWith(`${union.instancePath}/`))
    // Whether an error only says that the value as a whole is not what a branch expects.
    const mismatch = ({ keyword, instancePath }: ErrorObject) =>
      instancePath === union.instancePath && ['type', 'const', 'enum'].includes(keyword)
    const telling = usefulErrors.filter((error) => inside(error) && !mismatch(error))
    const isObject = typeof union.data === 'object' && union.data !== null
    usefulErrors =
      isObject && telling.length > 0
        ? usefulErrors.filter((error) => error !== union && !(inside(error) && mismatch(error)))
        : usefulErrors.filter((error) => !inside(error))
  }
  return usefulErrors
}

/**
 * Top-level fields that are valid although the schema does not list them, because they are checked elsewhere. They are
 * listed here so that a misspelt `plugin` still gets the suggestion `plugins`.
 */
const BESIDE_CORE = ['plugins', 'use', 'env']

/** Returns the message for one error of ajv. `keys` is the path of the value in the config. */
function messageOf(
  error: ErrorObject,
  keys: readonly string[],
  plugins: readonly string[],
  secret: boolean,
): string {
  const schema = (error.parentSchema ?? {}) as Schema
  const params = error.params as Record<string, unknown>
  const valueText = foundText(error.data, schema, secret)
  const unit = schema['x-unit'] === undefined ? '' : ` ${schema['x-unit']}`
  const expected = (expectation: string) => `expected ${expectation}, found ${valueText}`
  const limit = String(params['limit'])
  const counted = (edge: string, [singular, plural]: readonly [string, string], count: number) =>
    `expected ${edge} ${limit} ${limit === '1' ? singular : plural}, found ${count}`
  switch (error.keyword) {
    case 'type':
      return `${expected(typeOf({ type: params['type'] as string[] }) + (unit && ` (${unit.trim()})`))}.${correction(error.data, schema, secret)}`
    case 'enum':
    case 'const':
      return unionMessage(schema, error.data, secret)
    case 'anyOf':
    case 'oneOf':
      // ajv sets `passingSchemas` if a `oneOf` has failed because several branches fit.
      if (error.params['passingSchemas'] != null) return 'matches more than one of the forms it may have'
      return unionMessage(schema, error.data, secret)
    case 'additionalProperties':
    case 'unevaluatedProperties':
      if (!isPlainObject(error.data))
        return `expected a plain object of options, found an instance.${instanceHint(keys)}`
      if (keys.length === 0 && plugins.includes(extraKey(error)!))
        return `unknown option "${extraKey(error)!}". Did you mean "plugins.${extraKey(error)!}"?`
      return unknownOption(extraKey(error)!, keys, [
        ...Object.keys(schema.properties ?? {}),
        ...(keys.length === 0 ? BESIDE_CORE : []),
        // `log.logger` is also valid without being in the schema.
        ...(keys.join() === 'log' ? ['logger'] : []),
      ])
    case 'required':
      return missingOption(String(params['missingProperty']), schema)
    case 'dependentRequired':
      return `"${String(params['property'])}" needs "${String(params['missingProperty'])}" as well`
    case 'minimum':
    case 'formatMinimum':
      return expected(`at least ${limit}${unit}`)
    case 'maximum':
      return expected(`at most ${limit}${unit}`)
    case 'exclusiveMinimum':
      return expected(`more than ${limit}${unit}`)
    case 'exclusiveMaximum':
      return expected(`less than ${limit}${unit}`)
    case 'multipleOf':
      return expected(`a multiple of ${String(params['multipleOf'])}${unit}`)
    case 'minLength':
      return counted('at least', ['character', 'characters'], (error.data as string).length)
    case 'maxLength':
      return counted('at most', ['character', 'characters'], (error.data as string).length)
    case 'pattern':
      return expected(schema['x-expected'] ?? `text that matches ${String(params['pattern'])}`)
    case 'minItems':
      return counted('at least', ['item', 'items'], (error.data as unknown[]).length)
    case 'maxItems':
      return counted('at most', ['item', 'items'], (error.data as unknown[]).length)
    case 'minProperties':
      return counted('at least', ['entry', 'entries'], Object.keys(error.data as object).length)
    case 'maxProperties':
      return counted('at most', ['entry', 'entries'], Object.keys(error.data as object).length)
    default:
      return `${error.message ?? `does not satisfy "${error.keyword}"`}, found ${valueText}`
  }
}

const foundText = (data: unknown, schema: Schema, secret: boolean): string =>
  !secret && isSection(schema) ? describeSection(data) : describe(data, secret)

/** Suggests how to write a value of the wrong type, or returns ''. It does not repeat a secret. */
function correction(data: unknown, schema: Schema, secret: boolean): string {
  const hint = rewritten(data, schema, secret) || (secret ? '' : inObject(data, schema))
  if (typeof data !== 'string' || isConnectionString(data) || secret) return hint
  const text = foundText(data, schema, secret)
  const isQuotedInFull = text.startsWith('"') && withoutCredentials(data) === data
  return isQuotedInFull ? hint : ''
}

/** Returns the message for a value that is none of the allowed alternatives. The message lists the alternatives. */
function unionMessage(schema: Schema, data: unknown, secret: boolean): string {
  const allowed = typeOf(schema)
  const words = [schema, ...(schema.anyOf ?? schema.oneOf ?? [])].flatMap(
    (branch) => branch.enum ?? branch.const ?? [],
  )
  const near = typeof data === 'string' ? wordFor(data, words.map(String)) : ''
  return `${foundText(data, schema, secret)} is not allowed. Expected ${allowed}.${near || correction(data, schema, secret)}`
}

/**
 * Returns the message for a missing required option. For a secret, the message adds that a variable may be unset. The
 * user could easily overlook that cause, because a config with `secret: process.env.SECRET` looks complete.
 */
function missingOption(name: string, section: Schema): string {
  const missing = `missing required option "${name}"`
  const { 'x-secret': isSecret, 'x-env': variable } = section.properties?.[name] ?? {}
  if (isSecret !== true || variable === undefined) return missing
  return `${missing}. If the config takes it from a variable, that variable is not set. ${variable} also sets it`
}

function unknownOption(name: string, keys: readonly string[], knownNames: readonly string[]): string {
  const near = placeElsewhere(name, keys) || didYouMean(name, knownNames)
  const all =
    near === '' && knownNames.length > 0 && knownNames.length <= 16
      ? ` Expected ${listed(knownNames)}.`
      : near
  // YAML takes `secret:abc`, without a space, for a name.
  return `unknown option ${quote(name.replace(/([:=]).+/s, '$1…'))}.${all}`
}

/** Returns the name of the unknown option that an error is about, or undefined for any other kind of error. */
function extraKey(error: ErrorObject): string | undefined {
  const { additionalProperty, unevaluatedProperty } = error.params as Record<string, string | undefined>
  return additionalProperty ?? unevaluatedProperty
}

/** Splits a JSON Pointer: `/storage/fsync` becomes `['storage', 'fsync']`. */
const pointerKeys = (pointer: string) =>
  pointer
    .split('/')
    .slice(1)
    .map((key) => key.replaceAll('~1', '/').replaceAll('~0', '~'))

/** Joins keys to a path for a message, such as `members.n1` or `hosts[0].name`. */
export function written(keys: readonly string[]): string {
  return keys.reduce(
    (path, key) => (/^\d+$/.test(key) ? `${path}[${key}]` : path === '' ? key : `${path}.${key}`),
    '',
  )
}
