/** Finds the parts of a valid definition that have no effect. They are not refused, because published plugins may have them. */
import type { AnyDefinition } from './definition.ts'
import { CORE_FLAGS } from './definition-checks.ts'
import { KEYWORDS } from './operations/operation-definition.ts'
import { takesTurn } from './operations/operation-order.ts'
import type { Fields } from './operations/input-fields.ts'

/** One message for each such part, which begins with its path. */
export function* definitionWarnings({
  records = [],
  operations = {},
  commands = [],
}: AnyDefinition): Generator<string> {
  for (const [at, kind] of records.entries())
    yield* unknownFields(`records[${at}]`, kind, ['prefix', 'matches'])
  for (const [name, operation] of Object.entries(operations)) {
    if (operation.order !== undefined && !takesTurn(operation))
      yield `operations.${name}.order is ignored: it needs effect: 'write', without stream, timeoutMs or passes: 'all'`
    yield* unknownInItems(`operations.${name}.input`, operation.input)
  }
  for (const [at, { options = {} }] of commands.entries())
    for (const name of Object.keys(options).filter((option) => CORE_FLAGS.includes(option)))
      yield `commands[${at}].options.${name} is ignored: --${name} is a global flag, so the command never gets its value`
}

function* unknownInItems(path: string, fields: Fields = {}): Generator<string> {
  for (const [name, field] of Object.entries(fields)) {
    if (field.type !== 'array') continue
    const { items } = field
    const at = `${path}.${name}.items`
    if (items.type === 'object') yield* unknownInItems(`${at}.fields`, items.fields)
    else yield* unknownFields(at, items, ['type', 'description', ...KEYWORDS[items.type]])
  }
}

const unknownFields = (path: string, record: object, knownFields: readonly string[]): string[] =>
  Object.keys(record)
    .filter((name) => !knownFields.includes(name))
    .map((name) => `${path}.${name} is ignored by the store: expected one of ${knownFields.join(', ')}`)
