// Removes from the declarations what no entry point leads to. The compiler declares every export of every module, and
// the imports of the internal ones would bring most of the sources' files into the package.
//
// This reads the compiler's output, in which a line that begins with a keyword begins a statement. Every word of a
// kept statement counts as a use of that name, so too much may be kept. The tests of the package compile the result.

import { posix } from 'node:path'

/** One name between the braces of an `import` or `export`. */
interface Binding {
  readonly text: string
  /** Before `as`. */
  readonly source: string
  /** After `as`. */
  readonly name: string
}

export interface Statement {
  /** With the comments before it. */
  readonly text: string
  readonly code: string
  readonly isImport: boolean
  /** The name that it declares. */
  readonly name: string | undefined
  readonly bindings: readonly Binding[] | undefined
  /** The file that it imports or exports from; undefined also for another package. */
  readonly from: string | undefined
}

/** The place before a statement and its comments. */
const BOUNDARY = /(?<=[;}]\n)(?=(?:\/\*(?:(?!\*\/)[^])*\*\/\n)*(?:import|export|declare|type|interface) )/
const DECLARED =
  /^(?:(?:export|default|declare|abstract) )*(?:function|const|let|class|interface|type|namespace) ([\w$]+)/
const NAMESPACE = /^import (?:type )?(?:\* as )?([\w$]+) from/
const BINDINGS = /^(?:import|export) (?:type )?\{([^}]*)\}/
const STAR = /^export (?:type )?\* from/
/** What has an effect without being named. The check of Node.js's version, a `.cts` file, declares nothing. */
const EFFECT = /^(?:declare (?:module|global)|import ['"].*\.ts['"])/

const resolve = (file: string, specifier: string): string =>
  posix.join(posix.dirname(file), specifier.replace(/\.ts$/, '.d.ts'))

export function parse(file: string, declaration: string): Statement[] {
  return declaration.split(BOUNDARY).map((text) => {
    const code = text.replace(/^\s*\/\*[^]*?\*\//gm, '').trim()
    const [, specifier] =
      /^(?:import|declare module|(?:import|export) .* from) ['"](\..*?)['"]/.exec(code) ?? []
    const bindings = BINDINGS.exec(code)?.[1]!.match(/[^\s,][^,]*(?<! )/g) ?? undefined
    return {
      text,
      code,
      isImport: code.startsWith('import '),
      name: (DECLARED.exec(code) ?? NAMESPACE.exec(code))?.[1],
      bindings: bindings?.map((binding) => {
        const [source = '', name = source] = binding.replace(/^type /, '').split(' as ')
        return { text: binding, source, name }
      }),
      from: specifier === undefined ? undefined : resolve(file, specifier),
    }
  })
}

class Pruner {
  readonly #read: (file: string) => string
  readonly #parsed = new Map<string, readonly Statement[]>()
  readonly #files = new Set<string>()
  readonly #kept = new Set<Statement | Binding>()

  constructor(read: (file: string) => string) {
    this.#read = read
  }

  keepExports(file: string): void {
    this.#keepFile(file)
    for (const statement of this.#statementsOf(file)) {
      if (!statement.code.startsWith('export ')) continue
      if (STAR.test(statement.code) && statement.from !== undefined) this.keepExports(statement.from)
      if (statement.bindings === undefined) this.#keep(file, statement)
      for (const binding of statement.bindings ?? []) this.#keepBinding(file, statement, binding)
    }
  }

  result(): Map<string, string> {
    const textOf = (statement: Statement): string => {
      if (statement.bindings === undefined) return this.#kept.has(statement) ? statement.text : ''
      const kept = statement.bindings.filter((one) => this.#kept.has(one)).map(({ text }) => text)
      if (kept.length === 0) return ''
      const comments = statement.text.slice(0, statement.text.lastIndexOf(statement.code))
      return `${comments}${statement.code.replace(/\{[^}]*\}/, () => `{ ${kept.join(', ')} }`)}\n`
    }
    // Without the last line, a declaration file exports all that it declares.
    const whole = (file: string): string =>
      `${this.#statementsOf(file)
        .map(textOf)
        .join('')
        .replace(/^export \{\};\n/m, '')}export {};\n`
    return new Map([...this.#files].map((file) => [file, whole(file)]))
  }

  #statementsOf(file: string): readonly Statement[] {
    if (!this.#parsed.has(file)) this.#parsed.set(file, parse(file, this.#read(file)))
    return this.#parsed.get(file)!
  }

  #keepFile(file: string): void {
    if (this.#files.has(file)) return
    this.#files.add(file)
    for (const statement of this.#statementsOf(file))
      if (EFFECT.test(statement.code)) this.#keep(file, statement)
  }

  /** Returns whether the file exports the name. */
  #keepExport(file: string, name: string): boolean {
    let isFound = false
    for (const statement of this.#statementsOf(file)) {
      if (statement.isImport) continue
      const binding = statement.bindings?.find((one) => one.name === name)
      const isPassedOn = STAR.test(statement.code) && !isFound && this.#keepExport(statement.from!, name)
      const isDeclared = statement.name === name && statement.code.startsWith('export ')
      if (binding !== undefined) this.#keepBinding(file, statement, binding)
      else if (isDeclared || isPassedOn) this.#keep(file, statement)
      else continue
      isFound = true
    }
    return isFound
  }

  #keepBinding(file: string, { from, code }: Statement, binding: Binding): void {
    if (this.#kept.has(binding)) return
    this.#kept.add(binding)
    this.#keepFile(file)
    if (from !== undefined) this.#keepExport(from, binding.source)
    else if (!code.includes('} from ')) this.#keepNames(file, new Set([binding.source]))
  }

  #keep(file: string, statement: Statement): void {
    if (this.#kept.has(statement)) return
    this.#kept.add(statement)
    this.#keepFile(file)
    const { code, from, isImport, name } = statement
    if (from !== undefined) this.#keepFile(from)
    if (from !== undefined && isImport && name !== undefined) this.keepExports(from)
    if (isImport || STAR.test(code)) return
    for (const [, specifier, member] of code.matchAll(/import\(['"](\..*?)['"]\)(?:\.([\w$]+))?/g)) {
      if (member === undefined) this.keepExports(resolve(file, specifier!))
      else this.#keepExport(resolve(file, specifier!), member)
    }
    this.#keepNames(file, new Set(code.match(/[\w$]+/g)))
  }

  #keepNames(file: string, names: ReadonlySet<string>): void {
    for (const statement of this.#statementsOf(file)) {
      if (statement.name !== undefined && names.has(statement.name)) this.#keep(file, statement)
      if (!statement.isImport) continue
      for (const binding of statement.bindings ?? []) {
        if (names.has(binding.name)) this.#keepBinding(file, statement, binding)
      }
    }
  }
}

/** The text of each declaration file that the entries need, by its path. Paths have forward slashes. */
export function pruneDeclarations(
  entries: readonly string[],
  read: (file: string) => string,
): Map<string, string> {
  const pruner = new Pruner(read)
  for (const entry of entries) pruner.keepExports(entry)
  return pruner.result()
}
