// Lists the fields of a type, wherever they are declared: in the type itself, in its bases, or in the parts of an
// intersection. A reader then finds all options of a method in one list.

import type { TSInterfaceHeritage, TSSignature, TSType } from 'oxc-parser'
import type { Declaration, Source } from './declarations.ts'
import { hasHeading, keepsItsName } from './types.ts'

export interface Field {
  readonly name: string
  readonly isOptional: boolean
  readonly type: string
  /** The file in which the names in `type` are valid. */
  readonly source: Source
  readonly docstring: string
}

/** A field, an included type with a heading of its own (such as `WriteOptions`), or code that lists no fields. */
export type Part = Field | Declaration | { readonly name: string }

export const isField = (part: Part): part is Field => 'isOptional' in part

export function partsOf(source: Source, type: TSType | TSInterfaceHeritage): Part[] {
  if (type.type === 'TSTypeLiteral') return fieldsIn(source, type.members)
  if (type.type === 'TSUnionType' && source.code(type).endsWith(' | undefined'))
    return partsOf(source, type.types[0]!)
  if (type.type === 'TSIntersectionType') {
    const partsOrCode = (inner: TSType): Part[] => {
      const parts = partsOf(source, inner)
      return parts.length > 0 ? parts : [{ name: source.code(inner) }]
    }
    return distinct(type.types.flatMap(partsOrCode))
  }
  if (type.type !== 'TSTypeReference' && type.type !== 'TSInterfaceHeritage') return []

  const name = source.code('typeName' in type ? type.typeName : type.expression)
  const [inner, keys] = type.typeArguments?.params ?? []
  if (name === 'Only' || name === 'Required')
    return partsOf(source, inner!).map((part) => ({ ...part, isOptional: name === 'Only' }))
  if (name === 'Pick' || name === 'Omit') {
    const isNamed = (part: Part): boolean => source.code(keys!).includes(`'${part.name}'`)
    const parts = distinct(partsOf(source, inner!).flatMap((part) => opened(part, isNamed)))
    return parts.filter((part) => isNamed(part) === (name === 'Pick'))
  }
  const declaration = source.find(name)
  if (declaration !== undefined && hasHeading(name)) return [declaration]
  return declaration === undefined || keepsItsName(name) ? [] : declaredParts(declaration)
}

/** Replaces an included type by its own parts, if a field that `Pick` or `Omit` names is among them. */
function opened(part: Part, isNamed: (part: Part) => boolean): Part[] {
  const inside = 'node' in part ? declaredParts(part).flatMap((one) => opened(one, isNamed)) : []
  // The docstrings stand under the heading of the type.
  return inside.some(isNamed) ? inside.map((one) => ({ ...one, docstring: '' })) : [part]
}

export function declaredParts({ source, node }: Declaration): Part[] {
  if (node.type === 'TSTypeAliasDeclaration') return partsOf(source, node.typeAnnotation)
  return distinct([
    ...fieldsIn(source, node.body.body),
    ...node.extends.flatMap((base) => partsOf(source, base)),
  ])
}

function fieldsIn(source: Source, members: readonly TSSignature[]): Field[] {
  return members
    .filter((member) => member.type === 'TSPropertySignature')
    .map((member) => ({
      name: source.code(member.key),
      isOptional: member.optional,
      type: source.code(member).replace(/^.*?: /, ''),
      source,
      docstring: source.docstring(member),
    }))
}

/** A field overrides a later one with the same name, which is that of a base. */
const distinct = (parts: readonly Part[]): Part[] =>
  parts.filter(({ name }, at) => parts.findIndex((part) => part.name === name) === at)

/** Such as `{ key, ttl? } & WriteOptions`. */
export function outline(parts: readonly Part[]): string {
  const fields = parts.filter(isField).map(({ name, isOptional }) => (isOptional ? `${name}?` : name))
  const others = parts.filter((part) => !isField(part)).map(({ name }) => name)
  return (fields.length === 0 ? others : [`{ ${fields.join(', ')} }`, ...others]).join(' & ')
}

/** A name, with a simple type argument as in `Entry<T>`, or with a field as in `Change['type']`. */
const TYPE_NAME = /\b([A-Z]\w+)(?:<(?:[A-Z]|Meta|[a-z]+)>)?(?:\['(\w+)'\])?(?=(\[\])?)/g

/** Replaces the types in `code` that the page does not describe, by the names of their fields or by their definition. */
export function spelledOut(source: Source, code: string): string {
  return code.replaceAll(TYPE_NAME, (text, name: string, key?: string, brackets?: string) => {
    const declaration = keepsItsName(name) ? undefined : source.find(name)
    if (declaration === undefined) return text
    const { source: home, node } = declaration
    const parts = declaredParts(declaration)
    if (key !== undefined) return `(${parts.filter(isField).find((field) => field.name === key)!.type})`
    if (parts.length > 0 || node.type === 'TSInterfaceDeclaration') return outline(parts)
    const definition = spelledOut(home, home.code(node.typeAnnotation))
    return brackets === undefined ? definition : `(${definition})`
  })
}
