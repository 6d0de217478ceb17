// The table of helpers in docs/plugin-extras.md, from their docstrings. `npm run schema` writes it.

import { posix } from 'node:path'
import * as exported from '../engine/plugin.ts'
import { cell } from './marked-block.ts'
import type { Read } from './methods/declarations.ts'

const ENTRY = 'engine/plugin.ts'
/** These make up a plugin's definition, and have sections of their own. */
const NOT_HELPERS = new Set(['definePlugin', 'operation', 'optionsSchema'])

/** Lists the functions, classes and constants of `concord-kv/plugin`, each with the first sentence of its docstring. */
export function helpersTable(read: Read): string {
  const rows = Object.keys(exported)
    .filter((name) => !NOT_HELPERS.has(name))
    .sort((a, b) => a.localeCompare(b, 'en'))
    .map((name) => {
      const sentence = /^[A-Z][^@]*?\.(?= |$)/.exec(docstringOf(name, ENTRY, read))?.[0]
      if (sentence === undefined) throw new Error(`${name} needs a docstring that begins with a sentence`)
      return `| \`${name}\` | ${cell(sentence)} |`
    })
  return ['| helper | description |', '|---|---|', ...rows].join('\n')
}

/** Follows `name` from `file` to its declaration. Returns its docstring as one line, or '' if it has none. */
function docstringOf(name: string, file: string, read: Read): string {
  const text = read(file)
  const from = new RegExp(String.raw`^(?:export|import) \{[^}]*\b${name}\b[^}]*\} from '(.+)'`, 'm').exec(
    text,
  )?.[1]
  if (from !== undefined) return docstringOf(name, posix.join(posix.dirname(file), from), read)
  const declared = new RegExp(String.raw`/\*\*((?:(?!\*/).)*)\*/\s+export (?:async )?\w+ ${name}\b`, 's')
  return (declared.exec(text)?.[1] ?? '').replaceAll(/\s*\n \*/g, '').trim()
}
