/**
 * Validates and prepares the guards of a write. A guard makes a write depend on another key, usually a lock: the write
 * takes effect only if that key still exists, and was created at the given revision. With the guard `{ key:
 * 'locks/report', createRevision: 1041 }`, a process that has lost this lock can no longer write.
 *
 * A write can have several guards: its own, and those that its store has as defaults from `store.with({ guard })`. The
 * type `Guards` is the first guard, with any others in its field `outerGuards`.
 *
 * This file does the work before the write is proposed to the replicated log, mainly for call-options.ts and
 * write/write.ts. Whether the guards hold is decided later, when the state machine applies the write.
 */
import type { Access } from '../../../core/api/hook-events.ts'
import type { Store } from '../../api/store.ts'
import type { Guard } from '../../../core/api/types.ts'
import { invalidArgument } from '../../../core/base/arguments.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type Guards, listGuards, MAX_GUARDS } from '../../../core/machine/index.ts'

const AS_OPTION = { code: 'INVALID_OPTION' } as const

/**
 * Validates the option `guard`, and returns a copy. Unknown fields are ignored, so that a caller can pass an `Entry` as
 * a guard.
 */
export function checkGuard(input: unknown): Guards {
  const guard = checkOne(input)
  // `input` may be the result of `combineGuards`. That result is validated again when it becomes the default of a
  // store, and when a client sends it to its node.
  const { outerGuards } = input as Guards
  return Array.isArray(outerGuards) ? fromList([guard, ...outerGuards.map(checkOne)]) : guard
}

function checkOne(input: unknown): Guard {
  if (typeof input !== 'object' || input === null)
    throw invalidArgument('guard', input, '{ key, createRevision }', AS_OPTION)
  const { key, createRevision } = input as Guard
  try {
    checkKey(key)
  } catch {
    throw invalidArgument('guard.key', key, 'a key: 1 to 1024 bytes of UTF-8', AS_OPTION)
  }
  if (!Number.isSafeInteger(createRevision) || createRevision < 1)
    throw invalidArgument('guard.createRevision', createRevision, 'a revision above 0', AS_OPTION)
  return Object.freeze({ key, createRevision })
}

/**
 * Merges the guards of a call (`inner`) with the guards of its store (`outer`), and drops duplicates.
 *
 * @throws `INVALID_OPTION` - there are more than `MAX_GUARDS`.
 */
export function combineGuards(inner: Guards | undefined, outer: Guards | undefined): Guards | undefined {
  if (inner === undefined || outer === undefined) return inner ?? outer
  return fromList([...listGuards(inner), ...listGuards(outer)])
}

function fromList(all: readonly Guard[]): Guards {
  const distinct = new Map(all.map((guard) => [`${guard.createRevision}:${guard.key}`, Object.freeze(guard)]))
  if (distinct.size > MAX_GUARDS) {
    const text = `guard: found ${distinct.size} guards with those of the store, expected at most ${MAX_GUARDS}`
    throw new ConcordError('INVALID_OPTION', text, { details: { option: 'guard' } })
  }
  const [innerGuard, ...outerGuards] = distinct.values()
  return outerGuards.length === 0
    ? innerGuard!
    : Object.freeze({ ...innerGuard!, outerGuards: Object.freeze(outerGuards) })
}

/**
 * `store.with({ guard: NO_GUARD })` removes the store's guards, instead of adding one. The symbol is registered, because
 * a plugin may import another copy of this package.
 */
export const NO_GUARD = Symbol.for('concord.noGuard')

/** Caches the results of `withoutGuards`. */
const unguarded = new WeakMap<Store, Store>()

/**
 * Returns a store with the same defaults, but without guards. A method uses it, for example, to remove what it has
 * created, such as the key of a lock. That cleanup must succeed even if the caller's guard no longer holds.
 */
export function withoutGuards(store: Store): Store {
  if (!unguarded.has(store)) unguarded.set(store, store.with({ guard: NO_GUARD as never }))
  return unguarded.get(store)!
}

/**
 * Parses the form `CREATE_REVISION:KEY`, which a guard has in URLs and on the command line. Returns undefined if there
 * is no text.
 *
 * @throws `INVALID_OPTION` - the text has another form.
 */
export function parseGuard(text: string | undefined): Guard | undefined {
  if (text === undefined) return undefined
  const [, createRevision, key] = /^(\d+):(.+)$/s.exec(text) ?? []
  if (key === undefined)
    throw invalidArgument('guard', text, 'CREATE_REVISION:KEY, such as 1041:locks/report', AS_OPTION)
  return checkGuard({ key, createRevision: Number(createRevision) })
}

/**
 * Adds the permission `read` for each guard's key to the permissions that a write needs. The caller needs it because
 * the result of a guarded write reveals whether that key exists.
 */
export const withGuardAccess = (access: readonly Access[], guard: Guards | undefined): readonly Access[] =>
  guard === undefined
    ? access
    : [...access, ...listGuards(guard).map(({ key }) => ({ permission: 'read', key }) as const)]

/**
 * The error for an operation that was given a guard but cannot honour it, such as a change that the state machine does
 * not decide. Running the operation anyway would let the caller believe that it was guarded.
 */
export const cannotBeGuarded = (operation: string): ConcordError =>
  new ConcordError('INVALID_OPTION', `${operation} cannot have a guard; call it on a store without one`, {
    details: { option: 'guard' },
  })
