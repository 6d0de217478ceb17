// Writes the declarations of dist/. `require()` needs files of its own (`.d.cts`), because TypeScript before 5.8 does not let
// a CommonJS file import the declarations of a module. The reverse is allowed, so most files exist only in that form.

import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { type Statement, parse } from './prune-declarations.ts'

const SPECIFIER = /(\b(?:from|import|declare module)\s+['"]|\bimport\(\s*['"])(\.{1,2}\/[^'"]*)\.ts(?=['"])/g

const resolve = (file: string, stem: string): string => posix.join(posix.dirname(file), `${stem}.d.ts`)

const interfacesIn = (text: string): string[] => text.match(/(?<=^ *(?:export )?interface )\w+/gm) ?? []

/** The names of the interfaces that a `declare module` block extends. */
function extendedInterfaces(declarations: ReadonlyMap<string, string>): Set<string> {
  const blocks = [...declarations.values()].flatMap((text) => text.match(/^declare module [^]*?^\}/gm) ?? [])
  return new Set(blocks.flatMap(interfacesIn))
}

/**
 * The files that `import` needs a copy of: the entries, those with an interface that the entries extend, and all that import
 * one of these. A program that has both forms of a plugin's entry would otherwise extend one interface twice.
 */
function neededTwice(declarations: ReadonlyMap<string, string>, entries: readonly string[]): Set<string> {
  const extended = extendedInterfaces(declarations)
  const files = new Set(entries)
  for (const [file, text] of declarations)
    if (interfacesIn(text).some((name) => extended.has(name))) files.add(file)
  const imports = [...declarations].flatMap(([file, text]) =>
    [...text.matchAll(SPECIFIER)].map(([, , stem]) => ({ file, target: resolve(file, stem!) })),
  )
  for (const needed of files) for (const { file, target } of imports) if (target === needed) files.add(file)
  return files
}

const isPlainType = ({ code }: Statement): boolean => /^(?:export )?(?:interface|type) [\w$]/.test(code)

/**
 * The names that mean something else in a copy than in its original: the extended interfaces, all that is not a plain type
 * (a class, for example), and whatever mentions one of these. Names are compared across files, so there may be too many.
 */
function namesThatDiffer(declarations: ReadonlyMap<string, string>, twice: ReadonlySet<string>): Set<string> {
  const statements = [...twice].flatMap((file) => parse(file, declarations.get(file)!))
  const names = extendedInterfaces(declarations)
  const mentions: { readonly name: string; readonly words: ReadonlySet<string> }[] = []
  for (const statement of statements) {
    const { name, code, bindings = [] } = statement
    for (const binding of bindings) mentions.push({ name: binding.name, words: new Set([binding.source]) })
    if (name === undefined) continue
    if (isPlainType(statement) && !code.includes('typeof import('))
      mentions.push({ name, words: new Set(code.match(/[\w$]+/g)) })
    else names.add(name)
  }
  for (const differing of names)
    for (const { name, words } of mentions) if (words.has(differing)) names.add(name)
  return names
}

/** The copy of a file for `import`. It takes the types that do not differ from the original, which saves 50 KB of the tarball. */
function copyOf(file: string, text: string, differingNames: ReadonlySet<string>): string {
  const sharedNames = new Set<string>()
  let rest = ''
  for (const { name, code, text: statementText } of parse(file, text)) {
    if (name !== undefined && !differingNames.has(name) && code.startsWith('export ')) sharedNames.add(name)
    else rest += statementText
  }
  if (sharedNames.size === 0) return text
  const list = [...sharedNames].join(', ')
  const original = `./${posix.basename(file, '.d.ts')}.cjs`
  return `${rest}import type { ${list} } from '${original}';\nexport type { ${list} };\n`
}

/** @param declarations the text of each file, by its path below `directory`. */
export function writeDeclarations(
  declarations: ReadonlyMap<string, string>,
  entries: readonly string[],
  directory: string,
): void {
  const twice = neededTwice(declarations, entries)
  const differingNames = namesThatDiffer(declarations, twice)
  for (const [file, text] of declarations) {
    // tsc does not rewrite the `.ts` of relative specifiers in declarations (TypeScript#61037).
    const write = (path: string, contents: string, isModule: (target: string) => boolean): void => {
      const rewritten = contents.replace(
        SPECIFIER,
        (_, before: string, stem: string) =>
          `${before}${stem}.${isModule(resolve(file, stem)) ? 'js' : 'cjs'}`,
      )
      writeFileSync(join(directory, path), rewritten)
    }
    mkdirSync(dirname(join(directory, file)), { recursive: true })
    write(file.replace(/ts$/, 'cts'), text, () => false)
    if (twice.has(file)) write(file, copyOf(file, text, differingNames), (target) => twice.has(target))
  }
}
