/**
 * The rows for the commands of `concord`. They come from the program's own commands and from the verbs of the plugins.
 *
 * - Misplaced: a flag before the command or before its arguments, a flag that the command lacks, an argument that is
 *   written as a flag, or one argument too many.
 * - Repeated: each flag twice. Both values must arrive, except that the last one wins if the flag has a single value.
 * - Wrong type: a word for each flag or argument that is declared as something else than text.
 *
 * The lines are parsed in this process. For the verb of an operation, a row looks at the input that reaches the
 * operation. For any other command, it looks at the arguments and flags that reach the command's action. Only the rows
 * with a wrong type run that action, because many actions check the types themselves.
 */
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { Command, Option } from 'commander'
import { isAsyncIterable } from '../../../core/base/guards.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { type Field, kebab } from '../../../engine/plugin-host/operations/input-fields.ts'
import { commandsOf, verbName } from '../../../engine/plugin-host/verbs/operation-verb.ts'
import type { CommandCall, Operation, Store } from '../../../engine/plugin.ts'
import { Cli } from '../../../runtime/cli/cli.ts'
import { createAuthority } from '../../../runtime/cli/commands/x509.ts'
import { addPluginVerb, verbsOfPlugins, type VerbWithCode } from '../../../runtime/cli/plugin-verbs.ts'
import { createProgram } from '../../../runtime/cli/program.ts'
import type { Parsed } from '../../../runtime/cli/watch/watch.ts'
import { calls as examples } from '../rights/operations.ts'
import { probeOperation, recordingStore, type Row, type Subject, textOf } from './table.ts'

interface Verb {
  readonly words: readonly string[]
  /** Undefined for a command of the program itself. */
  readonly ofPlugin?: VerbWithCode
  /** The operation from which the verb is derived, if any. */
  readonly operation?: Operation | undefined
}

/** Two values that pass for text, numbers, durations and JSON alike, and that occur nowhere else in a line. */
const [FIRST, SECOND] = ['7001', '7002']
const ARGUMENT = '7000'
const WORD = 'many'

/** The arguments that have a syntax of their own. */
const ARGUMENTS: Readonly<Record<string, string>> = { grants: 'read:a/', KIND: 'get' }

/** The global flags that are checked while a line is parsed, and that the sample values do not fit. */
const GLOBAL_VALUES: Readonly<Record<string, readonly string[]>> = {
  '--output': ['jsonl', 'table'],
  '--consistency': ['strong', 'eventual'],
}

/** The placeholders in the help, such as `<n>`, that stand for something else than text. */
const TYPED = /<(?:n|number|bytes|duration|format|level|revision:key)>/i

/**
 * The flags that have a single value, although no declared type says so. A new flag for text fails the test until it
 * either adds up or is listed here.
 */
const SINGLE = new Set(
  `after cacert cluster config data dir env file format from head key key-file operation order over path pattern
   prefix regex request-id result state to token-file user`.split(/\s+/),
)

const leavesOf = (command: Command): string[][] =>
  command.commands.flatMap((one) =>
    one.commands.length === 0 ? [[one.name()]] : leavesOf(one).map((words) => [one.name(), ...words]),
  )

async function declaredVerbs(): Promise<Verb[]> {
  const probe = { name: 'probe', operations: { 'probe.echo': probeOperation } } as unknown as AnyDefinition
  const operations = new Map<string | undefined, Operation>([['probe echo', probeOperation]])
  for (const { name, of } of examples) if (of) operations.set(verbName(name, of.operation), of.operation)
  const ofPlugins = [
    ...((await verbsOfPlugins(new Cli({}), 'built in')) as VerbWithCode[]),
    { ...commandsOf(probe)[0]!, plugin: 'probe', isWatch: false },
  ]
  return [
    ...leavesOf(createProgram().command).map((words) => ({ words })),
    ...ofPlugins.map((one) => ({
      words: one.name.split(' '),
      ofPlugin: one,
      operation: operations.get(one.name),
    })),
  ]
}

