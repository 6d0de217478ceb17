// Collects the methods that an interface gives its receiver, with their signatures, options and docstrings.

import type { Function as FunctionNode, ParamPattern, TSSignature, TSType } from 'oxc-parser'
import { type Declaration, type Member, type Source, ownMembers } from './declarations.ts'
import { type Field, isField, outline, partsOf, spelledOut } from './fields.ts'
import { type Operations, inputOf, resultOf } from './operations.ts'
import { isObvious, keepsItsName } from './types.ts'

export interface Method {
  /** As a user calls it: `db.locks.list`. */
  readonly path: string
  /** One for each overload. */
  readonly signatures: readonly string[]
  readonly docstring: string
  /** The fields of all its parameters. */
  readonly options: readonly Field[]
  /** The docstrings of the types of its parameters. */
  readonly notes: readonly string[]
}

export const isMethod = ({ nodes }: Member): boolean => nodes[0]!.type === 'TSMethodSignature'

export function methodOf(
  path: string,
  source: Source,
  nodes: readonly (TSSignature | FunctionNode)[],
  docstring = nodes.map((node) => source.docstring(node)).join('\n\n'),
): Method {
  if (docstring.trim() === '') throw new Error(`${path} has no docstring`)
  const calls = nodes.filter((node) => 'params' in node)
  if (calls.length === 0)
    return {
      path,
      signatures: [spelledOut(source, source.code(nodes[0]!))],
      docstring,
      options: [],
      notes: [],
    }

  // Of overloads that differ only in the names of their types, the last one is the most general.
  const untyped = (parameter: ParamPattern): string => source.code(parameter).replace(/\??: [A-Z].*/, '')
  const overloads = [...new Map(calls.map((node) => [node.params.map(untyped).join(), node])).values()]
  const signatures = overloads.map(({ params, returnType }) => {
    const parameters = params.map((one) => parameterCode(source, one)).join(', ')
    return `${path.split('.').at(-1)}(${parameters}): ${spelledOut(source, source.code(returnType!.typeAnnotation))}`
  })
  const types = overloads.flatMap(({ params }) => params.flatMap((one) => typeOf(one) ?? []))
  const options = types.flatMap((type) => partsOf(source, type)).filter(isField)
  const names = types.flatMap((type) => source.code(type).split(' & ')).filter((name) => !keepsItsName(name))
  return {
    path,
    signatures,
    docstring,
    options,
    notes: names.flatMap((name) => source.find(name)?.docstring ?? []),
  }
}

function typeOf(parameter: ParamPattern): TSType | undefined {
  const binding = parameter.type === 'AssignmentPattern' ? parameter.left : parameter
  return 'typeAnnotation' in binding ? binding.typeAnnotation?.typeAnnotation : undefined
}

function parameterCode(source: Source, parameter: ParamPattern): string {
  const [name = ''] = source.code(parameter).split(':', 1)
  const type = typeOf(parameter)!
  if (isObvious(source.code(type))) return name
  // A field whose type is a sentence exists only so that the compiler refuses it.
  const parts = partsOf(source, type).filter((part) => !isField(part) || !part.type.endsWith(".'"))
  return `${name}: ${outline(parts) || spelledOut(source, source.code(type))}`
}

/** An exported function. */
export function functionOf(source: Source, name: string): Method {
  for (const statement of source.statements) {
    const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : undefined
    if (node?.type === 'FunctionDeclaration' && node.id?.name === name)
      return methodOf(name, source, [node], source.docstring(statement))
  }
  throw new Error(`${source.file} exports no function ${name}`)
}

/** What a plugin adds to the store: inherited methods too, and those of groups such as `db.locks`. */
export function addedMethods(receiver: string, declaration: Declaration, operations: Operations): Method[] {
  const { source, node } = declaration
  const bases = node.type === 'TSInterfaceDeclaration' ? node.extends : []
  return [
    ...ownMembers(declaration).flatMap((member) => methodsAt(receiver, member, operations)),
    ...bases.flatMap((base) => addedMethods(receiver, source.find(source.code(base))!, operations)),
  ]
}

function methodsAt(receiver: string, { name, source, nodes }: Member, operations: Operations): Method[] {
  if (name === '') return [methodOf(receiver, source, nodes)]
  const path = `${receiver}.${name}`
  const node = nodes[0]!
  if (node.type !== 'TSPropertySignature') return [methodOf(path, source, nodes)]
  const type = node.typeAnnotation!.typeAnnotation
  if (type.type === 'TSTypeLiteral')
    return source.members(type.members).flatMap((member) => methodsAt(path, member, operations))
  const [, constant] = /^MethodOf<typeof (\w+)>$/.exec(source.code(type)) ?? []
  if (constant === undefined) return addedMethods(path, source.find(source.code(type))!, operations)

  // The method's input is declared as data.
  const options = inputOf(source, operations[path.slice('db.'.length)]!)
  const input = `input${options.every(({ isOptional }) => isOptional) ? '?' : ''}: ${outline(options)} & OperationOptions`
  const signature = `${name}(${input}): ${spelledOut(source, resultOf(source, constant))}`
  return [{ path, signatures: [signature], docstring: source.docstring(node), options, notes: [] }]
}
