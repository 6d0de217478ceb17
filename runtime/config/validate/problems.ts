/**
 * Messages for the problems of a config: where, what was found, what was expected, what was probably meant. They
 * replace those of ajv, which knows neither the layers nor similar names.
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
import { didYouMean } from '../../../core/base/hints.ts'
import { quote } from '../../../core/base/quote.ts'

export interface Problem {
  /** Where to look: `storage.fsync`, `env.production.storage.fsync`, `CONCORD_STORAGE_FSYNC (storage.fsync)`. */
  readonly path: string
  readonly message: string
}

const unsetProblems = new WeakSet<Problem>()

/** Marks a problem that a variable would solve: an option is missing, or a secret is empty. */
export function asUnset(problem: Problem): Problem {
  unsetProblems.add(problem)
  return problem
}

/** Whether the config of this error may be valid where its variables are set. */
export function lacksOnlyVariables({ details }: ConcordError): boolean {
  const problems = details?.['problems'] as readonly Problem[] | undefined
  return problems?.every((problem) => unsetProblems.has(problem)) === true
}

/** Whether ajv reports a missing option, or a secret such as `process.env.SECRET ?? ''`. */
export const isUnset = ({ keyword, data, parentSchema, instancePath }: ErrorObject): boolean =>
  keyword === 'required' ||
  (data === '' && (parentSchema?.['x-secret'] === true || looksSecret(pointerKeys(instancePath))))

/** A message lists no more problems than this; `details.problems` has all. */
const MAX_LISTED = 40

