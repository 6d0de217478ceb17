/**
 * Lists the options that each method of the store takes, and creates the errors for unknown or misplaced options.
 * If the intended call can be guessed, the error says what to write instead.
 *
 * Plugins can declare further options. A plugin is "off" if it is not enabled on this node.
 */
import { describe } from '../../../core/base/arguments.ts'
import { didYouMeanOption, optionElsewhere, secondsIn } from '../../../core/base/hints.ts'
import { abridge, quote } from '../../../core/base/quote.ts'
import { ConcordError } from '../../../core/errors.ts'

/**
 * What a store needs to offer a plugin's operation without having its code: the name of the plugin, and whether the
 * operation returns a stream.
 */
export interface PluginMethod {
  readonly plugin: string
  readonly isStream: boolean
  /** The stream is endless. Only a client that has not connected yet relies on this field. */
  readonly isResumable?: boolean | undefined
}

const CALL_OPTIONS = ['timeoutMs', 'signal']
const READ_OPTIONS = [...CALL_OPTIONS, 'consistency', 'minRevision']
const WRITE_OPTIONS = [...CALL_OPTIONS, 'requestId', 'guard']

/** The options of each method, besides those that plugins declare. */
export const OPTIONS = {
  defaults: new Set([...CALL_OPTIONS, 'consistency']),
  call: new Set(CALL_OPTIONS),
  /** The defaults of `with`. */
  with: new Set([...CALL_OPTIONS, 'consistency', 'guard']),
  txnFunction: new Set([...CALL_OPTIONS, 'guard']),
  /** `status` ignores a default `consistency`, because a node without a leader must still report its status. */
  status: new Set([...CALL_OPTIONS, 'consistency']),
  read: new Set(READ_OPTIONS),
  local: new Set([...CALL_OPTIONS, 'consistency']),
  entries: new Set([...READ_OPTIONS, 'prefix', 'after', 'keysOnly']),
  write: new Set(WRITE_OPTIONS),
  put: new Set([...WRITE_OPTIONS, 'ttl']),
  putIf: new Set([...WRITE_OPTIONS, 'ttl', 'ifRevision', 'ifAbsent', 'expected', 'condition']),
  deleteIf: new Set([...WRITE_OPTIONS, 'ifRevision', 'expected', 'condition']),
  increment: new Set([...WRITE_OPTIONS, 'by', 'ttl']),
} as const

/** What is known of plugins that are off, for errors that name them. Plain data, which a node sends to its clients. */
export interface OffPlugins {
  /** Maps each option that such a plugin declares to the name of the plugin. */
  readonly options: Readonly<Record<string, string>>
  /** Plugins whose options are unknown, because their code is not loaded. */
  readonly silent: readonly string[]
  /** Operations that they would add to the store, by name. */
  readonly operations?: Readonly<Record<string, PluginMethod>> | undefined
}

/** Returns the name of the plugin that declares this option, if that plugin is off. */
export const offPluginWith = (option: string, off: OffPlugins | undefined): string | undefined =>
  off !== undefined && Object.hasOwn(off.options, option) ? off.options[option] : undefined

/** The error for an option that is not among the `allowed` ones. */
export function unknownOption(name: string, allowed: ReadonlySet<string>, off?: OffPlugins): ConcordError {
  const plugin = offPluginWith(name, off)
  if (plugin !== undefined) {
    const advice = `Turn it on: plugins: { ${JSON.stringify(plugin)}: true }`
    const text = `option ${quote(name)} belongs to the plugin ${plugin}, which is not on here. ${advice}`
    return new ConcordError('INVALID_OPTION', text, { details: { option: name, plugin } })
  }
  const text = `option ${quote(name)} is not an option of this call; it takes ${[...allowed].join(', ')}`
  const hint = hintForName(name, allowed, off?.silent ?? [])
  return new ConcordError('INVALID_OPTION', withHint(text, hint), { details: { option: abridge(name) } })
}

/** The error for an options argument that is not an object. */
export function optionsNotAnObject(argument: unknown, allowed: ReadonlySet<string>): ConcordError {
  const text = `options: found ${describe(argument)}, expected an object`
  return new ConcordError('INVALID_OPTION', withHint(text, hintForArgument(argument, allowed)))
}

/** Appends a hint to a message, as a further sentence. A hint begins with a space, or is empty. */
export const withHint = (text: string, hint: string): string => (hint === '' ? text : `${text}.${hint}`)

function hintForName(name: string, allowed: ReadonlySet<string>, unloadedPlugins: readonly string[]): string {
  if (name === 'requestId' && allowed === OPTIONS.txnFunction)
    return ' To retry a transaction function safely, let it put a key that marks the order as done, and return early if it finds that key. See "Retrying a write safely" in docs/api.md'
  if (unloadedPlugins.length > 0)
    return ` It may belong to a plugin that is off here: ${unloadedPlugins.join(', ')}`
  return didYouMeanOption(name, allowed) || hintForCondition(name, allowed)
}

/** Points to `putIf` if a plain write was given a condition, which other stores take as an option of `set`. */
function hintForCondition(name: string, allowed: ReadonlySet<string>): string {
  const option = OPTIONS.putIf.has(name) ? name : optionElsewhere(name)
  const isCondition = option !== undefined && OPTIONS.putIf.has(option) && !OPTIONS.put.has(option)
  const isWrite = WRITE_OPTIONS.every((writeOption) => allowed.has(writeOption))
  if (!isCondition || !isWrite) return ''
  const methods = OPTIONS.deleteIf.has(option) ? 'putIf and deleteIf' : 'putIf'
  return ` "${option}" is an option of ${methods}`
}

/**
 * Returns a hint if the options argument looks like a TTL, an amount or a prefix, which other stores take in that
 * position. It also recognizes Redis's `'EX', 60`.
 */
function hintForArgument(argument: unknown, allowed: ReadonlySet<string>): string {
  if (typeof argument === 'number') {
    const meant = ['by', 'ttl'].find((name) => allowed.has(name))
    return meant === undefined ? '' : ` Write { ${meant}: ${describe(argument)} }`
  }
  if (typeof argument !== 'string') return ''
  if (allowed.has('prefix')) return ` Write { prefix: ${describe(argument)} }`
  const isTtl =
    allowed.has('ttl') && (secondsIn(argument) !== undefined || optionElsewhere(argument) === 'ttl')
  return isTtl ? ` Write { ttl: ${secondsIn(argument) ?? 'SECONDS'} }` : ''
}
