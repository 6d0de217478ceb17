/**
 * The `concord` command: parses the arguments, runs one verb, and turns a failure into a message and an exit code. A
 * verb that is not built in may be a plugin's: only then, and for help, is the config loaded.
 */
import { type Command, CommanderError } from 'commander'
import { escapeText } from '../../core/base/control-characters.ts'
import { closestTo, optionElsewhere } from '../../core/base/hints.ts'
import { ConcordError } from '../../core/errors.ts'
import { again, Cli, endWithReader, type GlobalFlags } from './cli.ts'
import {
  CliError,
  COMMAND,
  EXIT,
  exitCodeOf,
  flagFor,
  isUnexpected,
  sentenceOf,
  type Where,
} from './failure.ts'
import { inOwnSpelling } from './original-spellings.ts'
import type { PluginVerb } from './plugin-verbs.ts'
import type { Parsed } from './watch/watch.ts'
import { type Program, createProgram } from './program.ts'
import { hasColor, red } from './text.ts'

export async function main(argv: readonly string[]): Promise<number> {
  process.stdout.on('error', endWithReader)
  const program = createProgram()
  try {
    const line = inOwnSpelling(argv)
    if (asksForPlugins(program, line)) await addVerbsForHelp(program, line)
    return await parse(program, line.length === 0 ? ['help'] : line)
  } catch (error) {
    return fail(error, program)
  }
}

async function parse(program: Program, argv: readonly string[]): Promise<number> {
  const done = await attempt(program, argv)
  if (typeof done === 'number') return done
  if (done.code !== 'commander.unknownCommand') throw usage(program, done)
  return parseWithPlugins(argv, done)
}

/** Runs the verb and returns its exit code, or returns the parse error. */
async function attempt(program: Program, argv: readonly string[]): Promise<number | CommanderError> {
  try {
    await program.command.parseAsync(argv, { from: 'user' })
    return program.exitCode()
  } catch (error) {
    if (!(error instanceof CommanderError)) return fail(error, program)
    if (error.exitCode === 0) return 0
    return error.code === 'commander.help' ? EXIT.usage : error
  }
}

/** Uses a new program for each attempt, because the last one has parsed part of the line. */
async function parseWithPlugins(argv: readonly string[], unknown: CommanderError): Promise<number> {
  const program = createProgram()
  let why = ''
  let line = argv
  try {
    line = await addVerbsOfPlugins(program, argv)
  } catch (error) {
    if (!ConcordError.is(error)) throw error
    why = `. Verbs of your own plugins are unknown, because the config has an error: ${error.message}`
  }
  const done = await attempt(program, line)
  if (typeof done === 'number') return done
  if (done.code !== unknown.code) throw usage(program, done)
  // An application may have opened the node with another config.
  const last = createProgram()
  await addVerbsOfPlugins(last, argv).catch(() => undefined)
  const after = await attempt(last, await addVerbsOfPlugins(last, argv, 'built in'))
  if (typeof after === 'number') return after
  if (after.code !== unknown.code) throw usage(last, after)
  throw unknownVerb(last, /'([^']*)'/.exec(after.message)?.[1] ?? '', why)
}

/** Returns the arguments to parse, without a command after `--`. */
async function addVerbsOfPlugins(
  program: Program,
  argv: readonly string[],
  from: 'config' | 'built in' = 'config',
  heading?: string,
): Promise<readonly string[]> {
  const { verbsOfPlugins, addPluginVerb, runPluginVerb } = await import('./plugin-verbs.ts')
  const { command } = program
  // The global flags select the config; the flags of the verb are not known yet.
  const early = createProgram().command
  early.parseOptions([...argv])
  const verbs = await verbsOfPlugins(new Cli(early.opts()), from)
  const { line, behind } = divided(argv, verbs)
  for (const verb of verbs) {
    const run = async (parsed: Parsed): Promise<void> =>
      program.endWith(await runPluginVerb(new Cli(command.opts()), verb, parsed, behind))
    addPluginVerb(command, verb, run, heading)
  }
  return line
}

/**
 * Splits off the command after `--`, for a verb that can run one. A word that begins with `-` is an argument there, as
 * for every verb: no program has such a name.
 */
function divided(
  argv: readonly string[],
  verbs: readonly PluginVerb[],
): { readonly line: readonly string[]; readonly behind: readonly string[] | undefined } {
  const at = argv.indexOf('--')
  const words = at < 0 ? '' : `${wordsOf(argv.slice(0, at)).join(' ')} `
  const runsCommand = verbs.some(({ name, isWatch }) => isWatch && words.startsWith(`${name} `))
  if (!runsCommand || argv[at + 1]?.startsWith('-') === true) return { line: argv, behind: undefined }
  return { line: argv.slice(0, at), behind: argv.slice(at + 1) }
}

/**
 * Verbs of the config's plugins, and of those that come with Concord, so that the help shows what there is to turn on.
 *
 * @throws `USAGE` - no verb has that name: commander would print the help of all.
 */
async function addVerbsForHelp(program: Program, argv: readonly string[]): Promise<void> {
  await addVerbsOfPlugins(program, argv).catch(() => undefined)
  const words = wordsOf(argv)
  const isThere = (): boolean => program.command.commands.some((verb) => words.includes(verb.name()))
  if (isThere()) return
  const others = addVerbsOfPlugins(program, argv, 'built in', 'Plugins that are off in the config here:')
  // Parsing reports an invalid flag.
  if (words.length === 0) return void (await others.catch(() => undefined))
  await others
  if (!isThere()) throw unknownVerb(program, words[0]!)
}

