/** Shared by the checks of definitions and of operations: their errors, and the names that plugins may not take. */
import { didYouMean } from '../../core/base/hints.ts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { ConcordError } from '../../core/errors.ts'

export function checkFields(
  plugin: string,
  path: string,
  record: object,
  knownFields: readonly string[],
): void {
  for (const field of Object.keys(record)) {
    if (knownFields.includes(field)) continue
    const hint = didYouMean(field, knownFields)
    throw new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": unknown field ${path}${field}.${hint}`, {
      details: { plugin, field: `${path}${field}` },
    })
  }
}

export const invalid = (
  plugin: string,
  field: string,
  value: unknown,
  expected: string,
  hint = '',
): ConcordError =>
  invalidArgument(field, value, expected, {
    code: 'PLUGIN_INVALID',
    prefix: `plugin "${plugin}"`,
    details: { plugin, field, expected },
    hint,
  })

export function isNonArrayObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** The first words of the command line's own verbs: a plugin's verb that began with one would never be reached. */
export const CORE_VERBS: readonly string[] = [
  'start',
  'dev',
  'init',
  'status',
  'health',
  'snapshot',
  'doctor',
  'bench',
  'fsck',
  'recover',
  'version',
  'help',
  'get',
  'put',
  'del',
  'touch',
  'ttl',
  'list',
  'txn',
  'export',
  'import',
  'config',
  'plugin',
  'tls',
  'members',
  'member',
  'leader',
]

/** Flags of every verb: an option of a plugin's verb with such a name would never get its value. */
export const CORE_FLAGS: readonly string[] = [
  'output',
  'raw',
  'quiet',
  'timeout',
  'consistency',
  'data',
  'endpoint',
  'cacert',
  'config',
  'env',
  'token-file',
  'token-stdin',
  'yes',
  'help',
  'version',
]
