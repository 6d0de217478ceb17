/** The verbs that the command and the built-in plugins declare. */
import type { Command } from 'commander'
import { Cli } from '../../../runtime/cli/cli.ts'
import { verbsOfPlugins } from '../../../runtime/cli/plugin-verbs.ts'
import { createProgram } from '../../../runtime/cli/program.ts'

interface DeclaredVerb {
  readonly name: string
  /** A plugin's verb with code that runs before, or instead of, a connection to the node. */
  readonly runsLocally: boolean
}

const namesOf = (verb: Command): string[] =>
  verb.commands.length === 0
    ? [verb.name()]
    : verb.commands.flatMap(namesOf).map((inner) => `${verb.name()} ${inner}`)

export async function declaredVerbs(): Promise<DeclaredVerb[]> {
  const { command } = createProgram()
  // Commander lists `help` only among the visible commands.
  const own = new Set([...command.commands, ...command.createHelp().visibleCommands(command)])
  const ofPlugins = await verbsOfPlugins(new Cli({}), 'built in')
  return [
    ...[...own].flatMap(namesOf).map((name) => ({ name, runsLocally: false })),
    ...ofPlugins.map((verb) => ({
      name: verb.name,
      runsLocally: 'run' in verb && (verb.runHere !== undefined || verb.runStandalone !== undefined),
    })),
  ]
}