/** Help that names no built-in verb also lists the verbs of plugins. */
function asksForPlugins({ command }: Program, argv: readonly string[]): boolean {
  if (argv.length === 0) return true
  if (!argv.some((word) => word === '-h' || word === '--help' || word === 'help')) return false
  const words = wordsOf(argv)
  return !command.commands.some((verb) => words.includes(verb.name()))
}

/** Words that may be verbs: neither global flags nor their values. None when a flag is invalid; parsing reports that. */
function wordsOf(argv: readonly string[]): string[] {
  try {
    const { operands, unknown } = createProgram().command.parseOptions([...argv])
    return [...operands, ...unknown].filter((word) => word !== 'help' && !word.startsWith('-'))
  } catch (error) {
    if (error instanceof CommanderError) return []
    throw error
  }
}

/** commander's own sentence, without its prefix and its line of suggestions. */
function usage(program: Program, error: CommanderError): CliError {
  const [first = '', ...rest] = error.message.replace(/^error: /, '').split('\n')
  const suggestion = rest.join(' ').replace(/^\(|\)$/g, '')
  const message = suggestion === '' ? first : `${first}. ${suggestion}`
  if (/^unknown option '--token(?:=|'$)/.test(first)) {
    const why = 'there is no flag for a token: all users of the machine can see the arguments of a command'
    return new CliError('USAGE', why, '--token-file FILE, or the variable CONCORD_TOKEN')
  }
  const [verb] = program.command.args
  const known = program.command.commands.find((each) => each.name() === verb)
  const hint = known === undefined || suggestion !== '' ? '' : verbForOption(first, known)
  return new CliError('USAGE', message + hint, `${COMMAND} help${known === undefined ? '' : ` ${verb}`}`)
}

/** For an option by its name in another store, or for an argument that is given as an option: `list --prefix a`. */
function verbForOption(message: string, { options, registeredArguments }: Command): string {
  if (/^unknown option '-[^-]/.test(message)) return '. Write -- before values that start with a hyphen'
  const [, found] = /^unknown option '--([^'=]+)/.exec(message) ?? []
  if (found === undefined) return ''
  const argument = registeredArguments.find((each) => each.name().toLowerCase() === found.toLowerCase())
  if (argument !== undefined) return `. ${argument.name()} is an argument: write only its value`
  const meant = optionElsewhere(found)
  if (meant === undefined || !options.some(({ long }) => long === flagFor(meant))) return ''
  return `. Did you mean ${flagFor(meant)}${meant === 'ttl' ? ', such as 30s' : ''}?`
}

function unknownVerb(program: Program, found: string, why = ''): CliError {
  const family = program.command.commands.find((known) => known.name() === program.command.args[0])
  const verbs = (family ?? program.command).commands.map((known) => known.name())
  const full = family === undefined ? found : `${family.name()} ${found}`
  const meant = verbFor(found, verbs)
  const hint = meant === undefined ? why : `. Did you mean "${meant}"?`
  const page = family?.name() ?? meant
  return new CliError(
    'USAGE',
    `unknown verb ${JSON.stringify(full)}${hint}`,
    `${COMMAND} help${page === undefined ? '' : ` ${page}`}`,
  )
}

function fail(error: unknown, program: Program): number {
  const where: Where = {
    verb: program.verb(),
    key: program.key(),
    flags: program.flags(),
    again: again(program.command.opts<GlobalFlags>()),
  }
  const [code = '', ...rest] = sentenceOf(error, where).split(':')
  process.stderr.write(`${red(code, hasColor(process.stderr))}:${rest.join(':')}\n`)
  if (isUnexpected(error) && error instanceof Error)
    process.stderr.write(`${escapeText(String(error.stack))}\n`)
  return exitCodeOf(error, where.verb)
}

/** What other tools call the verbs of this command. */
const SYNONYMS: readonly (readonly string[])[] = [
  ['put', 'set', 'add', 'write', 'store', 'save', 'insert', 'update', 'create', 'new'],
  ['get', 'read', 'cat', 'show', 'print', 'fetch', 'exists', 'has', 'mget'],
  ['del', 'delete', 'rm', 'remove', 'unset', 'drop', 'revoke'],
  ['list', 'ls', 'keys', 'scan', 'dir'],
  ['touch', 'expire', 'renew', 'persist'],
  ['start', 'run', 'serve', 'server', 'up'],
  ['import', 'load'],
  ['backup', 'restore', 'backups'],
  ['token', 'auth', 'user', 'login'],
  ['export', 'dump'],
  ['status', 'cluster', 'info', 'ping', 'stats'],
  ['members', 'nodes', 'peers'],
  ['txn', 'transaction', 'multi', 'incr', 'increment', 'decr', 'cas'],
  ['watch', 'subscribe', 'follow'],
]

/** The verb that was meant: by another name, or misspelt. */
function verbFor(found: string, verbs: readonly string[]): string | undefined {
  const names = SYNONYMS.find((group) => group.includes(found.toLowerCase())) ?? []
  return verbs.find((verb) => names.includes(verb)) ?? closestTo(found, verbs)
}
