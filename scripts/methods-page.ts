// The text of docs/methods.md, from the declarations and docstrings in core/api/ and of `Concord`. `npm run schema` writes it.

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

<!-- Generated from docstrings by \`npm run schema\`. -->

\`db\` is what \`open()\`, \`connect()\` or \`db.with()\` returns. [The store's API](api.md) has examples.
TTLs are in seconds; every other duration is in milliseconds. Most methods take a [Key](#key), and [ReadOptions](#readoptions),
[WriteOptions](#writeoptions) or [CallOptions](#calloptions).
`

const PLUGINS = `Plugins add their methods: [\`watch\`](watch.md), [\`mirror\`](guides/feature-flags.md), [\`history\`, \`revert\`](history.md),
[\`query\`, \`count\`, \`deleteWhere\`, \`indexes\`](query.md), [\`lock\`](guides/locks.md), [\`elect\`](guides/leader-election.md),
[\`schedule\`](guides/schedules.md), [\`limit\`](guides/rate-limits.md), [\`register\`, \`services\`](guides/service-discovery.md), [\`tokens\`, \`roles\`](auth.md),
[\`backup\`](backup.md), [\`audit\`](audit.md).
`

/** The interfaces whose methods the page lists, and the expression on which a user calls them. */
const SECTIONS = [
  { name: 'Store', title: 'The store', receiver: 'db' },
  {
    name: 'Concord',
    title: 'The node',
    receiver: 'db',
    note: 'A [client](clients.md) has only `close`; [`shared`](shared.md) and [`thread`](thread.md) say what their handles have.',
  },
  { name: 'Transaction', title: 'In a transaction', receiver: 'tx' },
  {
    name: 'LocalReads',
    title: 'Local reads',
    receiver: 'db.local',
    note: 'Only on a node that runs on the calling thread: not with `connect()`, `shared` or `thread`.',
  },
  { name: 'Cluster', title: 'The cluster', receiver: 'db.cluster' },
]

/** The files that declare the interfaces and their types; the first also has the errors of every call. */
export const METHOD_SOURCES = [
  'core/api/store.ts',
  'core/api/types.ts',
  'core/api/hook-events.ts',
  'runtime/open/embedded-node.ts',
]

/** So many signatures have these that the methods do not link to them. */
const COMMON_TYPES = ['Key', 'Value', 'Revision', 'CallOptions', 'ReadOptions', 'WriteOptions']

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

/** @param sources The texts of `METHOD_SOURCES`. */
export function methodsPage(sources: readonly string[]): string {
  const declarations: Declarations = new Map(sources.flatMap(declarationsOf))
  const sections = SECTIONS.map((section) => {
    const declaration = declarations.get(section.name)
    if (declaration?.node.type !== 'TSInterfaceDeclaration')
      throw new Error(`found no interface ${section.name}`)
    const methods = membersOf(declaration.source, declaration.node.body.body).filter(
      ({ name, nodes }) => nodes[0]!.type === 'TSMethodSignature' || name === 'closed',
    )
    return { ...section, declaration, methods }
  })
  const contents = sections.map(({ title, receiver, methods }) => {
    const links = methods.map(({ name }) => link(`\`${name}\``, `${receiver}.${name}`))
    return `| ${link(title, title)} | ${links.join(', ')} |`
  })
  const methodParts = sections.flatMap(({ name, title, receiver, note = '', declaration, methods }) => [
    `## ${title}`,
    // The store's own docstring names an interface that only authors of plugins need.
    name === 'Store'
      ? 'Every value that the store returns is a copy.'
      : `${declaration.docstring} ${note}`.trim(),
    ...methods.flatMap((method) => methodSection(declarations, declaration.source, receiver, method)),
  ])

  const codeOfMethods = sections.flatMap(({ declaration, methods }) =>
    methods.flatMap(({ nodes }) => nodes.map((node) => codeOf(declaration.source, node))),
  )
  const used = new Set(typesIn(declarations, codeOfMethods.join(' ')))
  // The loop also visits the types that it adds.
  for (const name of used) {
    const { source, node } = declarations.get(name)!
    for (const type of typesIn(declarations, codeOf(source, node))) used.add(type)
  }

  const parts = [
    INTRODUCTION,
    `| section | methods |\n|---|---|\n${contents.join('\n')}`,
    PLUGINS,
    '## Errors of every call',
    commonErrors(sources[0]!),
    '[Errors](errors.md) describes every code.',
    ...methodParts,
    '## Types',
    'A field with `?` may be absent or `undefined`.',
    ...[...declarations].flatMap(([name]) => (used.has(name) ? typeSection(declarations, name) : [])),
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

/** The types in this code that get a section under "Types". */
function typesIn(declarations: Declarations, code: string): string[] {
  return [...new Set(code.match(/\b[A-Z]\w+/g))].filter(
    (name) => declarations.get(name)?.isExported && !SECTIONS.some((one) => one.name === name),
  )
}

function methodSection(
  declarations: Declarations,
  source: Source,
  receiver: string,
  { name, nodes }: Member,
): string[] {
  const docstring = docstringOf(source, nodes[0]!)
  if (docstring === '') throw new Error(`${receiver}.${name} has no docstring`)
  const signatures = nodes.map((node) => codeOf(source, node))
  const links = typesIn(declarations, signatures.join(' '))
    .filter((type) => !COMMON_TYPES.includes(type))
    .map((type) => link(type, type))
  const code = signatures.map((signature) => `\`${signature}\``).join('\\\n')
  return [`### ${receiver}.${name}`, links.length === 0 ? code : `${code} (${links.join(', ')})`, docstring]
}

function typeSection(declarations: Declarations, name: string): string[] {
  const declaration = declarations.get(name)!
  const { source, node } = declaration
  const heading = `### ${name}`
  // "Options of `entries`." or "The result of a put." only repeats the name of the type.
  const summary = declaration.docstring.replace(/^(?:Options|The result|One item) of (?:an? )?`?\w+`?\.$/, '')
  const parameters = node.typeParameters?.params.map((one) => codeOf(source, one)) ?? []
  // Signatures already show the type of a value, `T`.
  const docstring = [
    summary,
    ...parameters.filter((one) => !one.startsWith('T ')).map((one) => `\`${one}\`.`),
  ]
    .join(' ')
    .trim()
  if (node.type === 'TSInterfaceDeclaration') {
    const bases = node.extends
      .map((base) => codeOf(source, base))
      .map((base) => (declarations.has(base) ? link(base, base) : `\`${base}\``))
    const extension = bases.length === 0 ? '' : `Extends ${bases.join(', ')}.`
    return [heading, `${docstring} ${extension}`.trim(), fieldList(source, node.body.body)]
  }
  const type = node.typeAnnotation
  const code = codeOf(source, type)
  const fields = type.type === 'TSTypeReference' ? type.typeArguments?.params[0] : undefined
  if (fields?.type === 'TSTypeLiteral') return [heading, docstring, fieldList(source, fields.members)]
  // A definition in terms of private types tells a reader less than its docstring does.
  if (code.match(/\w+/g)!.some((word) => declarations.get(word)?.isExported === false))
    return [heading, docstring]
  return [heading, docstring, alternatives(source, type)]
}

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
