/**
 * Compiles the JSON Schemas of HTTP routes. The plugin `http` validates requests with the result, and
 * `pluginConformance` reports the schemas that the plugin would refuse. The caller passes ajv in, because every process
 * loads core/base/, and most of them need no ajv.
 */
import type { Format } from 'ajv'
import type { Ajv2020, ValidateFunction } from 'ajv/dist/2020.js'
import { messageOf } from '../errors.ts'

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

const isInteger = (bits: number) => (found: number) =>
  Number.isInteger(found) && Math.abs(found) <= 2 ** (bits - 1)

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

/** OpenAPI keywords that only annotate a schema. */
const ANNOTATIONS = ['example', 'externalDocs', 'xml']

const RULES = {
  keywords: ANNOTATIONS,
  strict: true,
  strictTypes: false,
  allErrors: false,
  discriminator: false,
  logger: false,
  // Needed to list the known names in the error for an unknown one.
  verbose: true,
} as const

export class RouteSchemas {
  /** Types in bodies are not converted. */
  readonly #exact: Ajv2020
  /** In a path and a query every value is text, and is converted. */
  readonly #fromText: Ajv2020
  readonly #extensions = new Set<string>()
  /** By the text of the schema: Ajv keeps all that it has compiled, and each start of a node has new objects for the same schemas. */
  readonly #compiled = new Map<string, ValidateFunction>()

  /** @param addresses the checks of `node:net`, which core/ cannot import. A caller that validates nothing passes `true`. */
  constructor(Ajv: typeof Ajv2020, addresses: Readonly<Record<'ipv4' | 'ipv6', Format>>) {
    const rules = { ...RULES, formats: { ...FORMATS, ...addresses } }
    this.#exact = new Ajv(rules)
    this.#fromText = new Ajv({ ...rules, coerceTypes: true })
  }

  /** Throws if the schema cannot be used, such as one with an unknown format. */
  compile(part: RequestPart, schema: Schema): ValidateFunction {
    const text = JSON.stringify(schema)
    const [ajv, key] = part === 'body' ? [this.#exact, text] : [this.#fromText, `text ${text}`]
    const known = this.#compiled.get(key)
    if (known !== undefined) return known
    // Make the extensions of OpenAPI known, such as `x-order`, because strict mode refuses unknown keywords.
    for (const [, name] of text.matchAll(/"(x-[\w-]+)":/g)) {
      if (this.#extensions.has(name!)) continue
      this.#extensions.add(name!)
      for (const one of [this.#exact, this.#fromText]) one.addKeyword(name!)
    }
    const validate = ajv.compile(schema)
    this.#compiled.set(key, validate)
    return validate
  }

  /** Lists the schemas of a route that cannot be used. */
  problemsOf(route: { readonly [Part in RequestPart]?: Schema | undefined }): {
    part: RequestPart
    why: string
  }[] {
    return PARTS.flatMap((part) => {
      try {
        if (route[part] !== undefined) this.compile(part, route[part])
        return []
      } catch (error) {
        return [{ part, why: messageOf(error) }]
      }
    })
  }
}