/** Returns the command of the verb in a new program, because a program remembers the line that it has parsed. */
function commandOf({ words, ofPlugin }: Verb, run: (parsed: Parsed) => Promise<void>): Command {
  const { command: program } = createProgram()
  if (ofPlugin !== undefined) addPluginVerb(program, ofPlugin, run)
  return words.reduce((parent, word) => parent.commands.find((one) => one.name() === word)!, program)
}

const programOf = (command: Command): Command => (command.parent ? programOf(command.parent) : command)

async function runOn(store: Store, { ofPlugin }: Verb, parsed: Parsed): Promise<void> {
  const result = await ofPlugin!.run({ ...parsed, store } as CommandCall)
  if (isAsyncIterable(result)) for await (const _ of result) break
}

/** What has become of a line: either the input that has arrived, or the message with which the line was refused. */
interface Seen {
  readonly input?: string
  readonly refusal?: string
}

async function parse(command: Command, line: readonly string[]): Promise<Seen> {
  try {
    await programOf(command).parseAsync(['--quiet', ...line], { from: 'user' })
    return {}
  } catch (error) {
    const { code = '', message } = error as Error & { readonly code?: string }
    if (/^(?:commander\.|USAGE$|INVALID_)/.test(code)) return { refusal: message }
    throw error
  }
}

/** Parses the line, and changes nothing. */
async function observe(verb: Verb, line: readonly string[]): Promise<Seen> {
  const input: unknown[] = []
  const command = commandOf(verb, async (parsed) => {
    const fields = Object.keys(verb.operation?.input ?? {}).map(kebab)
    input.push(Object.fromEntries(Object.entries(parsed.options).filter(([name]) => !fields.includes(name))))
    if (verb.operation === undefined) return void input.push(parsed.arguments)
    await runOn(recordingStore(input), verb, parsed).catch((error: unknown) => {
      if (input.length === 1) throw error
    })
  })
  if (verb.ofPlugin === undefined)
    command.action(() => void input.push(command.processedArgs, command.opts()))
  const seen = await parse(command, line)
  return seen.refusal === undefined ? { input: textOf([input, programOf(command).opts()]) } : seen
}

const isText = (field: Field): boolean =>
  field.type === 'value' ||
  (field.type === 'string' && field.enum === undefined) ||
  (field.type === 'array' && field.items.type === 'string')

