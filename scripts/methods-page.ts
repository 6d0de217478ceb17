// The text of docs/methods.md, from the declarations and docstrings in core/api/. `npm run schema` writes it.

import {
  type Comment,
  type Span,
  type TSInterfaceDeclaration,
  type TSSignature,
  type TSType,
  type TSTypeAliasDeclaration,
  parseSync,
} from 'oxc-parser'

const INTRODUCTION = `# The store's methods

<!-- Generated from core/api/ by \`npm run schema\`. -->

\`db\` is what \`open()\`, \`connect()\` or \`db.with()\` returns. [The store's API](api.md) has examples, also of opening and closing.
TTLs are in seconds; every other duration is in milliseconds. Most methods take a [Key](#key), and writes return a
[Revision](#revision).
`

const PLUGINS = `Plugins add their methods: [\`watch\`](watch.md), [\`mirror\`](guides/feature-flags.md), [\`history\`, \`revert\`](history.md),
[\`query\`, \`count\`, \`deleteWhere\`, \`indexes\`](query.md), [\`lock\`](guides/locks.md), [\`elect\`](guides/leader-election.md),
[\`limit\`](guides/rate-limits.md), [\`register\`, \`services\`](guides/service-discovery.md), [\`tokens\`, \`roles\`](auth.md),
[\`backup\`](backup.md), [\`audit\`](audit.md).
`

/** The interfaces whose methods the page lists, and the expression on which a user calls them. */
const SECTIONS = [
  { name: 'Store', title: 'The store', receiver: 'db' },
  { name: 'Transaction', title: 'In a transaction', receiver: 'tx' },
  {
    name: 'LocalReads',
    title: 'Local reads',
    receiver: 'db.local',
    note: 'Only on a node that runs on the calling thread: not with `connect()`, `shared` or `thread`.',
  },
  { name: 'Cluster', title: 'The cluster', receiver: 'db.cluster' },
]

/** Nearly every signature has these, so only the introduction links to them. */
const COMMON_TYPES = ['Key', 'Revision']

/** Where the docstring of core/api/store.ts begins to address users. */
const COMMON_ERRORS = 'Methods that return promises'

interface Source {
  readonly text: string
  readonly comments: readonly Comment[]
}

interface Declaration {
  readonly source: Source
  readonly node: TSInterfaceDeclaration | TSTypeAliasDeclaration
  readonly docstring: string
  readonly isExported: boolean
}

type Declarations = ReadonlyMap<string, Declaration>

/** A method with its overloads, or a field. */
interface Member {
  readonly name: string
  readonly nodes: TSSignature[]
}

/** Returns a paragraph that links to the types in these pieces of code, or '' if there are none. */
type LinkTypes = (code: readonly string[], except?: string) => string

/**
 * @param store The text of core/api/store.ts.
 * @param types The text of core/api/types.ts.
 */
