// Describes the methods whose type is derived from an operation (`MethodOf`), and so is not written in the source.

import type { Operation } from '../../engine/plugin.ts'
import type { Source } from './declarations.ts'
import type { Field } from './fields.ts'

/** The operations of one plugin, by their names. */
export type Operations = Readonly<Record<string, Pick<Operation, 'input' | 'summary'>>>

export function inputOf(source: Source, { input = {} }: Operations[string]): Field[] {
  return Object.entries(input).map(([name, field]) => {
    const standard = 'default' in field ? field.default : undefined
    const description = (field.description ?? name).replace(/^./, (first) => first.toUpperCase())
    const bounds = 'minimum' in field && 'maximum' in field ? `, ${field.minimum} to ${field.maximum}` : ''
    const docstring = `${description}${bounds}.${standard === undefined ? '' : ` Default \`${JSON.stringify(standard)}\`.`}`
    return {
      name,
      isOptional: field.optional === true || standard !== undefined,
      type: '',
      source,
      docstring,
    }
  })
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
