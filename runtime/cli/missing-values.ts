/**
 * Refuses a command line from which a value is missing, as it is when a script uses a variable that is not set.
 *
 * Without quotes, such a variable vanishes. In `del KEY --env $MODE --dry-run`, commander would then take `--dry-run`
 * for the mode, and the key would really be deleted. With quotes, the value is empty, which could be taken for "all"
 * or for "no condition".
 */
import type { Argument, Command, Option } from 'commander'
import { CliError, invalidValue } from './failure.ts'

const mayBeEmpty = new WeakSet<Option | Argument>()

/** Lets a flag or an argument be empty, such as the value of `put` or the prefix of `list`. */
export function acceptEmpty<Input extends Option | Argument>(input: Input): Input {
  mayBeEmpty.add(input)
  return input
}

/** Flags by their long and short names. */
type Flags = Map<string | undefined, Option>

/** Returns the flags of a command and of the commands above it. */
function flagsOf(command: Command): Flags {
  const flags: Flags = command.parent === null ? new Map() : flagsOf(command.parent)
  for (const option of command.options) flags.set(option.long, option).set(option.short, option)
  return flags
}

/** Returns `--env` for `--env=`, and `-o` for several short flags in one word, such as `-yo`. Other words are unchanged. */
function flagIn(word: string, flags: Flags): string {
  if (word.endsWith('=')) return word.slice(0, -1)
  if (!/^-\w+$/.test(word)) return word
  const others = word.slice(1, -1).split('')
  return others.every((letter) => flags.get(`-${letter}`)?.isBoolean()) ? `-${word.at(-1)}` : word
}

/**
 * Checks the values of the flags that `command` knows. It reads the words as they were typed, because commander takes
 * the global flags out first. `--request-id --yes a` would then look like `--request-id a`.
 *
 * @throws `USAGE` - a value is empty, or is itself a flag.
 */
export function checkFlagValues(command: Command, argv: readonly string[]): void {
  const flags = flagsOf(command)
  const isFlag = (word: string): boolean => /^-[-h]/.test(word) || flags.has(word.slice(0, 2))
  for (const [at, word] of argv.entries()) {
    if (word === '--') return
    const name = flagIn(word, flags)
    const option = flags.get(name)
    const value = word.endsWith('=') ? '' : argv[at + 1]
    if (option?.required !== true || value === undefined) continue
    if (value === '' && !mayBeEmpty.has(option)) throw invalidValue(name, value, 'a value, or no such flag')
    if (!isFlag(value)) continue
    const next = `${option.long}=${value}, if that is the value`
    throw new CliError('USAGE', `${name}: found the flag ${value}, expected a value`, next)
  }
}

/**
 * Checks the arguments of a command whose line has been parsed.
 *
 * @throws `USAGE` - an argument is empty.
 */
export function checkArguments({ registeredArguments, processedArgs, options }: Command): void {
  const next = options.some(({ long }) => long === '--all') ? '--all, if you mean all keys' : undefined
  for (const [at, argument] of registeredArguments.entries()) {
    if (mayBeEmpty.has(argument) || ![processedArgs[at]].flat().includes('')) continue
    throw new CliError('USAGE', `${argument.name()}: found "", expected a value`, next)
  }
}
