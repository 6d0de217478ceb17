/**
 * Derives the verb of an operation from its declaration: required fields are positional arguments, the others are flags.
 * The verb is an ordinary command that calls the method of the store, so command lines of other versions can run it too.
 */
import { secondsIn } from '../../../core/base/hints.ts'
import { parseJsonOrText } from '../../../core/codec/tagged-json.ts'
import type { ClientCommandCall, CommandArgument, CommandOption, PluginCommand } from './plugin-command.ts'
import type { AnyDefinition } from '../definition.ts'
import { type Field, type Operation, isRequired, kebab, remoteFields } from '../operations/operation.ts'
import { addPluginMethod, callPlugin, callWaitingMethod } from '../../calls/store-methods.ts'
import { waitingMethodOf } from '../../calls/waiting-methods.ts'

/** All verbs of a plugin, in the order of the help: a command that is named like an operation takes its position. */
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

export const verbName = (name: string, { verb }: Operation): string | undefined =>
  verb === false ? undefined : (verb?.name ?? kebab(name).replace('.', ' '))

const FLAGS: Readonly<Record<Field['type'], CommandOption['type']>> = {
  string: 'string',
  number: 'number',
  integer: 'number',
  duration: 'duration',
  boolean: 'boolean',
  array: 'string',
  value: 'string',
}

function verbOf(plugin: string, name: string, operation: Operation): PluginCommand | undefined {
  const { summary, verb = {}, stream = false } = operation
  if (verb === false) return undefined
  const input = remoteFields(operation.input)
  const fields = Object.entries(input)
  const first = verb.arguments ?? fields.filter(([, field]) => isRequired(field)).map(([field]) => field)
  const placed = first.map((one, at) =>
    typeof one === 'string' ? argumentOf(one, input[one]!, at === first.length - 1) : one,
  )
  const isPlaced = (field: string): boolean => placed.some((argument) => argument.name === kebab(field))
  // The rest has the same meaning in a command.
  const { show, input: convert, ...shared } = verb
  const run = (call: ClientCommandCall): unknown => {
    addPluginMethod(name, { plugin, isStream: stream })
    const converted = convert?.(call) ?? {}
    const others = fields.filter(([field]) => !Object.hasOwn(converted, field))
    const given = { ...inputOf(others, call), ...converted }
    const { store, signal, timeoutMs } = call
    const result =
      callWaitingMethod(store, name, { ...given, signal, timeoutMs }) ??
      callPlugin(store, name, { ...given, signal })
    if (show === undefined) return result
    return stream
      ? shown(result as AsyncIterable<unknown>, (record) => show(record, given as never))
      : (result as Promise<unknown>).then((done) => show(done as never, given as never))
  }
  return {
    ...shared,
    name: verbName(name, operation)!,
    summary: verb.summary ?? summary,
    // The operation checks the permissions that it declares, however it is called.
    permission: operation.access === 'public' ? 'public' : 'store',
    arguments: placed,
    options: {
      ...Object.fromEntries(
        fields
          .filter(([field]) => !isPlaced(field))
          .map(([field, about]) => [kebab(field), flagOf(field, about)]),
      ),
      ...(operation.requestId === true && { 'request-id': REQUEST_ID }),
    },
    run,
    // A node of another version ignores flags that its own verb lacks, but refuses unknown fields of an input. A lost
    // `--glob` would make `delete-where` delete more. A wait has to outlast the node that it began at.
    ...((operation.strict !== undefined || waitingMethodOf(name)?.plugin === plugin) && { runAtClient: run }),
  }
}

const argumentOf = (name: string, field: Field, isLast: boolean): CommandArgument => ({
  name: kebab(name),
  summary: field.description ?? name,
  required: isRequired(field),
  variadic: field.type === 'array' && isLast,
})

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

function holdsOf(field: Field): DerivedOption['holds'] {
  const { type, additionalProperties } = (field.type === 'value' && field.schema) || {}
  if (field.type === 'array' || type === 'array') return 'list'
  return type === 'object' && additionalProperties ? 'map' : undefined
}

/** A boolean that defaults to true takes a value, so that `--wide false` can turn it off. */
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

function inputOf(fields: readonly (readonly [string, Field])[], call: ClientCommandCall): object {
  const given: Record<string, unknown> = { requestId: call.options['request-id'] }
  for (const [name, field] of fields) {
    const found = call.arguments[kebab(name)] ?? call.options[kebab(name)]
    // A variadic argument without words is an empty list.
    const isGiven = Array.isArray(found) ? found.length > 0 : found !== undefined
    if (isGiven) given[name] = read(field, found)
  }
  return given
}

/** Converts text of the command line: a list is comma-separated or JSON, a value is parsed as JSON if it is valid. */
function read(field: Field, found: unknown): unknown {
  if (field.type === 'array') {
    const items = Array.isArray(found) ? (found as unknown[]) : itemsIn(String(found))
    const each: Field = field.items.type === 'object' ? { type: 'value' } : field.items
    return items.map((item) => read(each, item))
  }
  if (typeof found !== 'string') return found
  if (field.type === 'number' || field.type === 'integer' || field.type === 'duration') {
    const seconds = field.type === 'duration' ? secondsIn(found, field.minimum) : undefined
    return seconds ?? (found.trim() === '' ? found : Number(found))
  }
  if (field.type === 'boolean') return found === 'true' ? true : found === 'false' ? false : found
  return field.type === 'value' ? parseJsonOrText(found) : found
}

/** Splits the text of a list into its items. Items that contain commas need the JSON form. */
export function itemsIn(text: string): readonly unknown[] {
  const list = text.startsWith('[') ? parseJsonOrText(text) : undefined
  return Array.isArray(list) ? list : text.split(',')
}
