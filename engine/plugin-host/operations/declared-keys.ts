/** Tests whether a call of a plugin's operation keeps to the keys that it has declared in `touches`. */
import type { Touched } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import type { UsedKey } from '../../calls/order/touches.ts'

/**
 * Tests the keys of one call of the store. An object stands for a key that is read. A string stands for a key that is
 * written, unless `isRead` is true.
 */
export type KeysTest = (touches: readonly UsedKey[], isRead: boolean) => boolean

export function keysTestOf(declared: readonly Touched[]): KeysTest {
  const mayRead = keyMatcherOf(declared)
  const mayWrite = keyMatcherOf(declared.filter((touch) => touch.isRead !== true))
  return (touches, isRead) => {
    const mayUse = isRead ? mayRead : mayWrite
    return touches.every((touch) => (typeof touch === 'string' ? mayUse(touch) : mayRead(touch.key)))
  }
}

/**
 * Returns a function that tests whether `declared` lists a key of the application, by itself or by a prefix. Items with
 * a `space` do not describe the application's keys, and are ignored.
 */
function keyMatcherOf(declared: readonly Touched[]): (key: Key) => boolean {
  const ofApplication = declared.filter(({ space = '' }) => space === '')
  const keys = new Set(ofApplication.map(({ key }) => key))
  const prefixes = ofApplication.flatMap(({ prefix }) => prefix ?? [])
  return (key) => keys.has(key) || prefixes.some((prefix) => key.startsWith(prefix))
}