/** One error for all problems. `where` is the file, or a description of the object. */
export function invalid(where: string, problems: readonly Problem[]): ConcordError {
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

/** Each problem once, in the order found. */
export function distinct(problems: readonly Problem[]): Problem[] {
  const byText = new Map(problems.map((problem) => [`${problem.path}\n${problem.message}`, problem]))
  return [...byText.values()]
}

/** The path as the user wrote it: with the section of the mode, or the variable, that set the value. */
export function placeOf(path: string, layer: Layer | undefined): string {
  if (layer === undefined || layer === 'default' || layer === 'config') return path
  return layer.startsWith('env.') ? (path === '' ? layer : `${layer}.${path}`) : `${layer} (${path})`
}

/** Describes a value briefly, and never reveals a secret. */
export function describe(value: unknown, secret = false): string {
  if (typeof value === 'string') {
    if (secret) return `a secret of ${value.length} characters`
    if (isConnectionString(value)) return 'a connection string'
    return JSON.stringify(value.length > 60 ? `${value.slice(0, 57)}...` : value)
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

/**
 * Converts the errors of ajv.
 *
 * @param secrets the places in the validated object whose values must not be quoted.
 * @param prefix the path of the validated object in the config.
 * @param plugins names of plugins, which are unknown options at the top of a config.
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
    const extra = extraKey(error)
    const path = keys.join('.')
    const layer = sourceOf(sources, extra === undefined ? path : [...keys, extra].join('.'))
    const problem = { path: placeOf(written(keys), layer), message: messageOf(error, keys, plugins, secret) }
    return isUnset(error) ? asUnset(problem) : problem
  })
}

/**
 * Reduces the errors of one value to those that say most: of an instance, such as a logger, one for all of its fields;
 * of an option that has a list of words, the one with the list; of a union that did not match, those of its object
 * branch when an object was given, otherwise a single one for the whole union.
 */
export function withoutNoise(errors: readonly ErrorObject[]): ErrorObject[] {
  const hasWords = new Set(
    errors.filter(({ keyword }) => keyword === 'enum').map((error) => error.instancePath),
  )
  const instances = new Set<string>()
  let kept = errors.filter((error) => {
    const { keyword, instancePath } = error
    if (keyword === 'if' || (keyword === 'type' && hasWords.has(instancePath))) return false
    if (extraKey(error) === undefined || isPlainObject(error.data)) return true
    const isFirst = !instances.has(instancePath)
    instances.add(instancePath)
    return isFirst
  })
  for (const union of errors.filter(({ keyword }) => keyword === 'anyOf' || keyword === 'oneOf')) {
    const inside = (error: ErrorObject) =>
      error !== union &&
      error.schemaPath !== union.schemaPath &&
      (error.instancePath === union.instancePath || error.instancePath.startsWith(`${union.instancePath}/`))
    const mismatch = ({ keyword, instancePath }: ErrorObject) =>
      instancePath === union.instancePath && ['type', 'const', 'enum'].includes(keyword)
    const telling = kept.filter((error) => inside(error) && !mismatch(error))
    const isObject = typeof union.data === 'object' && union.data !== null
    kept =
      isObject && telling.length > 0
        ? kept.filter((error) => error !== union && !(inside(error) && mismatch(error)))
        : kept.filter((error) => !inside(error))
  }
  return kept
}

/** Fields of a config besides the options of core; they are checked elsewhere, as `log.logger` is. */
const BESIDE_CORE = ['plugins', 'use', 'env']

function messageOf(
  error: ErrorObject,
  keys: readonly string[],
  plugins: readonly string[],
  secret: boolean,
): string {
  const schema = (error.parentSchema ?? {}) as Schema
  const params = error.params as Record<string, unknown>
  const found = describe(error.data, secret)
  const unit = schema['x-unit'] === undefined ? '' : ` ${schema['x-unit']}`
  const expected = (what: string) => `expected ${what}, found ${found}`
  const limit = String(params['limit'])
  const counted = (edge: string, [one, many]: readonly [string, string], count: number) =>
    `expected ${edge} ${limit} ${limit === '1' ? one : many}, found ${count}`
  switch (error.keyword) {
    case 'type':
      return `${expected(typeOf({ type: params['type'] as string[] }) + (unit && ` (${unit.trim()})`))}.${correction(error.data, schema, secret)}`
    case 'enum':
    case 'const':
      return unionMessage(schema, error.data, secret)
    case 'anyOf':
    case 'oneOf':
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
      return `${error.message ?? `does not satisfy "${error.keyword}"`}, found ${found}`
  }
}

/** How to write a value of the wrong type. It does not repeat a secret. */
const correction = (data: unknown, schema: Schema, secret: boolean): string =>
  rewritten(data, schema, secret) || (secret ? '' : inObject(data, schema))

function unionMessage(schema: Schema, data: unknown, secret: boolean): string {
  const allowed = typeOf(schema)
  const words = [schema, ...(schema.anyOf ?? schema.oneOf ?? [])].flatMap(
    (one) => one.enum ?? one.const ?? [],
  )
  const near = typeof data === 'string' ? wordFor(data, words.map(String)) : ''
  return `${describe(data, secret)} is not allowed. Expected ${allowed}.${near || correction(data, schema, secret)}`
}

/** A secret usually comes from `process.env`, so the config that lacks it looks complete. */
function missingOption(name: string, section: Schema): string {
  const missing = `missing required option "${name}"`
  const { 'x-secret': isSecret, 'x-env': variable } = section.properties?.[name] ?? {}
  if (isSecret !== true || variable === undefined) return missing
  return `${missing}. If the config takes it from a variable, that variable is not set. ${variable} also sets it`
}

function unknownOption(name: string, keys: readonly string[], known: readonly string[]): string {
  const near = placeElsewhere(name, keys) || didYouMean(name, known)
  const all = near === '' && known.length > 0 && known.length <= 16 ? ` Expected ${listed(known)}.` : near
  return `unknown option ${quote(name)}.${all}`
}

function extraKey(error: ErrorObject): string | undefined {
  const { additionalProperty, unevaluatedProperty } = error.params as Record<string, string | undefined>
  return additionalProperty ?? unevaluatedProperty
}

const pointerKeys = (pointer: string) =>
  pointer
    .split('/')
    .slice(1)
    .map((key) => key.replaceAll('~1', '/').replaceAll('~0', '~'))

/** `members.n1`, `hosts[0].name`. */
export function written(keys: readonly string[]): string {
  return keys.reduce(
    (path, key) => (/^\d+$/.test(key) ? `${path}[${key}]` : path === '' ? key : `${path}.${key}`),
    '',
  )
}