export function methodsPage(store: string, types: string): string {
  const declarations: Declarations = new Map([...declarationsOf(store), ...declarationsOf(types)])
  const used = new Set(COMMON_TYPES)
  const linkTypes: LinkTypes = (code, except) => {
    const links = [...new Set(code.join(' ').match(/\b[A-Z]\w+/g))]
      .filter((name) => declarations.get(name)?.isExported && name !== except && !COMMON_TYPES.includes(name))
      .map((name) => {
        const section = SECTIONS.find((one) => one.name === name)
        if (section === undefined) used.add(name)
        return link(name, section?.title ?? name)
      })
    return links.length === 0 ? '' : `Types: ${links.join(', ')}.`
  }

  const sections = SECTIONS.map((section) => {
    const declaration = declarations.get(section.name)
    if (declaration?.node.type !== 'TSInterfaceDeclaration')
      throw new Error(`core/api/ has no interface ${section.name}`)
    const methods = membersOf(declaration.source, declaration.node.body.body).filter(
      ({ nodes }) => nodes[0]!.type === 'TSMethodSignature',
    )
    return { ...section, declaration, methods }
  })
  const contents = sections.map(({ title, receiver, methods }) => {
    const links = methods.map(({ name }) => link(`\`${name}\``, `${receiver}.${name}`))
    return `| ${link(`\`${receiver}\``, title)} | ${links.join(', ')} |`
  })
  const methodParts = sections.flatMap(({ title, receiver, note = '', declaration, methods }) => [
    `## ${title}`,
    // The store's own docstring names an interface that only authors of plugins need.
    receiver === 'db'
      ? 'Every value that the store returns is a copy.'
      : `${declaration.docstring} ${note}`.trim(),
    ...methods.flatMap((method) => methodSection(declaration.source, receiver, method, linkTypes)),
  ])
  // The loop also visits the types that `linkTypes` adds meanwhile.
  const typeParts = new Map<string, string[]>()
  for (const name of used) typeParts.set(name, typeSection(declarations, name, linkTypes))

  const parts = [
    INTRODUCTION,
    `| on | methods |\n|---|---|\n${contents.join('\n')}`,
    PLUGINS,
    '## Errors of every call',
    commonErrors(store),
    '[Errors](errors.md) describes every code.',
    ...methodParts,
    '## Types',
    'A field with `?` may be absent or `undefined`.',
    ...[...declarations.keys()].flatMap((name) => typeParts.get(name) ?? []),
  ]
  return `${parts
    .filter((part) => part !== '')
    .map((part) => part.trim())
    .join('\n\n')}\n`
}

function commonErrors(store: string): string {
  const header = markdown(store.slice('/*'.length, store.indexOf('*/')))
  if (!header.includes(COMMON_ERRORS))
    throw new Error(`the docstring of core/api/store.ts lacks "${COMMON_ERRORS}"`)
  return header.slice(header.indexOf(COMMON_ERRORS))
}

function methodSection(
  source: Source,
  receiver: string,
  { name, nodes }: Member,
  linkTypes: LinkTypes,
): string[] {
  const docstring = docstringOf(source, nodes[0]!)
  if (docstring === '') throw new Error(`core/api/: ${receiver}.${name} has no docstring`)
  const signatures = nodes.map((node) => codeOf(source, node))
  return [
    `### ${receiver}.${name}`,
    signatures.map((signature) => `\`${signature}\``).join('\\\n'),
    docstring,
    linkTypes(signatures),
  ]
}

function typeSection(declarations: Declarations, name: string, linkTypes: LinkTypes): string[] {
  const declaration = declarations.get(name)!
  const { source, node } = declaration
  const heading = `### ${name}`
  const parameters = node.typeParameters
    ? ` Type parameter: \`${codeOf(source, node.typeParameters).slice(1, -1)}\`.`
    : ''
  const docstring = declaration.docstring + parameters
  if (node.type === 'TSInterfaceDeclaration') {
    const bases = node.extends.map((base) => codeOf(source, base))
    const inherited = bases.flatMap((base) => fieldNames(declarations, base))
    const extension =
      inherited.length === 0
        ? `Extends ${listOf(bases)}.`
        : `Also has the fields of ${listOf(bases)}: ${listOf(inherited)}.`
    const links = linkTypes([...bases, codeOf(source, node.body)], name)
    return [heading, docstring, fieldList(source, node.body.body), bases.length === 0 ? '' : extension, links]
  }
  const type = node.typeAnnotation
  const code = codeOf(source, type)
  const fields = type.type === 'TSTypeReference' ? type.typeArguments?.params[0] : undefined
  if (fields?.type === 'TSTypeLiteral')
    return [heading, docstring, fieldList(source, fields.members), linkTypes([code], name)]
  // A definition in terms of private types tells a reader less than its docstring does.
  if (code.match(/\w+/g)!.some((word) => declarations.get(word)?.isExported === false))
    return [heading, docstring]
  return [heading, docstring, alternatives(source, type), linkTypes([code], name)]
}

/** The fields of an interface, including those that it inherits; none if core/api/ does not declare it. */
function fieldNames(declarations: Declarations, name: string): string[] {
  const declaration = declarations.get(name)
  if (declaration?.node.type !== 'TSInterfaceDeclaration') return []
  const { source, node } = declaration
  return [
    ...membersOf(source, node.body.body).map((member) => member.name),
    ...node.extends.flatMap((base) => fieldNames(declarations, codeOf(source, base))),
  ]
}

