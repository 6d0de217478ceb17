/**
 * The guards of a write, before it is proposed; `apply` decides whether they hold. Members of earlier versions cannot decode
 * guards, so the first write of a cluster with one raises its apply version, and so does the first with several.
 * COMPAT(wire, a02cb9ec)
 */
import type { Access } from '../../api/hook-events.ts'
import type { Store } from '../../api/store.ts'
import type { Guard } from '../../api/types.ts'
import { invalidArgument } from '../../base/arguments.ts'
import { checkKey } from '../../codec/index.ts'
import { ConcordError } from '../../errors.ts'
import {
  GUARD_VERSION,
  type Guards,
  type Header,
  listGuards,
  MAX_GUARDS,
  SEVERAL_GUARDS_VERSION,
} from '../../machine/index.ts'
import type { CallDeadline, ReplicatedLog } from '../../node/replicated-log.ts'
import { requireApplyVersion } from './apply-version.ts'

const AS_OPTION = { code: 'INVALID_OPTION' } as const

/** Returns a copy. Other fields are ignored, so that an `Entry` is a guard. */
export function checkGuard(given: unknown): Guards {
  const own = checkOne(given)
  // Combined guards are checked again: as the default of a store, and by the node of a client.
  const { outerGuards } = given as Guards
  return Array.isArray(outerGuards) ? fromList([own, ...outerGuards.map(checkOne)]) : own
}

function checkOne(given: unknown): Guard {
  if (typeof given !== 'object' || given === null)
    throw invalidArgument('guard', given, '{ key, createRevision }', AS_OPTION)
  const { key, createRevision } = given as Guard
  try {
    checkKey(key)
  } catch {
    throw invalidArgument('guard.key', key, 'a key: 1 to 1024 bytes of UTF-8', AS_OPTION)
  }
  if (!Number.isSafeInteger(createRevision) || createRevision < 1)
    throw invalidArgument('guard.createRevision', createRevision, 'a revision above 0', AS_OPTION)
  return Object.freeze({ key, createRevision })
}

/** The guards of both, each once. @throws `INVALID_OPTION` - they are too many. */
export function combineGuards(inner: Guards | undefined, outer: Guards | undefined): Guards | undefined {
  if (inner === undefined || outer === undefined) return inner ?? outer
  return fromList([...listGuards(inner), ...listGuards(outer)])
}

function fromList(all: readonly Guard[]): Guards {
  const distinct = new Map(all.map((one) => [`${one.createRevision}:${one.key}`, Object.freeze(one)]))
  if (distinct.size > MAX_GUARDS) {
    const text = `guard: found ${distinct.size} guards with those of the store, expected at most ${MAX_GUARDS}`
    throw new ConcordError('INVALID_OPTION', text, { details: { option: 'guard' } })
  }
  const [own, ...outerGuards] = distinct.values()
  return outerGuards.length === 0 ? own! : Object.freeze({ ...own!, outerGuards: Object.freeze(outerGuards) })
}

/** As the `guard` of `with`, it removes the guards of the store. */
export const NO_GUARD = Symbol('noGuard')

const unguarded = new WeakMap<Store, Store>()

/**
 * The same store, with all its defaults except its guards. It is for a method that removes what it has created, such as the key
 * of a lock: that must succeed after the guard of its caller has ended.
 */
export function withoutGuards(store: Store): Store {
  if (!unguarded.has(store)) unguarded.set(store, store.with({ guard: NO_GUARD as never }))
  return unguarded.get(store)!
}

/**
 * Reads a guard from its text form in URLs and on the command line, `CREATE_REVISION:KEY`. Undefined for undefined.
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

/** The result of a guarded write reveals whether the guard's key exists. */
export const withGuardAccess = (access: readonly Access[], guard: Guards | undefined): readonly Access[] =>
  guard === undefined
    ? access
    : [...access, ...listGuards(guard).map(({ key }) => ({ permission: 'read', key }) as const)]

/** For a change that `apply` does not decide: it must not run as if it were guarded. */
export const cannotBeGuarded = (operation: string): ConcordError =>
  new ConcordError('INVALID_OPTION', `${operation} cannot have a guard; call it on a store without one`, {
    details: { option: 'guard' },
  })

const versionFor = ({ outerGuards }: Guards): number =>
  outerGuards === undefined ? GUARD_VERSION : SEVERAL_GUARDS_VERSION

/** Whether a write with this guard has to wait for `enableGuards`. */
export const mustEnableGuards = (log: ReplicatedLog, guard: Guards | undefined): boolean =>
  guard !== undefined && log.machine.settings.applyVersion < versionFor(guard)

/** Raises the apply version for the guards of a call that has some. Throws like `requireApplyVersion`. */
export function enableGuards(log: ReplicatedLog, call: CallDeadline & Pick<Header, 'guard'>): Promise<void> {
  const version = versionFor(call.guard!)
  const feature = version === GUARD_VERSION ? 'guards' : 'several guards on one write'
  return requireApplyVersion(log, version, feature, call)
}
