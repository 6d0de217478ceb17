/**
 * What to give the `write` taps so that a key gets a stored value again. What the caller reads is not always that: a `read` tap
 * may mask a part, and writing the mask would destroy the data.
 */
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { quote } from '../../../core/base/quote.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { deepEqualValues, encodeValue } from '../../../core/codec/index.ts'
import type { ConcordError } from '../../../core/errors.ts'
import { type Hooks, valuePlugins } from '../../../core/hooks/hooks.ts'
import { type StoredRecord, refusedFor, tapsWrite, tryRead, tryWrite } from '../transforms.ts'

/**
 * Leaves out the `read` taps of plugins without a `write` tap, because nothing would undo their changes.
 *
 * @param seen the value after all `read` taps.
 * @throws `UNSUPPORTED` - a plugin masks the value for this caller, and cannot be left out.
 */
export async function valueToRewrite(
  hooks: Hooks,
  record: StoredRecord,
  seen: unknown,
  request: CallRequest,
): Promise<unknown> {
  const { key } = record
  let { value } = record
  /** Whether a tap that was left out looks at the caller, by plugin. */
  const leftOut = new Map<string, boolean>()
  for (const plugin of new Set(hooks.read.tapsOf(key).map((tap) => tap.plugin))) {
    const taps = { tapsOf: () => hooks.read.tapsOf(key).filter((tap) => tap.plugin === plugin) }
    const readOf = (stored: unknown) => tryRead(taps, { ...record, value: stored }, request, deepEqualValues)
    const read = readOf(value)
    const isByCaller = read.callerDependent.length > 0
    if (read.transformer === undefined) {
      // This caller may have got the ciphertext.
      if (!isByCaller) continue
      const once = await tryWrite(hooks, [plugin], { key, value }, request)
      if (sizeOf(once) <= sizeOf(value) || deepEqualValues(readOf(once).value, value)) continue
      // A tap that sets a field, such as a time, does not make the value larger with each write.
      const twice = await tryWrite(hooks, [plugin], { key, value: once }, request)
      if (sizeOf(twice) > sizeOf(once)) throw masked(plugin, key)
      continue
    }
    if (!tapsWrite(hooks, plugin)) {
      leftOut.set(plugin, isByCaller)
      continue
    }
    value = read.value
    if (!isByCaller) continue
    // A mask is not written back in another form, or reads the same for different values.
    const probe = altered(value)
    const stored = await tryWrite(hooks, [plugin], { key, value: probe }, request)
    if (deepEqualValues(stored, probe) || !deepEqualValues(readOf(stored).value, probe))
      throw masked(plugin, key)
  }
  if (leftOut.size === 0) return seen
  // A tap that was left out may undo the `write` tap of another plugin.
  const stored = await tryWrite(hooks, valuePlugins(hooks), { key, value }, request)
  if (deepEqualValues(stored, value)) return value
  const again = tryRead(hooks.read, { ...record, value: stored }, request, deepEqualValues)
  if (deepEqualValues(again.value, seen)) return value
  for (const [plugin, isByCaller] of leftOut) if (isByCaller) throw masked(plugin, key)
  return seen
}

/** In bytes; Infinity for a value that cannot be stored. */
function sizeOf(value: unknown): number {
  const writer = new Writer()
  try {
    encodeValue(writer, value)
  } catch {
    return Infinity
  }
  return writer.length
}

/** A value of the same shape, with other strings and numbers. */
function altered(value: unknown): unknown {
  if (typeof value === 'string') return `0${value}0`
  if (typeof value === 'number') return value + 1
  if (Array.isArray(value)) return value.map(altered)
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype)
    return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, altered(field)]))
}

const masked = (plugin: string, key: string): ConcordError =>
  refusedFor(
    plugin,
    `may mask the value of ${quote(key)} for this caller, so writing it again could destroy data. Call as one that gets the whole value, or use \`put\``,
    { key },
  )
