import { createHash } from 'node:crypto'

type PathSegment = PropertyKey | { readonly key: unknown }

interface Result {
  readonly issues?:
    | readonly { readonly message: string; readonly path?: readonly PathSegment[] | undefined }[]
    | undefined
}

/** What this plugin uses of a Standard Schema (https://standardschema.dev). */
export interface Schema {
  readonly '~standard': {
    readonly validate: (value: unknown) => Result | Promise<Result>
    readonly jsonSchema?: { readonly input: (options: { readonly target: 'draft-2020-12' }) => unknown }
  }
}

/** Undefined if the schema has answered with a promise, for which a slice cannot wait. */
function resultOf(schema: Schema, value: unknown): Result | undefined {
  const result = schema['~standard'].validate(value)
  if (!('then' in result)) return result
  result.then(undefined, () => {})
  return undefined
}

/** The standard has no flag for this. It misses a schema that is asynchronous only for some values. */
export const isAsynchronous = (schema: Schema) => resultOf(schema, null) === undefined

function segmentText(segment: PathSegment): string {
  const key = typeof segment === 'object' ? segment.key : segment
  return typeof key === 'number' ? `[${key}]` : `.${typeof key === 'string' ? key : '?'}`
}

/** The first three problems of a value, such as `value.tags[1]: expected string`; undefined if it is valid. */
export function problemOf(schema: Schema, value: unknown): string | undefined {
  const result = resultOf(schema, value)
  if (result === undefined) return 'the schema has returned a promise; it must be synchronous, and not throw'
  if (result.issues === undefined) return undefined
  const problems = result.issues
    .slice(0, 3)
    .map(({ path = [], message }) => `value${path.map(segmentText).join('')}: ${message}`)
  return problems.join('; ').slice(0, 1000).toWellFormed()
}

/** Defaults may be computed, and descriptions change no rule. */
const withoutAnnotations = (name: string, value: unknown) =>
  name === 'default' || (name === 'description' && typeof value === 'string') ? undefined : value

/** A hash of the schema as JSON Schema; empty if its library cannot express it so. */
export function fingerprintOf(schema: Schema): string {
  try {
    const options = { target: 'draft-2020-12', libraryOptions: { unrepresentable: 'any' } } as const
    const json = schema['~standard'].jsonSchema?.input(options)
    if (json === undefined) return ''
    return createHash('sha256').update(JSON.stringify(json, withoutAnnotations)).digest('hex').slice(0, 16)
  } catch {
    return ''
  }
}
