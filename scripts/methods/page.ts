// The text of docs/methods.md, from the declarations and docstrings of the public methods. `npm run schema` writes it.

import type { TSType } from 'oxc-parser'
import {
  type Declaration,
  type Member,
  type Read,
  type Source,
  markdown,
  ownMembers,
  sourcesOf,
} from './declarations.ts'
import { type Method, isMethod, methodOf } from './methods.ts'
import { type Section, pluginEntries, sectionsOf } from './sections.ts'

const INTRODUCTION = `# The store's methods

<!-- Generated from docstrings by \`npm run schema\`. -->

This page lists every method of the store. \`db\` stands for the store that \`open()\`, \`connect()\` or \`db.with()\` returns.
[The store's API](api.md) explains the main methods with examples.
Most methods take a [Key](#key), and [ReadOptions](#readoptions), [WriteOptions](#writeoptions) or [CallOptions](#calloptions).

Durations such as \`ttl\`, \`window\` and \`blockFor\` are in seconds. A duration in another unit has that unit in its name, such as \`timeoutMs\`.

Many methods need a plugin. Turn it on in the config of the node, for example with \`plugins: { coordination: true }\`.
The methods that begin with \`db.plugin(name)\` work only in the process and on the thread that runs [the node](#the-node).
`

/** So many signatures have these that the methods do not link to them. */
const COMMON_TYPES = ['Key', 'Value', 'Revision', 'CallOptions', 'ReadOptions', 'WriteOptions']

/** The types that other pages describe: those of the config, and of the contract of plugins. */
const ELSEWHERE = /^(?:Config|ConfigWith|Flag|Plugin|PluginName|ClientPlugin|ServiceOf|Log)$/

/** Where the docstring of engine/api/store.ts begins to address users. */
const COMMON_ERRORS = 'Methods that return promises'

/** A piece of code, and the file in which the names of its types are valid. */
interface Code {
  readonly source: Source
  readonly text: string
}

export async function methodsPage(read: Read): Promise<string> {
  const sources = sourcesOf(read)
  const sections = await sectionsOf(sources)
  const types = new Types(sections, sources('engine/plugin.ts'), pluginEntries(sources))
  const handles = types.all.filter((type) => handleMethods(type).length > 0)
  const contents = [...sections, { title: 'Handles', methods: handles.flatMap(handleMethods) }].map(
    ({ title, methods }) => {
      const links = methods.map(({ path }) => link(`\`${path.replace(/^db\./, '')}\``, path))
      return `| ${link(title, title)} | ${links.join(', ')} |`
    },
  )
  const parts = [
    INTRODUCTION,
    `| section | methods |\n|---|---|\n${contents.join('\n')}`,
    '## Errors of every call',
    commonErrors(read('engine/api/store.ts')),
    '[Errors](errors.md) describes every code.',
    ...sections.flatMap(({ title, introduction, methods, needs }) => [
      `## ${title}`,
      introduction,
      ...methods.flatMap((method) => methodSection(types, method, needs)),
    ]),
    '## Handles',
    'Some methods return a handle, which is an object with methods of its own, such as a lock. If a handle extends `AsyncDisposable`, you can declare it with `await using`, which closes it at the end of the block.',
    ...handles.flatMap((type) => [
      ...typeSection(types, type),
      ...handleMethods(type).flatMap((method) => methodSection(types, method)),
    ]),
    '## Types',
    'A field with `?` may be absent or `undefined`.',
    ...types.all.filter((type) => !handles.includes(type)).flatMap((type) => typeSection(types, type)),
  ]
  return `${parts
    .map((part) => part.trim())
    .filter((part) => part !== '')
    .join('\n\n')}\n`
}

/** The types that the methods name, directly or through other types. */
class Types {
  /** In the order of their names. */
  readonly all: readonly Declaration[]
  readonly #sections: readonly Section[]
  /** Has `OperationOptions`, which the signatures of operations name although their files do not import it. */
  readonly #contract: Source
  readonly #plugins: readonly Source[]

