/**
 * Gives each operation of a plugin a subcommand of `concord`, so that the plugin's author need not write one. An
 * operation is a method that a plugin adds to the store, with a declaration of its input fields. A subcommand is called
 * a verb here.
 *
 * By default, required fields become positional arguments, and the other fields become flags. For example, an operation
 * `tickets.close` with a required `id` and an optional `closedBy` becomes `concord tickets close <id> --closed-by
 * NAME`. The field `verb` of the declaration can adjust that, and `verb: false` means that the operation has no verb.
 *
 * The result is an ordinary `PluginCommand`, just like a verb that a plugin writes by hand. Its `run` converts the
 * words of the command line to an input, and calls the operation on the store. So the `concord` program needs no
 * special code for derived verbs, and can run them even against a node of another version.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { inShell, secondsIn } from '../../../core/base/hints.ts'
import { parseJsonOrText } from '../../../core/codec/tagged-json.ts'
import { isChangedNumber } from '../../helpers/typed-number.ts'
import type { ClientCommandCall, CommandArgument, CommandOption, PluginCommand } from './plugin-command.ts'
import type { AnyDefinition } from '../definition.ts'
import type { Operation } from '../operations/operation.ts'
import { type Field, isRequired, kebab, remoteFields } from '../operations/input-fields.ts'
import { toleratedFields } from '../operations/operation-input.ts'
import { addPluginMethod, callPlugin, callWaitingMethod } from '../../calls/store/store-methods.ts'
import { waitingMethodOf } from '../../calls/store/special-methods.ts'

/**
 * Returns all verbs of a plugin, hand-written and derived, in the order in which the help lists them. That is the order
 * of the operations. A hand-written `audit export` takes the position of the operation `audit.export`. Hand-written
 * verbs that match no operation come first.
 */
export function commandsOf({
  name,
  commands = [],
  operations = {},
}: AnyDefinition): readonly PluginCommand[] {
  const names = Object.keys(operations)
  const written = commands.map((command) => ({ command, at: names.indexOf(command.name.replace(' ', '.')) }))
  const derived = names.map((method, at) => ({ command: verbOf(name, method, operations[method]!), at }))
  return [...written, ...derived].sort((a, b) => a.at - b.at).flatMap(({ command }) => command ?? [])
}

/**
 * Returns the name of an operation's verb, or undefined if it has none. By default, an operation `tickets.deleteMany`
 * gets the verb `tickets delete-many`.
 */
export const verbName = (name: string, { verb }: Operation): string | undefined =>
  verb === false ? undefined : (verb?.name ?? kebab(name).replace('.', ' '))

/** The type of flag for each type of field. Lists and arbitrary values arrive as text, which `read` parses. */
const FLAGS: Readonly<Record<Field['type'], CommandOption['type']>> = {
  string: 'string',
  number: 'number',
  integer: 'number',
  duration: 'duration',
  boolean: 'boolean',
  array: 'string',
  value: 'string',
}

