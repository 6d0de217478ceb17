/** Errors for invalid definitions of plugins: the field, what was found, what was expected. */
import { didYouMean } from '../base/hints.ts'
import { ConcordError } from '../errors.ts'

export function checkFields(plugin: string, path: string, record: object, known: readonly string[]): void {
  for (const field of Object.keys(record)) {
    if (known.includes(field)) continue
    const hint = didYouMean(field, known)
    throw new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": unknown field ${path}${field}.${hint}`, {
      details: { plugin, field: `${path}${field}` },
    })
  }
}

export function refuse(plugin: string, field: string, found: unknown, expected: string): never {
  throw new ConcordError(
    'PLUGIN_INVALID',
    `plugin "${plugin}": ${field} is ${show(found)}; expected ${expected}`,
    { details: { plugin, field, expected } },
  )
}

function show(found: unknown): string {
  if (found === undefined) return 'missing'
  if (typeof found === 'string') return JSON.stringify(found)
  if (Array.isArray(found)) return 'an array'
  if (typeof found === 'number' || typeof found === 'boolean' || found === null) return String(found)
  return typeof found === 'object' ? 'an object of another shape' : `a ${typeof found}`
}

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