  constructor(sections: readonly Section[], contract: Source, plugins: readonly Source[]) {
    this.#sections = sections
    this.#contract = contract
    this.#plugins = plugins
    const signatures = sections.flatMap(({ methods }) => methods.map(signaturesOf))
    const used = new Set(signatures.flatMap((code) => this.#named(code)))
    // The loop also visits the types that it adds.
    for (const { source, node } of used)
      for (const type of this.#named({ source, text: source.code(node) })) used.add(type)
    this.all = [...used].toSorted((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** Links to the types in this code, in parentheses; '' if there are none. */
  linksOf(code: Code, omitted: readonly string[] = COMMON_TYPES): string {
    const sections = this.#sections.filter(({ type }) => wordsOf(code).includes(type ?? ''))
    const links = [
      ...this.#named(code)
        .filter(({ name }) => !omitted.includes(name))
        .map(({ name }) => link(name, name)),
      ...sections.map(({ type, title }) => link(type!, title)),
    ]
    return links.length === 0 ? '' : ` (${links.join(', ')})`
  }

  /** With the fields that plugins add, such as `compress` of `CallOptions`. */
  fieldsOf(type: Declaration): Member[] {
    const additions = this.#plugins.flatMap((source) => source.additionsTo(type.name))
    return [type, ...additions].flatMap(ownMembers).filter((member) => !isMethod(member))
  }

  #named(code: Code): Declaration[] {
    return wordsOf(code)
      .filter((name) => !ELSEWHERE.test(name) && !this.#sections.some(({ type }) => type === name))
      .flatMap((name) => (name === 'OperationOptions' ? this.#contract : code.source).find(name) ?? [])
      .filter((type) => !isPrivate(type))
  }
}

const wordsOf = ({ text }: Code): string[] => [...new Set(text.match(/\b[A-Z]\w+/g))]

/** The helpers from which core/ and engine/ build their public types. */
const isPrivate = ({ source, isExported }: Declaration): boolean =>
  !isExported && /^(?:core|engine)\//.test(source.file)

const signaturesOf = ({ source, overloads }: Method): Code => ({
  source,
  text: overloads.map(({ signature }) => signature).join(' '),
})

function handleMethods(type: Declaration): Method[] {
  const receiver = type.name.replace(/^./, (first) => first.toLowerCase())
  return ownMembers(type)
    .filter(isMethod)
    .map(({ name, source, nodes }) => methodOf(`${receiver}.${name}`, source, nodes))
}

function commonErrors(store: string): string {
  const header = markdown(store.slice('/*'.length, store.indexOf('*/')))
  if (!header.includes(COMMON_ERRORS))
    throw new Error(`the docstring of engine/api/store.ts lacks "${COMMON_ERRORS}"`)
  return header.slice(header.indexOf(COMMON_ERRORS))
}

function methodSection(types: Types, method: Method, needs = ''): string[] {
  const code = method.overloads.map(({ signature }) => `\`${signature}\``).join('\\\n')
  return [
    `### ${method.path}`,
    code + types.linksOf(signaturesOf(method)),
    needs,
    ...method.overloads.map(({ docstring }) => docstring),
  ]
}

function typeSection(types: Types, type: Declaration): string[] {
  const { name, source, node } = type
  const heading = `### ${name}`
  // "Options of `entries`." or "The result of a put." only repeats the name of the type.
  const summary = type.docstring.replace(/^(?:Options|The result|One item) of (?:an? )?`?\w+`?\.$/, '')
  const parameters = node.typeParameters?.params.map((one) => source.code(one)) ?? []
  // Signatures already show the type of a value, `T`.
  const docstring = [
    summary,
    ...parameters.filter((one) => !/^T\b/.test(one)).map((one) => `It has the type parameter \`${one}\`.`),
  ].join('\n\n')
  if (node.type === 'TSInterfaceDeclaration') {
    const bases = node.extends.map((base) => {
      const text = source.code(base)
      return types.all.some((one) => one.name === text)
        ? link(text, text)
        : `\`${text}\`${types.linksOf({ source, text })}`
    })
    const extension = bases.length === 0 ? '' : `Extends ${bases.join(', ')}.`
    return [heading, docstring, extension, fieldList(types, types.fieldsOf(type))]
  }
  const alias = node.typeAnnotation
  const code = { source, text: source.code(alias) }
  const fields = alias.type === 'TSTypeReference' ? alias.typeArguments?.params[0] : undefined
  if (fields?.type === 'TSTypeLiteral')
    return [heading, docstring, fieldList(types, source.members(fields.members))]
  // A definition in terms of private types tells a reader less than its docstring does.
  if (
    wordsOf(code)
      .flatMap((word) => source.find(word) ?? [])
      .some(isPrivate)
  )
    return [heading, docstring]
  const text = alternatives(source, alias)
  const links = types.linksOf(code, ['Key', 'Revision', name])
  // At the end of a list, the links would seem to belong to its last item.
  return [
    heading,
    docstring,
    text + (text.includes('\n') ? links.replace(/ \((.*)\)/, '\n\nSee $1.') : links),
  ]
}

function alternatives(source: Source, type: TSType): string {
  const code = source.code(type)
  if (type.type !== 'TSUnionType' || !code.includes('{')) return `\`${code}\``
  return `One of:\n\n${type.types.map((one) => `- \`${source.code(one)}\``).join('\n')}`
}

function fieldList(types: Types, fields: readonly Member[], indent = ''): string {
  const items = fields.map(({ name, source, nodes: [node] }) => {
    // Wrapped lines are joined. Further paragraphs and lists are indented, so that they stay inside the field's item.
    const docstring = source
      .docstring(node!)
      .replaceAll(/(?<!\n)\n(?!\n|- ) */g, ' ')
      .replaceAll(/\n(?=.)/g, `\n${indent}  `)
    const item = (text: string): string =>
      `${indent}- \`${text}\`${types.linksOf({ source, text })}${docstring === '' ? '' : `: ${docstring}`}`
    const type = node!.type === 'TSPropertySignature' ? node!.typeAnnotation?.typeAnnotation : undefined
    const hasDocumentedFields =
      type?.type === 'TSTypeLiteral' && type.members.some((one) => source.docstring(one) !== '')
    return hasDocumentedFields
      ? `${item(name)}\n${fieldList(types, source.members(type.members), `${indent}  `)}`
      : item(source.code(node!))
  })
  return items.join('\n')
}

/** A link to a heading of the page, by the anchor that GitHub derives from it. */
function link(text: string, heading: string): string {
  const anchor = heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-')
  return `[${text}](#${anchor})`
}
