/**
 * Compiles the JSON Schemas of HTTP routes. The plugin `http` validates requests with the result, and
 * `pluginConformance` reports the schemas that the plugin would refuse. The caller passes ajv in, because every process
 * loads engine/helpers/, and most of them need no ajv.
 */
import type { Ajv2020, Format, Options, ValidateFunction } from 'ajv/dist/2020.js'
import { messageOf } from '../../core/errors.ts'

type Schema = Readonly<Record<string, unknown>>

/** The parts of a request that are validated. The schemas of headers and responses are only documentation. */
const PARTS = ['params', 'query', 'body'] as const
export type RequestPart = (typeof PARTS)[number]

const DATE = /^\d{4}-\d\d-\d\d$/
const DATE_TIME =
  /^(\d{4}-\d\d-\d\d)T([01]\d|2[0-3]):[0-5]\d:([0-5]\d|60)(\.\d+)?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)$/i

/** Whether the date exists: `Date` takes the 30th of February for the 1st or 2nd of March. */
function isDate(text: string): boolean {
  if (!DATE.test(text)) return false
  const date = new Date(`${text}T00:00:00Z`)
  return !Number.isNaN(date.getTime()) && date.toISOString().startsWith(text)
}

const isInteger = (bits: number) => (number: number) =>
  Number.isInteger(number) && Math.abs(number) <= 2 ** (bits - 1)

/**
 * What `format` means in the schemas of routes: the formats that are checked, and those that only describe a value.
 */
const FORMATS: Readonly<Record<string, Format>> = {
  date: isDate,
  'date-time': (text: string) => isDate(DATE_TIME.exec(text)?.[1] ?? ''),
  email: /^[^\s@]+@[^\s@]+$/,
  hostname: /^(?=.{1,253}$)[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$/i,
  uri: (text: string) => /^[a-z][a-z0-9+.-]*:/i.test(text) && URL.canParse(text),
  uuid: /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i,
  int32: { type: 'number', validate: isInteger(32) },
  int64: { type: 'number', validate: isInteger(64) },
  // These formats are annotations: every value passes.
  float: true,
  double: true,
  byte: true,
  binary: true,
  password: true,
}

const RULES = {
  // OpenAPI keywords that only annotate a schema.
  keywords: ['example', 'externalDocs', 'xml'],
  strict: true,
  strictTypes: false,
  allErrors: false,
  discriminator: false,
  logger: false,
  // Needed to list the known names in the error for an unknown one.
  verbose: true,
} satisfies Options

/** Throws if the schema cannot be used, such as one with an unknown format. */
type Compile = (part: RequestPart, schema: Schema) => ValidateFunction

/** @param addresses the checks of `node:net`, which engine/ cannot import. A caller that validates nothing passes `true`. */
export function schemaCompiler(Ajv: typeof Ajv2020, addresses: Record<'ipv4' | 'ipv6', Format>): Compile {
  const rules = { ...RULES, formats: { ...FORMATS, ...addresses } }
  // In a path and a query every value is text, and is converted. Types in a body are not converted.
  const [exact, fromText] = [new Ajv(rules), new Ajv({ ...rules, coerceTypes: true })]
  // Ajv keeps all that it has compiled, and each start of a node has new objects for the same schemas. So a schema is
  // looked up by its text.
  const compiled = new Map<string, ValidateFunction>()
  return (part, schema) => {
    const text = JSON.stringify(schema)
    const [ajv, key] = part === 'body' ? [exact, text] : [fromText, `text ${text}`]
    // Make the extensions of OpenAPI known, such as `x-order`, because strict mode refuses unknown keywords.
    for (const [, name] of text.matchAll(/"(x-[\w-]+)":/g))
      if (ajv.getKeyword(name!) === false) ajv.addKeyword({ keyword: name! })
    return compiled.getOrInsertComputed(key, () => ajv.compile(schema))
  }
}

/** Lists the schemas of a route that cannot be used, each with the reason. */
export function* schemaProblems(
  compile: Compile,
  route: { readonly [Part in RequestPart]?: Schema | undefined },
): Generator<[part: RequestPart, why: string]> {
  for (const part of PARTS) {
    try {
      if (route[part] !== undefined) compile(part, route[part])
    } catch (error) {
      yield [part, messageOf(error)]
    }
  }
}
