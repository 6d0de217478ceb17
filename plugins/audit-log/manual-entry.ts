/** Manual entries, written by the application. Since any caller may write them, their size is limited. */
import { ConcordError, toJson } from '../../core/plugin.ts'
import { type Extra, type Kind, OWN } from './writer/batch.ts'
import type { ManualEntry } from './methods.ts'
import { jsonOf } from './text.ts'

/** Maximum length of each text, in characters: readers of the log hold a whole line in memory. */
const MAX_TEXT = 1024
/** Maximum length of `metadata` as JSON, in characters. */
const MAX_METADATA = 16_384

/**
 * @param actor the caller, as `token:ID`.
 * @throws `INVALID_ARGUMENT` - a text is longer than 1024 characters, or `metadata` is longer than 16,384 characters as
 * JSON, or cannot be converted to JSON.
 */
export function manualEntry(
  { operation, key, user, result = 'ok', metadata }: ManualEntry,
  actor: string | undefined,
): { readonly kind: Kind; readonly key: string | undefined; readonly extra: Extra } {
  for (const [field, text] of Object.entries({ operation, key, user }))
    checkLength(field, text?.length ?? 0, MAX_TEXT)
  const code = result === 'ok' ? 'OK' : 'ERROR'
  return {
    kind: { ...OWN, operation, code, user: actor, within: 'audit.log' },
    key,
    extra: { onBehalfOf: user, metadata: metadataOf(metadata) },
  }
}

function metadataOf(metadata: unknown): string | undefined {
  if (metadata === undefined) return undefined
  const json = jsonIn(metadata)
  if (json === undefined) {
    const text = 'metadata: found a value that cannot be converted to JSON, expected plain data'
    throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'metadata' } })
  }
  checkLength('metadata', json.length, MAX_METADATA, ' as JSON')
  return json
}

/** Undefined for functions, symbols and circular references. */
function jsonIn(value: unknown): string | undefined {
  if (typeof value === 'function' || typeof value === 'symbol') return undefined
  try {
    return jsonOf(toJson(value))
  } catch {
    return undefined
  }
}

function checkLength(field: string, length: number, max: number, as = ''): void {
  if (length <= max) return
  const text = `${field}: found ${length} characters${as}, expected at most ${max}`
  throw new ConcordError('INVALID_ARGUMENT', text, { details: { field } })
}
