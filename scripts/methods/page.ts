// The text of docs/methods.md, from the declarations and docstrings of the public methods. `npm run schema` writes it.

import { type Read, type Sources, ownMembers, sourcesOf } from './declarations.ts'
import { beginningOf, excerptOf, sentencesOf, statesAFact } from './excerpts.ts'
import { type Field, declaredParts, isField, spelledOut } from './fields.ts'
import { type Method, isMethod, methodOf } from './methods.ts'
import { type Section, exportedType, pluginEntries, sectionsOf } from './sections.ts'
import { TYPES_AFTER, isInput, isObvious } from './types.ts'

const INTRODUCTION = `# The store's methods

<!-- Generated from docstrings by \`npm run schema\`. -->

This page lists the methods of the store, with their options, defaults, bounds and errors. It is an excerpt of the docstrings. Your editor shows them in full, with examples and with the meaning of each field of a result.

\`db\` stands for the store that \`open()\`, \`connect()\` or \`db.with()\` returns. The methods that begin with \`db.plugin(name)\` work only on the thread that runs [the node](#the-node), and so never in another process.

In a signature, \`options?: { ttl? } & WriteOptions\` means that you may pass one object with \`ttl\` and the [WriteOptions](#writeoptions). Durations such as \`ttl\` and \`window\` are in seconds. A duration in another unit has that unit in its name, such as \`timeoutMs\`.

Besides the errors that a method names, it can fail with [general errors](errors.md) such as \`INVALID_OPTION\`, \`TIMEOUT\` or \`NO_LEADER\`. A method that returns a promise reports every error by rejecting.
`

/** The docstring of an option that the signature already explains. */
const TELLS_NOTHING = /^(?:|The name of the \w+\.|The \w+'s name\.)$/

export async function methodsPage(read: Read): Promise<string> {
  const sources = sourcesOf(read)
  const sections = await sectionsOf(sources)
  const writer = new Writer(sources)
  const blocks = [
    INTRODUCTION,
    `| section | methods |\n|---|---|\n${sections.map(contentsRow).join('\n')}`,
    '## Common options',
    ...writer.typesAfter('Common options'),
    ...sections.flatMap(({ title, introduction, methods }) => [
      `## ${title}`,
      introduction,
      ...methods.flatMap((method) => writer.method(method)),
    ]),
  ]
  return `${blocks
    .map((block) => block.trim())
    .filter((block) => block !== '')
    .join('\n\n')}\n`
}

/** Names a group such as `db.locks` once, with a link to its first method. */
function contentsRow({ title, methods }: Section): string {
  const groups = Map.groupBy(methods, ({ path }) => path.replace(/^db\./, '').split('.', 1)[0]!)
  const links = [...groups].map(([name, [first]]) => link(`\`${name}\``, first!.path))
  return `| ${link(title, title)} | ${links.join(', ')} |`
}

/** Writes the sections of methods and types in the order of the page, and links to a text instead of repeating it. */
class Writer {
  readonly #sources: Sources
  /** The heading under which each text first appeared. */
  readonly #homes = new Map<string, string>()

  constructor(sources: Sources) {
    this.#sources = sources
  }

  method({ path, signatures, docstring, options, notes }: Method): string[] {
    const head = [`### ${path}`, signatures.map((signature) => `\`${signature}\``).join('\\\n')]
    const undocumented = options.filter((option) => option.docstring === '').map(({ name }) => name)
    const { text, errors } = excerptOf(docstring, undocumented)

    // Many methods of a plugin's service are twins of a method of the store.
    const twin = this.#homeOf(sentencesOf(docstring)[0]!, path)
    if (twin !== path && path.startsWith('db.plugin(') && !text.includes('\n- '))
      return [...head, `Works like ${link(`\`${twin}\``, twin)}.`]

    const items = options
      .filter((option) => !TELLS_NOTHING.test(option.docstring))
      .map((option) => itemOf(option, true))
    const facts = notes.flatMap(sentencesOf).filter(statesAFact)
    const throws = errors.map((error) => {
      const home = this.#homeOf(error, path)
      return home === path ? error : `${error.split(':', 1)[0]}, like ${link(`\`${home}\``, home)}.`
    })
    return [...head, text, ...facts, ...this.#list(items, path), throws.join('\n'), ...this.typesAfter(path)]
  }

  typesAfter(heading: string): string[] {
    return (TYPES_AFTER[heading] ?? []).flatMap((name) => this.#type(name))
  }

  #type(name: string): string[] {
    const type = exportedType(this.#sources, name)
    const { source, node } = type
    const head = [`### ${name}`, excerptOf(type.docstring).text]
    if (node.type === 'TSTypeAliasDeclaration')
      return [...head, `\`${spelledOut(source, source.code(node.typeAnnotation))}\``]

    // Plugins add fields, such as `compress` of `CallOptions`.
    const additions = pluginEntries(this.#sources).flatMap((plugin) => plugin.additionsTo(name))
    const parts = [type, ...additions].flatMap(declaredParts)
    const bases = parts.filter((part) => !isField(part)).map((base) => link(base.name, base.name))
    const receiver = name.replace(/^./, (first) => first.toLowerCase())
    const methods = ownMembers(type).filter(isMethod)
    return [
      ...head,
      bases.length === 0 ? '' : `Extends ${bases.join(', ')}.`,
      parts
        .filter(isField)
        .map((field) => itemOf(field, isInput(name)))
        .join('\n'),
      ...methods.flatMap((member) =>
        this.method(methodOf(`${receiver}.${member.name}`, source, member.nodes)),
      ),
    ]
  }

  /** The items that are new, and a pointer to the others. */
  #list(items: readonly string[], heading: string): string[] {
    const byHome = Map.groupBy(new Set(items), (item) => this.#homeOf(item, heading))
    const links = [...byHome.keys()]
      .filter((home) => home !== heading)
      .map((home) => link(`\`${home}\``, home))
    const pointer = `See ${links.join(' and ')} for the ${byHome.has(heading) ? 'other ' : ''}options.`
    return [byHome.get(heading)?.join('\n') ?? '', links.length === 0 ? '' : pointer]
  }

  /** Where `text` is printed, which is under `heading` if the text is new, or hardly longer than a pointer to it. */
  #homeOf(text: string, heading: string): string {
    return text.length < 60 && text.startsWith('- ') ? heading : this.#homes.getOrInsert(text, heading)
  }
}

function itemOf({ name, type, source, docstring }: Field, isOption: boolean): string {
  const code = isObvious(type)
    ? name
    : `${name}: ${spelledOut(source, type.replace(/^\((\(.*)\)(?: \| undefined)?$/, '$1'))}`
  const text = isOption ? beginningOf(docstring, 2) : beginningOf(docstring, 1, () => false)
  return `- \`${code}\`: ${text.replaceAll(/\n+/g, '\n  ')}`
}

/** A link to a heading of the page, by the anchor that GitHub derives from it. */
function link(text: string, heading: string): string {
  const anchor = heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-')
  return `[${text}](#${anchor})`
}
