// Writes the declarations of dist/. `require()` needs files of its own (`.d.cts`), because TypeScript before 5.8 does not let
// a CommonJS file import the declarations of a module. The reverse is allowed, so most files exist only in that form.

import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'

const SPECIFIER = /(\b(?:from|import|declare module)\s+['"]|\bimport\(\s*['"])(\.{1,2}\/[^'"]*)\.ts(?=['"])/g

const resolve = (file: string, stem: string): string => posix.join(posix.dirname(file), `${stem}.d.ts`)

const interfacesIn = (text: string): string[] => text.match(/(?<=^ *(?:export )?interface )\w+/gm) ?? []

/**
 * The files that `import` needs a copy of: the entries, those with an interface that the entries extend, and all that import
 * one of these. A program that has both forms of a plugin's entry would otherwise extend one interface twice.
 */
function neededTwice(declarations: ReadonlyMap<string, string>, entries: readonly string[]): Set<string> {
  const blocks = [...declarations.values()].flatMap((text) => text.match(/^declare module [^]*?^\}/gm) ?? [])
  const extended = new Set(blocks.flatMap(interfacesIn))
  const files = new Set(entries)
  for (const [file, text] of declarations)
    if (interfacesIn(text).some((name) => extended.has(name))) files.add(file)
  const imports = [...declarations].flatMap(([file, text]) =>
    [...text.matchAll(SPECIFIER)].map(([, , stem]) => ({ file, target: resolve(file, stem!) })),
  )
  for (const needed of files) for (const { file, target } of imports) if (target === needed) files.add(file)
  return files
}

/** @param declarations the text of each file, by its path below `directory`. */
export function writeDeclarations(
  declarations: ReadonlyMap<string, string>,
  entries: readonly string[],
  directory: string,
): void {
  const twice = neededTwice(declarations, entries)
  for (const [file, text] of declarations) {
    // tsc does not rewrite the `.ts` of relative specifiers in declarations (TypeScript#61037).
    const write = (path: string, isModule: (target: string) => boolean): void => {
      const rewritten = text.replace(
        SPECIFIER,
        (_, before: string, stem: string) =>
          `${before}${stem}.${isModule(resolve(file, stem)) ? 'js' : 'cjs'}`,
      )
      writeFileSync(join(directory, path), rewritten)
    }
    mkdirSync(dirname(join(directory, file)), { recursive: true })
    write(file.replace(/ts$/, 'cts'), () => false)
    if (twice.has(file)) write(file, (target) => twice.has(target))
  }
}