function* rowsOf(verb: Verb, run: (line: readonly string[]) => Promise<Seen>): Generator<Row> {
  const { words, operation } = verb
  const command = commandOf(verb, async () => undefined)
  const fields = new Map(Object.entries(operation?.input ?? {}).map(([name, field]) => [kebab(name), field]))
  const names = command.registeredArguments.map((one) => one.name())
  const args = names.map((name) => ARGUMENTS[name] ?? ARGUMENT)
  const mandatory = command.options.filter((one) => one.mandatory).flatMap(({ long }) => [long!, ARGUMENT])
  const line = [...words, ...args, ...mandatory]

  const row = (mistake: string, fault: Row['fault']): Row => ({
    title: `concord ${words.join(' ')}: ${mistake}`,
    fault,
  })
  const unlessRefused = ({ input = 'done', refusal }: Seen, ...named: string[]): string | undefined =>
    named.some((one) => refusal?.includes(one)) ? undefined : (refusal ?? input)
  const wellPlaced = async (given: readonly string[]): Promise<string> => {
    const { input, refusal } = await observe(verb, given)
    assert.ok(input, `the sample is refused: ${refusal}`)
    return input
  }
  const refused = (mistake: string, given: readonly string[], named: string): Row =>
    row(mistake, async () => unlessRefused(await observe(verb, given), named))

  yield refused('a flag of another command', [...line, '--of-another'], '--of-another')
  if (command.registeredArguments.at(-1)?.variadic !== true)
    yield refused('one argument too many', [...line, WORD], 'too many arguments')
  for (const [at, name] of names.entries()) {
    const flag = `--${name.toLowerCase()}`
    if (!command.options.some(({ long }) => long === flag))
      yield refused(`${name} as a flag`, [...line, flag, FIRST], flag)
    if (fields.has(name) && !isText(fields.get(name)!)) {
      const given = line.with(words.length + at, WORD)
      yield row(`${name} of the wrong type`, async () =>
        unlessRefused(await run(given), WORD, `${name}: found`),
      )
    }
  }

  // The global flags are declared once for all commands, so one command stands for the others.
  const globals = words[0] === 'status' ? programOf(command).options : []
  // `--version` is a command of its own, and every line here has `--quiet`.
  const isSampled = ({ long }: Option): boolean => long !== '--version' && long !== '--quiet'
  for (const option of [...command.options, ...globals.filter(isSampled)]) {
    const flag = option.long!
    const field = fields.get(flag.slice(2))
    const values = option.argChoices ?? GLOBAL_VALUES[flag] ?? [FIRST, SECOND]
    const [first, second] = values.map((value) => (option.required ? [flag, value] : [flag])) as [
      string[],
      string[],
    ]

    // Only the program's own flags, such as `--no-load`, turn something off.
    const isOpposite = verb.ofPlugin === undefined && option.negate
    // The input must contain the value, or `true`, more often than without the flag.
    yield row(`${flag} in its place`, async () => {
      const input = await wellPlaced([...line, ...first])
      const count = (text: string): number =>
        text.split(option.required ? values[0]! : `${!isOpposite}`).length
      return count(input) > count(await wellPlaced(line)) ? undefined : input
    })
    const misplaced = {
      'before the command': [...first, ...line],
      'before the arguments': [...words, ...first, ...args, ...mandatory],
    }
    for (const [where, given] of Object.entries(option.mandatory ? {} : misplaced)) {
      yield row(`${flag} ${where}`, async () => {
        const seen = await observe(verb, given)
        if (seen.input === undefined) return unlessRefused(seen, flag, 'missing required argument')
        return seen.input === (await wellPlaced([...line, ...first])) ? undefined : seen.input
      })
    }
    if (!option.required) {
      yield refused(`${flag} with a value`, [...line, `${flag}=false`], flag)
      continue
    }

    const isTyped = field ? !isText(field) : option.argChoices !== undefined || TYPED.test(option.flags)
    if (isTyped)
      yield row(`${flag} of the wrong type`, async () =>
        unlessRefused(await run([...line, flag, WORD]), WORD, `${flag.slice(2)}: found`),
      )
    // Each text field of a strict operation is a condition, and a verb that deletes must not lose one.
    const isCondition = operation?.strict !== undefined && verb.ofPlugin?.confirm !== undefined && !isTyped
    const isSingle = field
      ? field.type !== 'array' && !isCondition && (field.type !== 'value' || SINGLE.has(option.name()))
      : (isTyped && flag !== '--guard') || SINGLE.has(option.name())
    yield row(`${flag} twice`, async () => {
      const seen = await observe(verb, [...line, ...first, ...second])
      if (seen.input?.includes(values[0]!) && seen.input.includes(values[1]!)) return undefined
      if (isSingle && seen.input === (await wellPlaced([...line, ...second]))) return undefined
      return unlessRefused(seen, flag)
    })
  }
}

export async function* commandRows(
  t: TestContext,
  { db, dir, dataDir, token }: Subject,
): AsyncGenerator<Row> {
  // Running a command redirects these to stderr. The mocks put them back at the end of the test.
  for (const name of ['log', 'info', 'debug'] as const) t.mock.method(console, name)
  const [tokenFile, txnFile] = [join(dir, 'token'), join(dir, 'txn.json')]
  await writeFile(tokenFile, token)
  await writeFile(txnFile, '{"success":[]}')
  // `tls issue` reads the authority before it checks its flags.
  const { cert, key } = createAuthority('inputs', { fromMs: Date.now(), untilMs: Date.now() + 60_000 })
  await Promise.all([writeFile(join(dir, 'ca.pem'), cert), writeFile(join(dir, 'ca.key'), key)])
  const paths = new Map([
    ['--dir', dir],
    ['--file', txnFile],
  ])
  for (const verb of await declaredVerbs()) {
    yield* rowsOf(verb, (line) => {
      const command = commandOf(verb, async (parsed) => verb.operation && runOn(db, verb, parsed))
      const own = command.options.flatMap(({ long = '' }) =>
        paths.has(long) ? [long, paths.get(long)!] : [],
      )
      return parse(command, ['--data', dataDir, '--token-file', tokenFile, ...line, ...own])
    })
  }
}
