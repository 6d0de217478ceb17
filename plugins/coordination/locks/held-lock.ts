/** Builds the object that the holder of a lock gets, in a way that is cheap for locks that are held only briefly. */
import type { Key, Revision } from '../../../engine/plugin.ts'
import type { HeldLock } from './types.ts'

/** The key under which a lock object keeps its claim's `AbortController`, for `LAZY_SIGNAL`. */
const LOST = Symbol('lost')

/**
 * The getter of `lock.signal`, which all locks share. Node.js creates a controller's signal only when it is first read,
 * so a lock whose signal is never read needs none. Creating a signal, or a getter, for every lock would be costly for
 * short locks.
 */
const LAZY_SIGNAL: PropertyDescriptor = {
  enumerable: true,
  configurable: true,
  get(this: { readonly [LOST]: AbortController }): AbortSignal {
    return this[LOST].signal
  },
}

/** @param lost is aborted when the lock is lost. */
export function heldLock(name: string, key: Key, token: Revision, lost: AbortController): HeldLock {
  const guard = Object.freeze({ key, createRevision: token })
  const lock = Object.defineProperty({ name, token, guard }, LOST, { value: lost })
  return Object.defineProperty(lock, 'signal', LAZY_SIGNAL) as HeldLock
}
