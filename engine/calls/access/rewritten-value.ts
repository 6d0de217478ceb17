/**
 * Works out what to write in order to store an existing value again without losing data, for example to undo a change.
 * A plugin asks for this through `call.beforeWriteHooks`.
 *
 * Plugins can transform values with hook functions, called taps. A `write` tap runs before a value is stored, and a
 * `read` tap runs before a caller gets it. That leaves two obvious candidates, and each can be wrong:
 *
 * - The stored value is wrong if a plugin encrypts, because its `write` tap would encrypt the value a second time.
 * - The value that the caller reads is wrong if a plugin masks a part. If a card number reads as '****', writing that
 *   back would destroy the number.
 *
 * So this file runs the `read` taps that undo a `write` tap, such as decryption, and leaves out those that only mask.
 * Taps do not declare which kind they are. The code finds out by trial reads and writes, which store nothing. If it
 * finds no safe value, it refuses the call.
 *
 * A trial read also notes whether a tap "looks at the caller", that is, reads a field of the request such as `actor`.
 * Such a tap may show the whole value to some callers and mask it for others, so its result needs further tests.
 */
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { quote } from '../../../core/base/quote.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { deepEqualValues, encodeValue } from '../../../core/codec/index.ts'
import type { ConcordError } from '../../../core/errors.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import { valuePlugins } from '../../../core/hooks/value-taps.ts'
import { type StoredRecord, refusedFor, tapsWrite, tryRead, tryWrite } from './transforms.ts'

/**
 * Returns the value to give to the `write` taps. It works in two steps:
 * - It passes the stored value through the `read` taps, plugin by plugin. It leaves out the plugins that have no
 *   `write` tap, because nothing would undo their changes.
 * - If it has left out a plugin that changes the value, it checks by a trial write that this was safe.
 *
 * @param seen the value as the caller reads it, after all `read` taps.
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
  /** Maps each plugin that was left out to whether its `read` taps have looked at who is calling. */
  const leftOut = new Map<string, boolean>()
  for (const plugin of new Set(hooks.read.tapsOf(key).map((tap) => tap.plugin))) {
    const taps = { tapsOf: () => hooks.read.tapsOf(key).filter((tap) => tap.plugin === plugin) }
    const readOf = (stored: unknown) => tryRead(taps, { ...record, value: stored }, request, deepEqualValues)
    const read = readOf(value)
    const isByCaller = read.callerDependent.length > 0
    // Case 1: the plugin's `read` taps leave the value unchanged.
    if (read.transformer === undefined) {
      // Taps that ignore the caller treat everyone alike, so the value is safe to write.
      if (!isByCaller) continue
      // These taps may decrypt only for other callers, so `value` may still be encrypted. Test that with a trial write.
      // A second encryption would make the value larger, and reading it back would not give `value`.
      const once = await tryWrite(hooks, [plugin], { key, value }, request)
      if (sizeOf(once) <= sizeOf(value) || deepEqualValues(readOf(once).value, value)) continue
      // The value has grown, but the tap may only have added a field, such as a time. Write once more to tell the two
      // apart: setting the field again does not make the value larger, whereas encrypting it again does.
      const twice = await tryWrite(hooks, [plugin], { key, value: once }, request)
      if (sizeOf(twice) > sizeOf(once)) throw masked(plugin, key)
      continue
    }
    // Case 2: the plugin changes the value, but has no `write` tap that could undo the change. Leave it out.
    if (!tapsWrite(hooks, plugin)) {
      leftOut.set(plugin, isByCaller)
      continue
    }
    // Case 3: the plugin changes the value, and has a `write` tap. Take its result.
    value = read.value
    if (!isByCaller) continue
    // The plugin has looked at the caller, so it may have masked the value. To tell masking from decryption, write a
    // slightly different value (`probe`) and read it back. Refuse the call in two cases:
    // - `probe` is stored unchanged, so the plugin does not encrypt it.
    // - `probe` does not read back as it was written, so the plugin hides a part of it.
    const probe = altered(value)
    const stored = await tryWrite(hooks, [plugin], { key, value: probe }, request)
    if (deepEqualValues(stored, probe) || !deepEqualValues(readOf(stored).value, probe))
      throw masked(plugin, key)
  }
  if (leftOut.size === 0) return seen
  // Leaving a plugin out is wrong if its `read` tap undoes the `write` tap of another plugin. For example, if one
  // plugin encrypts and another decrypts, `value` is still encrypted. So make a trial write of `value` with the taps of
  // all plugins. `value` is safe if they store it unchanged, or if it reads back as `seen`.
  const stored = await tryWrite(hooks, valuePlugins(hooks), { key, value }, request)
  if (deepEqualValues(stored, value)) return value
  const again = tryRead(hooks.read, { ...record, value: stored }, request, deepEqualValues)
  if (deepEqualValues(again.value, seen)) return value
  // `value` has failed both tests, so the taps that were left out are needed. `seen` has passed through those taps, so
  // use it instead. But refuse if one of them has looked at the caller, because `seen` may then be masked.
  for (const [plugin, isByCaller] of leftOut) if (isByCaller) throw masked(plugin, key)
  return seen
}

/** Returns the encoded size in bytes, or Infinity for a value that cannot be stored. */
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
