// Finds the declarations of types in the source, by following its imports, and gives their code and docstrings as text.

import { posix } from 'node:path'
import {
  type Comment,
  type Program,
  type Span,
  type TSInterfaceDeclaration,
  type TSSignature,
  type TSTypeAliasDeclaration,
  parseSync,
} from 'oxc-parser'

/** Returns the text of a file, by its path in the repository. */
export type Read = (file: string) => string

export interface Declaration {
  readonly name: string
  readonly source: Source
  readonly node: TSInterfaceDeclaration | TSTypeAliasDeclaration
  readonly docstring: string
}

/** A method with its overloads, or a field. Call signatures have the name ''. */
export interface Member {
  readonly name: string
  readonly source: Source
  readonly nodes: readonly TSSignature[]
}

export type Sources = (file: string) => Source

/** Parses each file once, when it is first needed. */
export function sourcesOf(read: Read): Sources {
  const parsed = new Map<string, Source>()
  const sources: Sources = (file) => {
    if (!parsed.has(file)) parsed.set(file, new Source(file, read(file), sources))
    return parsed.get(file)!
  }
  return sources
}

export class Source {
  readonly file: string
  readonly text: string
  readonly statements: Program['body']
  readonly #comments: readonly Comment[]
  readonly #sources: Sources
  readonly #declared: readonly Declaration[]

  constructor(file: string, text: string, sources: Sources) {
    const { program, comments } = parseSync(file, text)
    this.file = file
    this.text = text
    this.statements = program.body
    this.#comments = comments
    this.#sources = sources
    this.#declared = this.#declarationsIn(program.body)
  }

  /** The type that a name stands for in this file; undefined for a type of another package, a class, or any other word. */
  find(name: string): Declaration | undefined {
    const own = this.#declared.find((one) => one.name === name)
    if (own !== undefined) return own
    for (const statement of this.statements) {
      if (!('source' in statement) || statement.source?.value.startsWith('.') !== true) continue
      const mayHaveIt =
        !('specifiers' in statement) || statement.specifiers.some(({ local }) => this.code(local) === name)
      if (!mayHaveIt) continue
      const found = this.#sources(posix.join(posix.dirname(this.file), statement.source.value)).find(name)
      if (found !== undefined) return found
    }
    return undefined
  }

  /** What this file adds to the interface `name` of another module, with `declare module`. */
  additionsTo(name: string): Declaration[] {
    return this.statements
      .flatMap((one) =>
        one.type === 'TSModuleDeclaration' && one.body?.type === 'TSModuleBlock' ? one.body : [],
      )
      .flatMap((block) => this.#declarationsIn(block.body))
      .filter((one) => one.name === name)
  }

  members(nodes: readonly TSSignature[]): Member[] {
    const byName = Map.groupBy(nodes, (node) => ('key' in node ? this.code(node.key) : ''))
    return [...byName].map(([name, overloads]) => ({ name, source: this, nodes: overloads }))
  }

  /** The code on one line, without comments, `readonly`, and the `| undefined` of optional fields. */
  code({ start, end }: Span): string {
    return this.text
      .slice(start, end)
      .replaceAll(/\s*\/\*\*[^]*?\*\//g, '')
      .replaceAll('readonly ', '')
      .replaceAll(/(\w\?: (?:[^;{\n]|\{.*\})*?) \| undefined(?=;| \}|$)/gm, '$1')
      .replaceAll(/(?<=[(<])\n\s*|,?\n\s*(?=[)>])/g, '')
      .replaceAll(/(?<![{,:&=])\n\s*(?=\w)/g, '; ')
      .replaceAll(/\s+/g, ' ')
      .replace(/^\| /, '')
      .replaceAll(': | ', ': ')
  }

  /** The docstring right before a node, as Markdown; '' if there is none. */
  docstring({ start }: Span): string {
    const comment = this.#comments.findLast(({ type, end }) => type === 'Block' && end <= start)
    const isAdjacent = comment !== undefined && /^(?:\s|\/\/.*\n)*$/.test(this.text.slice(comment.end, start))
    return isAdjacent ? markdown(comment.value) : ''
  }

  #declarationsIn(statements: Program['body']): Declaration[] {
    return statements.flatMap((statement): Declaration[] => {
      const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement
      if (node?.type !== 'TSInterfaceDeclaration' && node?.type !== 'TSTypeAliasDeclaration') return []
      return [{ name: node.id.name, source: this, node, docstring: this.docstring(statement) }]
    })
  }
}

/** The members that an interface declares itself; none for an alias. */
export function ownMembers({ source, node }: Declaration): Member[] {
  return node.type === 'TSInterfaceDeclaration' ? source.members(node.body.body) : []
}

/** Turns the tags of a docstring into the items of a list. An `@example` is the last tag, and is a block of code already. */
function markdown(comment: string): string {
  const [text = '', ...examples] = comment.replaceAll(/^ *\* ?/gm, '').split(/^@example\n/m)
  const prose = text
    .replaceAll(/\. (?=@(?:param|throws) )/g, '.\n\n')
    .replaceAll(/^@param (\w+) /gm, '- `$1`: ')
    .replaceAll(/^@returns /gm, '- Returns ')
    .replaceAll(/^@throws /gm, '- Throws ')
    .replaceAll(/(?<=`|others) -(?=\s)/g, ':')
  return [prose, ...examples].map((part) => part.trim()).join('\n\n')
}
