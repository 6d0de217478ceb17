/**
 * Keeps secrets out of the log, by making redacted copies of the fields of a line. There are three rules:
 *
 * - In every text, `boundMessage` hides credentials, such as the password of a URL.
 * - A field whose name indicates a value of the store, a token or a secret is redacted at any depth.
 * - A "foreign" error, which is any but a `ConcordError`, keeps only its name, message, code, stack and causes. The other
 *   rules are not enough for it: an error of an HTTP client may hold its whole request, under names that nobody can foresee.
 *   The exception is an error for which the application has a serializer. It stays "whole", so only they apply.
 */
import { isNativeError } from 'node:util/types'
import { stdSerializers } from 'pino'
import { boundMessage } from '../../core/base/quote.ts'
import { ConcordError } from '../../core/errors.ts'
import { isPlainObject } from '../config/load/layers.ts'

const REDACTED = '[redacted]'
const DEPTH = 8
const SECRET_NAME =
  /^(?:value|previous|current|expected|body|cookie|_header)$|token|secret|passw|passphrase|authorization|credential|(?:private|api)[-_]?key/i
/** What a foreign error keeps. `errors` has the causes of an `AggregateError`. */
const KEPT = ['name', 'message', 'code', 'stack', 'cause', 'errors']
/** The most objects that are copied for one foreign error and its causes. */
const MAX_CAUSES = 16

/** The objects that contain the current field, outermost first. */
type Path = readonly object[]
/** What becomes of a foreign error. */
type ErrorForm = 'whole' | 'reduced'

/** Also true for an error of another realm, such as a `vm` context. */
export const isError = (field: unknown): field is Error => field instanceof Error || isNativeError(field)

/**
 * Returns a redacted copy of the fields of a line.
 *
 * @param whole the names of the fields in which errors stay whole.
 */
export const redact = (fields: object, whole: readonly string[] = []): Record<string, unknown> =>
  // Code can throw anything, so `err` counts as an error even if it is a plain object with one of an error's fields.
  copyFields(fields, (field, name) =>
    name === 'err' && !whole.includes(name) && !isPlainData(field)
      ? reduced(field, [fields], new Set())
      : redactField(field, whole.includes(name) ? 'whole' : 'reduced', [fields]),
  )

const isPlainData = (field: unknown): boolean => isPlainObject(field) && !KEPT.some((name) => name in field)

export function redactField(field: unknown, errors: ErrorForm, path: Path = []): unknown {
  if (typeof field === 'string') return boundMessage(field)
  if (typeof field !== 'object' || field === null || field instanceof Date) return field
  if (path.length >= DEPTH || path.includes(field)) return REDACTED
  if (ArrayBuffer.isView(field) || field instanceof Map || field instanceof Set) return REDACTED
  const inner = (child: unknown): unknown => redactField(child, errors, [...path, field])
  if (!isError(field)) return Array.isArray(field) ? field.map(inner) : copyFields(field, inner)
  if (errors === 'whole' || ConcordError.is(field)) return copyError(field, inner)
  return reduced(field, path, new Set())
}

function copyFields(
  fields: object,
  inner: (field: unknown, name: string) => unknown,
): Record<string, unknown> {
  const copy: Record<string, unknown> = {}
  for (const [name, field] of Object.entries(fields))
    copy[name] = SECRET_NAME.test(name) ? REDACTED : inner(field, name)
  return copy
}

/** Makes a copy that is still an error of the same class, because serializers and formatters look for errors. */
function copyError(error: Error, inner: (field: unknown) => unknown): Error {
  const copy = Object.create(Object.getPrototypeOf(error) as object) as Error
  // Inherited fields are copied too, because the getters of a class such as DOMException work only on the original.
  const enumerable = new Set<string | symbol>()
  for (const name in error) enumerable.add(name)
  for (const name of new Set(['name', 'message', 'stack', ...Reflect.ownKeys(error), ...enumerable])) {
    const isSecret = typeof name === 'string' && SECRET_NAME.test(name)
    const value = isSecret ? REDACTED : inner(Reflect.get(error, name))
    Object.defineProperty(copy, name, {
      value,
      enumerable: enumerable.has(name),
      writable: true,
      configurable: true,
    })
  }
  return copy
}

/**
 * Reduces a foreign error, or one of its causes, to the fields in `KEPT`.
 *
 * @param seen what has been copied for this error so far. It ends cycles, and bounds the size of the copy.
 */
function reduced(error: unknown, path: Path, seen: Set<object>): unknown {
  if (typeof error !== 'object' || error === null) return redactField(error, 'reduced')
  if (path.length >= DEPTH || seen.has(error) || seen.size >= MAX_CAUSES) return REDACTED
  seen.add(error)
  if (ConcordError.is(error)) return redactField(error, 'reduced', path)
  const inner = (child: unknown): unknown => reduced(child, [...path, error], seen)
  if (Array.isArray(error)) return error.slice(0, MAX_CAUSES).map(inner)
  const fields = Object.fromEntries(KEPT.map((name) => [name, inner(Reflect.get(error, name))]))
  if (!isError(error)) return fields
  // The copy does not inherit from the error's class, whose getters and `toJSON` may need the fields that are left out. It
  // keeps `constructor`, from which pino takes the `type`. pino lists `errors` by itself, so that is not enumerable.
  const copy = Object.create(Error.prototype, {
    constructor: { value: error.constructor },
    errors: { writable: true },
    toJSON: { value: serialized },
  }) as Error
  return Object.assign(copy, fields)
}

/** pino serializes only the field `err`. As `toJSON`, this gives the same format to an error in any other field. */
function serialized(this: Error): object {
  return stdSerializers.err(this)
}
