/**
 * A caller that changes every argument as soon as its call has returned, and every result as soon as it has arrived. The test
 * sees neither: the store gets copies of the test's arguments, and the test gets copies of the store's results.
 */
import assert from 'node:assert/strict'
import type { Store } from '../../../runtime/index.ts'

type Fields = Record<string, unknown>
type Method = (...given: unknown[]) => unknown

/** Everything that has been changed, by all callers. A result that contains one of these shares it with someone. */
const changed = new WeakSet<object>()

const isPlain = (found: object): boolean =>
  [Object.prototype, null].includes(Object.getPrototypeOf(found) as object | null)

/** Such as a lock or a mirror. */
const isLive = (found: unknown): boolean => Symbol.asyncDispose in Object(found)

/** Independent of the store's own copying, whose faults it would otherwise hide. */
function copyOf(found: unknown, copies = new Map<object, unknown>()): unknown {
  if (typeof found !== 'object' || found === null) return found
  assert.ok(!changed.has(found), 'a result contains an object of an earlier argument or result')
  if (copies.has(found)) return copies.get(found)
  if (found instanceof Date) return new Date(found)
  if (found instanceof Uint8Array) return Buffer.isBuffer(found) ? Buffer.from(found) : found.slice()
  if (found instanceof Map) return new Map(copyOf([...found], copies) as [unknown, unknown][])
  if (found instanceof Set) return new Set(copyOf([...found], copies) as unknown[])
  if (!Array.isArray(found) && !isPlain(found)) return found
  const copy = (Array.isArray(found) ? found.slice() : { ...found }) as Fields
  copies.set(found, copy)
  for (const name of Object.keys(copy)) copy[name] = copyOf(copy[name], copies)
  return copy
}

/** Changes all that is mutable. */
function change(found: unknown): void {
  if (typeof found !== 'object' || found === null || changed.has(found)) return
  if (found instanceof Date) found.setTime(1234)
  else if (found instanceof Uint8Array) found.fill(0x2a)
  else if (found instanceof Map || found instanceof Set) {
    const items = [...(found as Iterable<unknown>)]
    found.clear()
    change(items)
  } else if (Array.isArray(found) || isPlain(found)) {
    const items = Object.values(found)
    if (Object.isFrozen(found)) return items.forEach(change)
    changed.add(found)
    items.forEach(change)
    if (Array.isArray(found)) found.splice(0, Infinity, 'changed')
    else for (const name of [...Object.keys(found), 'changed']) (found as Fields)[name] = 'changed'
  } else return
  changed.add(found)
}

function take(result: unknown): unknown {
  if (isLive(result)) return result
  const copy = copyOf(result)
  change(result)
  return copy
}

function takeError(error: unknown): never {
  const { details } = Object(error) as { readonly details?: unknown }
  throw details === undefined ? error : Object.assign(error as Error, { details: take(details) })
}

/** Iterators and streams. */
function mutatingRecords(records: AsyncIterableIterator<unknown>): unknown {
  const wrapped: object = new Proxy(records, {
    get(_, name) {
      if (name === Symbol.asyncIterator) return () => wrapped
      const member: unknown = Reflect.get(records, name)
      if (typeof member !== 'function') return member
      if (name === 'toArray') return () => (member.call(records) as Promise<unknown>).then(take, takeError)
      if (name !== 'next') return member.bind(records)
      return () => records.next().then(({ done, value }) => ({ done, value: take(value) }), takeError)
    },
  })
  return wrapped
}

function call(method: Method, name: string | symbol, given: readonly unknown[]): unknown {
  const [first] = given
  const copies = given.map((argument) => copyOf(argument))
  if (name === 'txn' && typeof first === 'function')
    copies[0] = (tx: object): unknown => first(mutatingCalls(tx))
  let result: unknown
  try {
    result = method(...copies)
  } finally {
    copies.forEach(change)
  }
  if (name === 'with') return mutatingCalls(result as object)
  if (Symbol.asyncIterator in Object(result)) return mutatingRecords(result as AsyncIterableIterator<unknown>)
  // The result of a call that runs a function of the test belongs to the test.
  const isOfTest = given.some((argument) => typeof argument === 'function')
  return result instanceof Promise && !isOfTest ? result.then(take, takeError) : result
}

/** A store, a group of its methods such as `db.tokens`, or a transaction. */
function mutatingCalls<T extends object>(target: T): T {
  return new Proxy(target, {
    get(_, name) {
      const member: unknown = Reflect.get(target, name)
      if (typeof member === 'object' && member !== null) return mutatingCalls(member)
      if (typeof member !== 'function') return member
      const method = (member as Method).bind(target)
      // A function may be a group as well.
      return new Proxy(mutatingCalls(member), {
        apply: (__, ___, given: unknown[]) => call(method, name, given),
      })
    },
  })
}

export const mutating = (store: Store): Store => mutatingCalls(store)
