// The tables of verbs in docs/cli.md, from the help of the `concord` command and of the built-in plugins.

import type { Command } from 'commander'
import { Cli } from '../runtime/cli/cli.ts'
import { asSentence } from '../runtime/cli/help-layout.ts'
import { addPluginVerb, verbsOfPlugins } from '../runtime/cli/plugin-verbs.ts'
import { createProgram } from '../runtime/cli/program.ts'
import { cell } from './marked-block.ts'

/** The page has a section on each of these verbs, so their rows have only the first sentence of their help. */
const WITH_SECTION = new Set(['start', 'dev', 'doctor', 'put', 'txn', 'export', 'import', 'lock'])

/** One table for each group of the help, and one for each plugin. */
export async function verbsTables(): Promise<string> {
  const { command: program } = createProgram()
  for (const verb of await verbsOfPlugins(new Cli({}), 'built in')) {
    addPluginVerb(program, verb, () => Promise.resolve(), `The plugin \`${verb.plugin}\`:`)
  }
  const groups = Map.groupBy(program.createHelp().visibleCommands(program), (verb) => verb.helpGroup())
  const tables = [...groups].map(([heading, verbs]) => {
    const rows = verbs.flatMap((verb) => rowsOf(verb, verb.name()))
    return `### ${heading.replace(/:$/, '')}\n\n| verb | what it does | flags |\n|---|---|---|\n${rows.join('\n')}`
  })
  return tables.join('\n\n')
}

/** The row of a verb, or the rows of a family such as `member`. */
function rowsOf(verb: Command, name: string): string[] {
  if (verb.commands.length > 0) {
    return verb.commands.flatMap((inner) => rowsOf(inner, `${name} ${inner.name()}`))
  }
  const usage = verb.usage().replace('[options]', '').replaceAll(/[<>]/g, '').replaceAll('...', '…')
  const line = `${name} ${usage.trim().toUpperCase()}`.trim()
  const flags = verb.options.map(({ long }) => `\`${long}\``).join(', ')
  const help = asSentence(verb.description())
  const text = WITH_SECTION.has(name) ? help.replace(/(?<=\.) [A-Z].*/s, '') : help
  return [`| \`${line}\` | ${cell(text)} | ${flags} |`]
}
