/**
 * Validates a plugin's definition, the object that its author passes to `definePlugin`. A mistake such as a misspelled
 * field then causes an error that names the field, instead of a failure while the node runs. The fields are documented
 * in `PluginDefinition` (contract.ts).
 *
 * `checkDefinition` is called by `definePlugin`, so that the author sees the error at once. It is called again when a
 * config loads the plugin (runtime/config/load/plugin-source.ts), because a plugin may come from another copy of this
 * package, or be a plain object that never passed through `definePlugin`.
 *
 * The larger parts of a definition are:
 * - `slice`: the plugin's part of the replicated state machine, which is code that every node runs.
 * - `operations` and `methods`: functions that the plugin adds to the store. operations/operation-definition.ts checks
 *   them.
 * - `commands`: subcommands that the plugin adds to the `concord` command line. A subcommand is also called a verb.
 */
import { APPLY_VERSION, checkSettings } from '../../core/machine/settings.ts'
import type { Context } from './context-types.ts'
import type { JsonSchema, Plugin, PluginDefinition } from './contract.ts'
import type { NeededPackage } from './needed-package.ts'
import type { CheckResult, ChecksCall } from './verbs/plugin-checks.ts'
import type { CommandOption, PluginCommand } from './verbs/plugin-command.ts'
import type { Slice } from './state/slice.ts'
import { checkFields, isNonArrayObject, invalid, CORE_FLAGS, CORE_VERBS } from './definition-checks.ts'
import { type Operation, operation } from './operations/operation.ts'
import { checkMethods, checkOperations } from './operations/operation-definition.ts'
import { PERMISSIONS } from './routes/routes.ts'

type UntypedDefinition = PluginDefinition<string, object, object, unknown, unknown, unknown>

/** The fields of `PluginDefinition` that `AnyDefinition` declares again, with types that fit any plugin. */
type InferredField = 'options' | 'packages' | 'slice' | 'setup' | 'operations' | 'commands' | 'checks'

/**
 * A validated definition as Concord uses it internally: `PluginDefinition` without its type parameters. Its `requires`
 * also includes the names in `enables`, because `checkDefinition` adds them.
 */
export interface AnyDefinition extends Omit<UntypedDefinition, InferredField> {
  readonly options?: { readonly json: JsonSchema } | undefined
  readonly packages?: ((options: object) => readonly NeededPackage[]) | undefined
  readonly slice?: Slice<unknown, unknown> | undefined
  readonly setup: (ctx: Context<unknown, unknown>, options: object) => unknown
  readonly operations?: Readonly<Record<string, Operation>> | undefined
  readonly commands?: readonly PluginCommand[] | undefined
  readonly checks?: ((call: ChecksCall) => Promise<readonly CheckResult[]>) | undefined
}