const listOf = (codes: readonly string[]): string => codes.map((code) => `\`${code}\``).join(', ')

function alternatives(source: Source, type: TSType): string {
  const code = codeOf(source, type)
  if (type.type !== 'TSUnionType' || !code.includes('{')) return `\`${code}\``
  return `One of:\n\n${type.types.map((one) => `- \`${codeOf(source, one)}\``).join('\n')}`
}

function fieldList(source: Source, nodes: readonly TSSignature[], indent = ''): string {
  const items = membersOf(source, nodes).map(({ name, nodes: [node] }) => {
    const docstring = docstringOf(source, node!).replaceAll(/\n+(?:- )?/g, ' ')
    const item = (code: string): string => `${indent}- \`${code}\`${docstring === '' ? '' : `: ${docstring}`}`
    const type = node!.type === 'TSPropertySignature' ? node!.typeAnnotation?.typeAnnotation : undefined
    const hasDocumentedFields =
      type?.type === 'TSTypeLiteral' && type.members.some((one) => docstringOf(source, one) !== '')
    return hasDocumentedFields
      ? `${item(name)}\n${fieldList(source, type.members, `${indent}  `)}`
      : item(codeOf(source, node!))
  })
  return items.join('\n')
}

/** A link to a heading of the page, by the anchor that GitHub derives from it. */
function link(text: string, heading: string): string {
  return `[${text}](#${heading.toLowerCase().replaceAll('.', '').replaceAll(' ', '-')})`
}

// --------------------------------------------------------------------------------------------- the source

function declarationsOf(text: string): [string, Declaration][] {
  const { program, comments } = parseSync('api.ts', text)
  const source = { text, comments }
  return program.body.flatMap((statement): [string, Declaration][] => {
    const isExported = statement.type === 'ExportNamedDeclaration'
    const node = isExported ? statement.declaration : statement
    if (node?.type !== 'TSInterfaceDeclaration' && node?.type !== 'TSTypeAliasDeclaration') return []
    return [[node.id.name, { source, node, docstring: docstringOf(source, statement), isExported }]]
  })
}

function membersOf(source: Source, nodes: readonly TSSignature[]): Member[] {
  const byName = Map.groupBy(nodes, (node) =>
    'key' in node ? codeOf(source, node.key) : codeOf(source, node),
  )
  return [...byName].map(([name, overloads]) => ({ name, nodes: overloads }))
}

/** The code on one line, without comments, `readonly`, and the `| undefined` of optional fields. */
function codeOf({ text }: Source, { start, end }: Span): string {
  return text
    .slice(start, end)
    .replaceAll(/\s*\/\*\*[^]*?\*\//g, '')
    .replaceAll('readonly ', '')
    .replaceAll(/(\w\?: (?:[^;{\n]|\{.*\})*?) \| undefined(?=;| \}|$)/gm, '$1')
    .replaceAll(/(?<=\()\n\s*|,\n\s*(?=\))/g, '')
    .replaceAll(/(?<![{,:])\n\s*(?=\w)/g, '; ')
    .replaceAll(/\s+/g, ' ')
    .replace(/^\| /, '')
}

/** The docstring right before a node, as Markdown; '' if there is none. */
function docstringOf({ text, comments }: Source, { start }: Span): string {
  const comment = comments.findLast(({ type, end }) => type === 'Block' && end <= start)
  const isAdjacent = comment !== undefined && /^(?:\s|\/\/.*\n)*$/.test(text.slice(comment.end, start))
  return isAdjacent ? markdown(comment.value) : ''
}

/** Turns the tags of a docstring into the items of a list. */
function markdown(comment: string): string {
  return comment
    .replaceAll(/^ *\* ?/gm, '')
    .replaceAll(/^@param (\w+) /gm, '- `$1`: ')
    .replaceAll(/^@returns /gm, '- Returns ')
    .replaceAll(/^@throws /gm, '- Throws ')
    .replaceAll(/(?<=`|others) - /g, ': ')
    .trim()
}