/** Derives the verb of one operation. Returns undefined if the operation has `verb: false`. */
function verbOf(plugin: string, name: string, operation: Operation): PluginCommand | undefined {
  const { summary, verb = {}, stream = false } = operation
  if (verb === false) return undefined
  // Leave out the fields that only a caller in the process of the node may pass.
  const input = remoteFields(operation.input)
  const fields = Object.entries(input)
  // The positional arguments. Each is either the name of a field, or a complete declaration of an argument.
  const first = verb.arguments ?? fields.filter(([, field]) => isRequired(field)).map(([field]) => field)
  const placed = first.map((argument, at) =>
    typeof argument === 'string' ? argumentOf(operation, argument, at === first.length - 1) : argument,
  )
  const isPlaced = (field: string): boolean => placed.some((argument) => argument.name === kebab(field))
  // `convert` builds input fields in the plugin's own way, and `show` transforms the result or each record of a stream.
  // The other settings in `verb` mean the same in a `PluginCommand`, and are copied into it.
  const { show, input: convert, ...shared } = verb
  const run = (call: ClientCommandCall): unknown => {
    // In the process of the command line, the store may not have a method for this operation yet.
    addPluginMethod(name, { plugin, isStream: stream })
    const converted = convert?.(call) ?? {}
    const others = fields.filter(([field]) => !Object.hasOwn(converted, field))
    const callInput = { ...inputOf(others, call), ...converted }
    const { store, signal, timeoutMs } = call
    // With `--wait`, some built-in operations are replaced by a method that also waits for the work to end.
    const result =
      callWaitingMethod(store, name, { ...callInput, signal, timeoutMs }) ??
      callPlugin(store, name, { ...callInput, signal })
    if (show === undefined) return result
    return stream
      ? shown(result as AsyncIterable<unknown>, (record) => show(record, callInput as never))
      : (result as Promise<unknown>).then((done) => show(done as never, callInput as never))
  }
  return {
    ...shared,
    name: verbName(name, operation)!,
    summary: verb.summary ?? summary,
    // `store` means that the verb demands no permission of its own. It needs none, because the operation checks the
    // permissions that it declares, however it is called.
    permission: operation.access === 'public' ? 'public' : 'store',
    arguments: placed,
    options: {
      ...Object.fromEntries(
        fields
          .filter(([field]) => !isPlaced(field))
          .map(([field, about]) => [
            kebab(field),
            { ...flagOf(field, about), allowEmpty: mayBeEmpty(operation, field, 'flag') },
          ]),
      ),
      ...(operation.requestId === true && { 'request-id': REQUEST_ID }),
    },
    run,
    // A verb normally runs on the node. In two cases, `runAtClient` makes it run in the command line instead:
    // - The operation is `strict`, which marks operations whose input selects records. A node's own verb ignores flags
    //   that its version does not know, so an ignored `--glob` would make `delete-where` delete too much. But if the
    //   command line builds the input, the node sees an unknown field, and refuses the call.
    // - The operation supports `--wait`. The wait has to continue even if the node at which it began stops.
    ...((operation.strict !== undefined || waitingMethodOf(name)?.plugin === plugin) && { runAtClient: run }),
  }
}

function argumentOf(operation: Operation, name: string, isLast: boolean): CommandArgument {
  const field = operation.input![name]!
  return {
    name: kebab(name),
    summary: field.description ?? name,
    required: isRequired(field),
    variadic: field.type === 'array' && isLast,
    allowEmpty: mayBeEmpty(operation, name, 'argument'),
  }
}

/** Whether the user may give an empty text for a field. That is what a script passes if its variable is not set. */
function mayBeEmpty(operation: Operation, name: string, place: 'argument' | 'flag'): boolean {
  const { strict, allowEmpty = false, type } = operation.input![name]!
  if (strict === true || allowEmpty) return allowEmpty
  if (name === 'prefix') return operation.effect === 'read'
  // An argument names what the verb acts on, unless it is a value to store or to send.
  if (place === 'argument') return type === 'value'
  return toleratedFields(operation)?.includes(name) ?? true
}

const REQUEST_ID: CommandOption = {
  type: 'string',
  summary: 'makes it safe to run the same command again',
}

/** A flag that is derived from a field of an operation's input. */
export interface DerivedOption extends CommandOption {
  /** Set if the field has several items, so that the command line adds up the values of a repeated flag. */
  readonly holds?: 'list' | 'map' | undefined
  /** Set if the field is a duration that may be 0. */
  readonly minimum?: 0 | undefined
}

/** Tells whether a field takes a list or a map, either by its own type or by its JSON Schema. */
function holdsOf(field: Field): DerivedOption['holds'] {
  const { type, additionalProperties } = (field.type === 'value' && field.schema) || {}
  if (field.type === 'array' || type === 'array') return 'list'
  return type === 'object' && additionalProperties ? 'map' : undefined
}

/**
 * Derives the flag for a field. A boolean flag normally takes no value. If the field defaults to true, the flag does
 * take a value, so that `--wide false` can turn it off.
 */
