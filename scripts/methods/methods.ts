// Collects the methods that an interface gives its receiver, with their signatures and docstrings.

import type { Span } from 'oxc-parser'
import { type Declaration, type Member, type Source, ownMembers } from './declarations.ts'
import { type Operations, inputOf, resultOf } from './operations.ts'

export interface Overload {
  readonly signature: string
  /** '' if the overload before it has the docstring of both. */
  readonly docstring: string
}

export interface Method {
  /** As a user calls it: `db.locks.list`. */
  readonly path: string
  /** The file in which the names of its types are valid. */
  readonly source: Source
  readonly overloads: readonly Overload[]
}

export const isMethod = ({ nodes }: Member): boolean => nodes[0]!.type === 'TSMethodSignature'

export function methodOf(path: string, source: Source, nodes: readonly Span[], name = ''): Method {
  const overloads = nodes.map((node) => ({
    signature: name + source.code(node),
    docstring: source.docstring(node),
  }))
  if (overloads[0]!.docstring === '') throw new Error(`${path} has no docstring`)
  return { path, source, overloads }
}

/** An exported function, without its body. */
export function functionOf(source: Source, name: string): Method {
  for (const statement of source.statements) {
    const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : undefined
    if (node?.type !== 'FunctionDeclaration' || node.id?.name !== name) continue
    const signature = source.code({ start: node.id.start, end: node.returnType!.end })
    return { path: name, source, overloads: [{ signature, docstring: source.docstring(statement) }] }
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
  if (name === '') return [methodOf(receiver, source, nodes, receiver.split('.').at(-1))]
  const path = `${receiver}.${name}`
  const node = nodes[0]!
  if (node.type !== 'TSPropertySignature') return [methodOf(path, source, nodes)]
  const type = node.typeAnnotation!.typeAnnotation
  if (type.type === 'TSTypeLiteral')
    return source.members(type.members).flatMap((member) => methodsAt(path, member, operations))
  const [, constant] = /^MethodOf<typeof (\w+)>$/.exec(source.code(type)) ?? []
  if (constant === undefined) return addedMethods(path, source.find(source.code(type))!, operations)
  return [operationOf(path, source, source.docstring(node), resultOf(source, constant), operations)]
}

/** A method whose input is declared as data. */
function operationOf(
  path: string,
  source: Source,
  docstring: string,
  result: string,
  operations: Operations,
): Method {
  const { parameter, fields } = inputOf(operations[path.slice('db.'.length)]!)
  const signature = `${path.split('.').at(-1)}(${parameter}): ${result}`
  // The fields join the list of the docstring's tags, before its errors and examples.
  const at = docstring.search(/\n+(?:- Throws|```)|$/)
  const text = [docstring.slice(0, at), fields, docstring.slice(at).trim()].join('\n\n').trim()
  return { path, source, overloads: [{ signature, docstring: text }] }
}
