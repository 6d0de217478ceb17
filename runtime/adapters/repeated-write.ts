/**
 * The puts and deletes of adapters, and when they are repeated after a lost answer.
 *
 * A delete is always repeated. A put may have been applied, and then undone by a logout or an invalidation, so it is
 * repeated only if its key provably has not changed since the call. The proof is a revision that the store had reached
 * before the call: the highest one in the answers that adapters have got from it. That saves a read before each write.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Store } from '../../engine/api/store.ts'
import type { Entry, Revision, TxnOperation } from '../../core/api/types.ts'
import { type LostAttempt, writeRepeatedly } from './repeated-call.ts'

export type Put = Extract<TxnOperation, { readonly op: 'put' }>

interface Written {
  readonly revision: Revision
}

export interface PutRules {
  /** Makes the write as long as no earlier attempt can have taken effect. Default: a plain put. */
  readonly first?: (store: Store) => Promise<Written>
  /** Repeats the write if the key is absent. Default: a put, if nothing in the whole store has changed since the call. */
  readonly whenAbsent?: (store: Store, lost: LostAttempt) => Promise<Written | undefined>
  readonly awaitsNode?: boolean
}

const reachedByStore = new WeakMap<Store, Revision>()

/** Records that the store has reached the revision of `answer`, and returns `answer`. */
export function noteRevision<A extends Written | undefined>(db: Store, answer: A): A {
  if (answer !== undefined && answer.revision > (reachedByStore.get(db) ?? 0))
    reachedByStore.set(db, answer.revision)
  return answer
}

/** @throws the error of the lost attempt, if the key may have changed since the call. */
export async function putRepeatedly(db: Store, put: Put, rules: PutRules = {}): Promise<void> {
  const { key, value, ttl } = put
  const { first = (store) => store.put(key, value, { ttl }), whenAbsent, awaitsNode } = rules
  const reached = reachedByStore.get(db) ?? 0

  async function again(store: Store, lost: LostAttempt, rounds = 3): Promise<Written | undefined> {
    const read = await store.txn({ success: [{ op: 'get', key }] })
    const { entry } = read.results[0] as { readonly entry: Entry | undefined }
    if (lost.isReplaced()) throw lost.error
    if (entry === undefined && whenAbsent !== undefined) return whenAbsent(store, lost)
    const isUnchanged = (entry ?? read).revision <= reached && reached <= read.revision
    // Writing the value that the key has undoes nothing, and sets the TTL.
    if (!isUnchanged && !isDeepStrictEqual(entry?.value, value)) throw lost.error
    const result = await store.txn({ compare: [{ key, revision: entry?.revision ?? 0 }], success: [put] })
    if (result.succeeded) return result
    // The key has changed since the read, perhaps by the lost attempt itself.
    if (rounds === 1) throw lost.error
    return again(store, lost, rounds - 1)
  }

  const written = await writeRepeatedly(db, {
    key,
    attempt: (store, lost) => (lost === undefined ? first(store) : again(store, lost)),
    awaitsNode,
  })
  // The store has lost part of its history, so its earlier revisions prove nothing.
  if (written !== undefined && written.revision < reached) reachedByStore.delete(db)
  noteRevision(db, written)
}

/** Resolves with false only if the key is known not to have existed. */
export async function deleteRepeatedly(
  db: Store,
  key: string,
  { awaitsNode = false } = {},
): Promise<boolean> {
  const attempt = async (store: Store, lost: LostAttempt | undefined): Promise<boolean> =>
    (await store.delete(key)).deleted || lost !== undefined
  return (await writeRepeatedly(db, { key, attempt, awaitsNode })) ?? true
}
