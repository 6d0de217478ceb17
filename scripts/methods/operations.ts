// Describes the methods whose type is derived from an operation (`MethodOf`), and so is not written in the source.

import type { Operation } from '../../engine/plugin.ts'
import type { Source } from './declarations.ts'

/** The operations of one plugin, by their names. */
export type Operations = Readonly<Record<string, Pick<Operation, 'input' | 'summary'>>>

type Field = NonNullable<Operation['input']>[string]

const TYPES: Readonly<Record<string, string>> = {
  integer: 'number',
  duration: 'number',
  value: 'unknown',
  key: 'string',
}

function typeOf(field: { readonly type: string; readonly items?: { readonly type: string } }): string {
  return field.items === undefined ? (TYPES[field.type] ?? field.type) : `${typeOf(field.items)}[]`
}

const standardOf = (field: Field): unknown => ('default' in field ? field.default : undefined)

const isOptional = (field: Field): boolean => field.optional === true || standardOf(field) !== undefined

function factsOf(field: Field): string {
  const standard = standardOf(field)
  const bounds = 'minimum' in field && 'maximum' in field ? `; ${field.minimum} to ${field.maximum}` : ''
  return `${field.description}${bounds}.${standard === undefined ? '' : ` Default \`${JSON.stringify(standard)}\`.`}`
}

/** The parameter of the method as code, and its fields as a list. */
export function inputOf({ input = {} }: Operations[string]): { parameter: string; fields: string } {
  const fields = Object.entries(input).map(([name, field]) => ({
    field,
    code: `${name}${isOptional(field) ? '?' : ''}: ${typeOf(field)}`,
    item: `- \`${name}\`: ${factsOf(field)}`,
  }))
  const mark = fields.every(({ field }) => isOptional(field)) ? '?' : ''
  return {
    parameter: `input${mark}: { ${fields.map(({ code }) => code).join('; ')} } & OperationOptions`,
    fields: fields.map(({ item }) => item).join('\n'),
  }
}

/** The return type of `run` of the operation in this constant, or in the function of the same file that creates it. */
export function resultOf(source: Source, constant: string): string {
  const head = new RegExp(`^(?:export )?const ${constant} = (\\w*)`)
  const text =
    source.statements.map(({ start, end }) => source.text.slice(start, end)).find((one) => head.test(one)) ??
    ''
  const [, creator] = head.exec(text) ?? []
  const [, result] = /^ +async \*?run\(.*?\): (.+) \{$/m.exec(text) ?? []
  if (result !== undefined) return result.replace('AsyncGenerator', 'AsyncIterable')
  if (creator === undefined || creator === '' || creator === 'operation')
    throw new Error(`${source.file}: found no return type of run in the operation ${constant}`)
  return resultOf(source, creator)
}