const FIELDS = [
  'name',
  'version',
  'apiVersion',
  'options',
  'packages',
  'requires',
  'enables',
  'after',
  'callOptions',
  'everyMember',
  'managesMembers',
  'isTransient',
  'records',
  'slice',
  'setup',
  'operations',
  'methods',
  'commands',
  'checks',
]
const COMMAND_FIELDS = [
  'name',
  'summary',
  'arguments',
  'options',
  'permission',
  'confirm',
  'run',
  'runHere',
  'runAtClient',
  'runStandalone',
  'takesCommand',
  'isText',
  'text',
  'progress',
  'exitCode',
]
const NAME = /^[a-z][a-z0-9]*(-[a-z0-9]+)*$/
const NAME_LENGTH = 40
const OPTION_TYPES: readonly string[] = [
  'string',
  'number',
  'duration',
  'boolean',
] satisfies CommandOption['type'][]
const OPTION_NAME = /^[a-z][a-z0-9]*(-[a-z0-9]+)*$/
const SEMVER =
  /^(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?(\+[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?$/

/**
 * Validates a definition, and returns a frozen shallow copy. If `operations` is a function, the copy has the result of
 * that function instead. The copy's `requires` also includes the names in `enables`.
 *
 * @throws `PLUGIN_INVALID` - names the invalid field.
 */
export function checkDefinition<N extends string, O, S, Ops>(definition: object): Plugin<N, O, S, Ops> {
  if (!isNonArrayObject(definition)) throw invalid('?', 'the definition', definition, 'a plain object')
  const { name, version, apiVersion, setup, checks, packages } = definition
  if (typeof name !== 'string' || !NAME.test(name) || name.length > NAME_LENGTH) {
    const expected = `lower case letters, digits and single dashes, a letter first, at most ${NAME_LENGTH}`
    throw invalid(typeof name === 'string' ? name : '?', 'name', name, expected)
  }
  checkFields(name, '', definition, FIELDS)
  if (typeof version !== 'string' || !SEMVER.test(version)) {
    throw invalid(name, 'version', version, 'a semantic version such as "1.2.3"')
  }
  if (apiVersion !== 1)
    throw invalid(name, 'apiVersion', apiVersion, '1, the only one that this version of Concord supports')
  if (typeof setup !== 'function') throw invalid(name, 'setup', setup, 'a function')
  if (checks !== undefined && typeof checks !== 'function')
    throw invalid(name, 'checks', checks, 'a function')
  if (packages !== undefined && typeof packages !== 'function')
    throw invalid(name, 'packages', packages, 'a function of the options')
  for (const flag of ['everyMember', 'managesMembers', 'isTransient']) {
    const value = definition[flag]
    if (value !== undefined && typeof value !== 'boolean') throw invalid(name, flag, value, 'true or false')
  }
  checkOptions(name, definition['options'])
  checkNames(name, 'requires', definition['requires'])
  checkNames(name, 'enables', definition['enables'])
  checkNames(name, 'after', definition['after'])
  checkCallOptions(name, definition['callOptions'])
  checkRecords(name, definition['records'])
  checkSlice(name, definition['slice'])
  if (
    definition['isTransient'] === true &&
    (definition['slice'] as AnyDefinition['slice'])?.change !== undefined
  )
    throw invalid(name, 'isTransient', true, 'false, because a restore cannot empty a slice with `change`')
  const declared = definition['operations']
  const operations: unknown = typeof declared === 'function' ? declared(operation) : declared
  checkOperations(name, operations)
  checkCommands(name, definition['commands'])
  checkMethods(name, definition['methods'])
  const { requires = [], enables } = definition as Pick<AnyDefinition, 'requires' | 'enables'>
  return Object.freeze({
    ...definition,
    ...(declared !== undefined && { operations }),
    ...(enables !== undefined && { requires: [...new Set([...requires, ...enables])] }),
  }) as unknown as Plugin<N, O, S, Ops>
}

function checkOptions(plugin: string, options: unknown): void {
  if (options === undefined) return
  if (
    !isNonArrayObject(options) ||
    !isNonArrayObject(options['json']) ||
    options['json']['type'] !== 'object'
  ) {
    throw invalid(plugin, 'options', options, "optionsSchema({ type: 'object', … })")
  }
}

function checkNames(plugin: string, field: string, names: unknown): void {
  if (names === undefined) return
  if (!Array.isArray(names)) throw invalid(plugin, field, names, 'an array of names of plugins')
  for (const [at, name] of names.entries()) {
    if (typeof name !== 'string' || !NAME.test(name)) {
      throw invalid(plugin, `${field}[${at}]`, name, 'the name of a plugin')
    }
    if (name === plugin) throw invalid(plugin, `${field}[${at}]`, name, 'the name of another plugin')
  }
}

function checkCallOptions(plugin: string, names: unknown): void {
  if (names === undefined) return
  const isName = (name: unknown) => typeof name === 'string' && /^[a-z][A-Za-z0-9]*$/.test(name)
  if (!Array.isArray(names) || !names.every(isName)) {
    throw invalid(plugin, 'callOptions', names, 'an array of names such as "dryRun"')
  }
  if (names.includes('guard'))
    throw invalid(plugin, 'callOptions', 'guard', 'another name, because every write has that option')
}

/** Checks `records`, which describes the records that the plugin keeps among the application's keys. */
function checkRecords(plugin: string, kinds: unknown): void {
  if (kinds === undefined) return
  if (!Array.isArray(kinds)) throw invalid(plugin, 'records', kinds, 'an array of { prefix, matches }')
  for (const [at, kind] of kinds.entries()) {
    const { prefix, matches } = Object(kind) as Record<string, unknown>
    if (typeof prefix !== 'string' || prefix === '')
      throw invalid(plugin, `records[${at}].prefix`, prefix, 'a prefix of keys, such as "jobs/"')
    if (typeof matches !== 'function') throw invalid(plugin, `records[${at}].matches`, matches, 'a function')
    checkFields(plugin, `records[${at}].`, kind, ['prefix', 'matches'])
  }
}

function checkSlice(plugin: string, slice: unknown): void {
  if (slice === undefined) return
  if (!isNonArrayObject(slice)) throw invalid(plugin, 'slice', slice, '{ version, apply }')
  checkFields(plugin, 'slice.', slice, [
    'version',
    'baseVersion',
    'applyVersion',
    'settings',
    'configure',
    'apply',
    'prefix',
    'change',
    'check',
    'storedValues',
  ])
  const { version, applyVersion, settings, configure, apply, prefix, change, check, storedValues } = slice
  if (!Number.isSafeInteger(version) || (version as number) < 1) {
    throw invalid(plugin, 'slice.version', version, 'a whole number from 1')
  }
  const { baseVersion = version } = slice
  if (
    !Number.isInteger(baseVersion) ||
    (baseVersion as number) < 1 ||
    (baseVersion as number) > (version as number)
  )
    throw invalid(plugin, 'slice.baseVersion', baseVersion, 'a whole number from 1 to `version`')
  if (applyVersion !== undefined && checkSettings({ applyVersion: applyVersion as number }) !== undefined) {
    const expected = `a whole number from 1 to ${APPLY_VERSION}; a higher one needs a newer version of Concord`
    throw invalid(plugin, 'slice.applyVersion', applyVersion, expected)
  }
  if (typeof apply !== 'function') throw invalid(plugin, 'slice.apply', apply, 'a function')
  if (settings !== undefined && typeof settings !== 'function')
    throw invalid(plugin, 'slice.settings', settings, 'a function of the options')
  if (configure !== undefined && typeof configure !== 'function')
    throw invalid(plugin, 'slice.configure', configure, 'a function')
  if (configure !== undefined && settings === undefined)
    throw invalid(plugin, 'slice.configure', configure, 'no `configure` in a slice without `settings`')
  if (change !== undefined && typeof change !== 'function')
    throw invalid(plugin, 'slice.change', change, 'a function')
  if (check !== undefined && typeof check !== 'function')
    throw invalid(plugin, 'slice.check', check, 'a function')
  if (check !== undefined && change === undefined)
    throw invalid(plugin, 'slice.check', check, 'no `check` in a slice without `change`')
  if (storedValues !== undefined && typeof storedValues !== 'boolean')
    throw invalid(plugin, 'slice.storedValues', storedValues, 'a boolean')
  if (prefix === undefined) return
  const prefixes = [prefix].flat()
  if (prefixes.length === 0 || prefixes.some((keyPrefix) => typeof keyPrefix !== 'string'))
    throw invalid(plugin, 'slice.prefix', prefix, 'a prefix of keys, or an array of at least one')
  if (change === undefined)
    throw invalid(plugin, 'slice.prefix', prefix, 'no prefix in a slice without `change`')
}

function checkCommands(plugin: string, commands: unknown): void {
  if (commands === undefined) return
  if (!Array.isArray(commands)) throw invalid(plugin, 'commands', commands, 'an array of commands')
  const seen = new Set<string>()
  for (const [at, command] of commands.entries()) {
    const field = `commands[${at}]`
    if (!isNonArrayObject(command)) throw invalid(plugin, field, command, '{ name, summary, run }')
    checkFields(plugin, `${field}.`, command, COMMAND_FIELDS)
    const { name, summary, run } = command
    if (typeof name !== 'string' || !name.split(' ').every((word) => NAME.test(word)) || seen.has(name)) {
      throw invalid(
        plugin,
        `${field}.name`,
        name,
        `words in lower case, each command once, such as "${plugin} list"`,
      )
    }
    if (CORE_VERBS.includes(name.split(' ')[0]!)) {
      throw invalid(
        plugin,
        `${field}.name`,
        name,
        `a first word that no verb of Concord has, such as "${plugin} list"`,
      )
    }
    seen.add(name)
    if (typeof summary !== 'string')
      throw invalid(plugin, `${field}.summary`, summary, 'a sentence for the help')
    if (typeof run !== 'function') throw invalid(plugin, `${field}.run`, run, 'a function')
    for (const optional of ['runHere', 'runAtClient', 'runStandalone', 'text', 'progress', 'exitCode']) {
      const callback = command[optional]
      if (callback !== undefined && typeof callback !== 'function')
        throw invalid(plugin, `${field}.${optional}`, callback, 'a function')
    }
    const takesCommand = command['takesCommand']
    if (takesCommand !== undefined && (takesCommand !== true || command['runStandalone'] === undefined)) {
      throw invalid(plugin, `${field}.takesCommand`, takesCommand, 'true, for a verb with runStandalone')
    }
    const may = command['permission']
    if (may !== undefined && !PERMISSIONS.includes(may)) {
      throw invalid(plugin, `${field}.permission`, may, `one of ${PERMISSIONS.join(', ')}`)
    }
    checkArguments(plugin, `${field}.arguments`, command['arguments'])
    checkCommandOptions(plugin, `${field}.options`, command['options'])
    const confirm = command['confirm']
    if (confirm !== undefined && typeof confirm !== 'string') {
      throw invalid(plugin, `${field}.confirm`, confirm, 'a question')
    }
  }
}

/** Checks the positional arguments of a subcommand. */
function checkArguments(plugin: string, field: string, list: unknown): void {
  if (list === undefined) return
  if (!Array.isArray(list)) throw invalid(plugin, field, list, 'an array of arguments')
  let optional = false
  for (const [at, argument] of list.entries()) {
    if (!isNonArrayObject(argument) || typeof argument['name'] !== 'string') {
      throw invalid(plugin, `${field}[${at}]`, argument, '{ name, summary }')
    }
    checkFields(plugin, `${field}[${at}].`, argument, [
      'name',
      'summary',
      'required',
      'variadic',
      'allowEmpty',
    ])
    const isOptional = argument['required'] === false
    if (optional && !isOptional)
      throw invalid(plugin, `${field}[${at}]`, argument['name'], 'optional arguments last')
    optional = isOptional
    if (argument['variadic'] === true && at !== list.length - 1) {
      throw invalid(plugin, `${field}[${at}]`, argument['name'], 'the variadic argument last')
    }
  }
}

/** Checks the flags of a subcommand, such as `--dry-run`. */
function checkCommandOptions(plugin: string, field: string, options: unknown): void {
  if (options === undefined) return
  if (!isNonArrayObject(options)) throw invalid(plugin, field, options, 'an object of options by long name')
  for (const [name, option] of Object.entries(options)) {
    if (!OPTION_NAME.test(name)) throw invalid(plugin, field, name, 'names such as "dry-run"')
    if (CORE_FLAGS.includes(name))
      throw invalid(plugin, field, name, `another name, because every verb has the flag --${name}`)
    if (!isNonArrayObject(option)) throw invalid(plugin, `${field}.${name}`, option, '{ type, summary }')
    checkFields(plugin, `${field}.${name}.`, option, ['type', 'summary', 'default', 'short', 'allowEmpty'])
    const { short } = option
    if (short !== undefined && !(typeof short === 'string' && /^[a-gi-npr-xz]$/.test(short)))
      throw invalid(
        plugin,
        `${field}.${name}.short`,
        short,
        'one lower-case letter, and not h, o, q or y, which every verb has',
      )
    if (!OPTION_TYPES.includes(option['type'] as string)) {
      throw invalid(plugin, `${field}.${name}.type`, option['type'], `one of ${OPTION_TYPES.join(', ')}`)
    }
  }
}
