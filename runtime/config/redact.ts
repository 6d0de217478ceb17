/**
 * Removes the secrets from a config that is printed: values that a schema marks `x-secret` and, as a safety net, text
 * under a name that looks like a secret, and credentials in any other text.
 */
import { HIDDEN, hideCredentials } from '../../core/credentials.ts'
import { isPlainObject, setOwn, type Tree } from './load/layers.ts'
import { isWithin, type Place } from './marks.ts'

const secretName =
  /(?:^|[a-z_-])(?:secret|password|passwd|passphrase|token|credentials?|api_?key|private_?key)s?$/i

/** Whether text at this place is hidden even if no schema marks it as secret. The items of a list go by the list's name. */
export const looksSecret = (place: Place): boolean =>
  secretName.test(place.findLast((key) => !/^\d+$/.test(key)) ?? '')

/** A printable copy: secrets hidden, functions and instances named. `path` is the place of `value`. */
export function redact(value: unknown, secrets: readonly Place[], path: Place = []): unknown {
  if (isWithin(secrets, path)) return value === undefined ? undefined : HIDDEN
  if (typeof value === 'string' && looksSecret(path)) return HIDDEN
  if (typeof value === 'string') return hideCredentials(value)
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value === 'function') return `[function ${value.name || 'anonymous'}]`
  if (Array.isArray(value)) return value.map((item, at) => redact(item, secrets, [...path, String(at)]))
  if (!isPlainObject(value)) {
    return typeof value === 'object' && value !== null ? `[${value.constructor.name}]` : value
  }
  const copy: Tree = {}
  for (const key of Object.keys(value)) setOwn(copy, key, redact(value[key], secrets, [...path, key]))
  return copy
}