const flagOf = (name: string, field: Field): DerivedOption => ({
  type: field.type === 'boolean' && field.default === true ? 'string' : FLAGS[field.type],
  summary: `${field.description ?? name}${field.type === 'array' ? (field.items.type === 'object' ? ', as a JSON array' : ', with commas or as JSON') : ''}`,
  ...(holdsOf(field) && { holds: holdsOf(field) }),
  ...(field.type === 'duration' && field.minimum === 0 && { minimum: 0 }),
})

async function* shown(
  records: AsyncIterable<unknown>,
  show: (record: never) => unknown,
): AsyncGenerator<unknown> {
  for await (const record of records) yield show(record as never)
}

/** Builds the operation's input from the arguments and flags that the user gave for these fields. */
function inputOf(fields: readonly (readonly [string, Field])[], call: ClientCommandCall): object {
  const input: Record<string, unknown> = { requestId: call.options['request-id'] }
  for (const [name, field] of fields) {
    const rawValue = call.arguments[kebab(name)] ?? call.options[kebab(name)]
    // An argument that takes all remaining words is an empty list if there are none. That counts as not given.
    const isGiven = Array.isArray(rawValue) ? rawValue.length > 0 : rawValue !== undefined
    if (isGiven) input[name] = read(kebab(name), field, rawValue)
  }
  return input
}

/**
 * Converts what the user typed to the type of the field. A list is comma-separated or JSON. A field of the type `value`
 * is parsed as JSON if it is valid JSON, and otherwise stays text. Whether the result fits the field is not checked
 * here, because the operation checks its input anyway.
 *
 * @param name the argument or flag, for the error.
 * @throws `INVALID_VALUE` - the text is JSON that Concord refuses, such as an integer that would be rounded.
 * @throws `INVALID_ARGUMENT` - the text is a JSON list that has lost its quotes (see `itemsIn`), or a `value` is a
 * number that would not come back as typed, such as `1.10`.
 */
function read(name: string, field: Field, value: unknown): unknown {
  if (field.type === 'array') {
    const items = Array.isArray(value) ? (value as unknown[]) : itemsIn(name, String(value))
    const itemField: Field = field.items.type === 'object' ? { type: 'value' } : field.items
    return items.map((item) => read(name, itemField, item))
  }
  if (typeof value !== 'string') return value
  if (field.type === 'number' || field.type === 'integer' || field.type === 'duration') {
    const seconds = field.type === 'duration' ? secondsIn(value, field.minimum) : undefined
    return seconds ?? (value.trim() === '' ? value : Number(value))
  }
  if (field.type === 'boolean') return value === 'true' ? true : value === 'false' ? false : value
  if (field.type !== 'value') return value
  const parsed = parseJsonOrText(value)
  if (!isChangedNumber(value, parsed)) return parsed
  const expected = `${parsed} for the number, or ${inShell(JSON.stringify(value))} for the text`
  throw invalidArgument(name, value, expected)
}

/** Matches `[a,b]`, which is what a shell makes of an unquoted `["a","b"]`. It does not match `[a],[b]`. */
const UNQUOTED_LIST = /^\[[^[\],]*,[^[\]]*\]$/

/**
 * Splits the text of a list into its items. Items that contain commas need the JSON form.
 *
 * @param name the argument or flag, for the error.
 * @throws `INVALID_ARGUMENT` - the text is a JSON list that has lost its quotes. Its brackets would become part of the
 * items, and the range of `delete-where` would then begin before every key that starts with a lower-case letter.
 */
export function itemsIn(name: string, text: string): readonly unknown[] {
  const list = text.startsWith('[') ? parseJsonOrText(text) : undefined
  if (Array.isArray(list)) return list
  if (UNQUOTED_LIST.test(text))
    throw invalidArgument(name, text, 'a list without brackets, or JSON that is quoted for your shell')
  return text.split(',')
}

/** Lists the verbs of these plugins from their definitions alone, for the command line, which does not run `setup`. */
export function pluginCommands(
  plugins: readonly { readonly definition: AnyDefinition }[],
): readonly { readonly plugin: string; readonly command: PluginCommand }[] {
  return plugins.flatMap(({ definition }) =>
    commandsOf(definition).map((command) => ({ plugin: definition.name, command })),
  )
}
