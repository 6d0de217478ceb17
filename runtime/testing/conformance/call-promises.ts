/**
 * Concord makes four promises about the calls of a store, including the calls that plugins add. This file has one check
 * for each promise:
 *
 * - `checkStall`: a briefly blocked event loop delays a call, but does not make it fail.
 * - `checkClose`: `close()` lets the calls that were made before it finish.
 * - `checkOrder`: calls that overlap take effect in the order in which they were made, even if they are not awaited.
 * - `checkFullStore`: a store at its memory quota refuses new data, but calls such as locks keep working. The check
 *   reports every call that rejects, so its caller must filter out the calls that were rightly refused for adding data.
 *
 * Each check takes a list of `CallSample`s, which describe the calls to make, and returns a `Breach` for each call that
 * has broken the promise. `pluginConformance`, the test for plugin authors, runs these checks on a plugin's calls. The
 * tests of the built-in plugins run them too, with samples of their own.
 */
import { randomBytes } from 'node:crypto'
import type { Store } from '../../../engine/api/store.ts'
import { quote } from '../../../core/base/quote.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { callByName } from './beside/samples.ts'
import { MARK_KEY } from './order-probe.ts'

/** How long the event loop is blocked. This is so long that a node could mistake the silence for a loss of contact. */
const STALL_MS = 1500
/** On how many of the keys that a call writes `checkOrder` tries to overtake it. */
const MAX_RACED_KEYS = 100
/** The sizes of the values that fill a store, largest first. */
const FILLER_BYTES = [50_000, 2000, 100, 1]

/** Makes one call. If the result has `Symbol.asyncDispose`, as a lock does, the check disposes of it afterwards. */
export type PreparedCall = () => Promise<unknown>

/**
 * Describes how to make one call. A plugin can add two sorts of call to a store: an operation runs on the node, and a
 * method runs in the caller's process.
 */
export interface CallSample {
  readonly name: string
  /**
   * A `live` call opens something that `close()` is meant to end, such as a stream or a lock. Any other call is an
   * `operation` or a `method`. `checkClose` tests each kind on a separate store.
   */
  readonly kind: 'operation' | 'method' | 'live'
  /** Whether the promise about the order of writes applies to this call. If not, `checkOrder` leaves it out. */
  readonly isOrdered: boolean
  /**
   * Writes any data that the call needs, and returns the call. A check runs `prepare` anew each time that it wants to
   * make the call. The call must not depend on any other call, because the checks make many at once.
   */
  readonly prepare: (db: Store) => PreparedCall | Promise<PreparedCall>
}

/** A store under test. */
export interface Subject {
  readonly name: string
  readonly db: Store
  readonly close: () => Promise<void>
}

/** A call that has not kept a promise. */
export interface Breach {
  readonly call: string
  readonly message: string
  /** Undefined if the call has succeeded. */
  readonly error?: unknown
}

type Prepared = readonly (readonly [CallSample, PreparedCall])[]

/** Starts every call on every store, blocks this thread once for `STALL_MS`, and reports the calls that reject. */
export async function checkStall(
  subjects: readonly Subject[],
  samples: readonly CallSample[],
): Promise<Breach[]> {
  const prepared = await Promise.all(subjects.map(({ db }) => prepareAll(db, samples)))
  const calls = subjects.map(({ name }, at) => callAll(prepared[at]!, `on ${name}, after a stall`))
  // Let the calls get under way. `Atomics.wait` then blocks for its whole timeout, because nothing wakes it.
  await new Promise<void>((resolve) => systemPorts.clock.soon(resolve))
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STALL_MS)
  return (await Promise.all(calls)).flat()
}

/**
 * Starts calls, closes the store at once, and reports the calls that reject. A `live` call may reject with `STOPPED` or
 * `CONNECTION_LOST`, because `close()` is meant to end it.
 *
 * Each kind of call gets a new store. Otherwise a `close()` that forgets to wait for methods could pass, because the
 * methods happen to finish while it waits for operations.
 */
export async function checkClose(
  open: () => Promise<Subject>,
  samples: readonly CallSample[],
): Promise<Breach[]> {
  const breaches: Breach[] = []
  for (const [kind, ofKind] of Map.groupBy(samples, (sample) => sample.kind)) {
    const { name, db, close } = await open()
    let calls: Promise<Breach[]>
    try {
      calls = callAll(await prepareAll(db, ofKind), `on ${name}, before close()`)
    } finally {
      await close()
    }
    breaches.push(
      ...(await calls).filter(
        ({ error }) => kind !== 'live' || !hasCode(error, 'STOPPED', 'CONNECTION_LOST'),
      ),
    )
  }
  return breaches
}

/**
 * Checks that each call keeps its place among the calls that overlap it. The store needs the plugin of order-probe.ts,
 * and nothing else may write to it meanwhile.
 *
 * It makes a "mark", the call and another mark without waiting in between. A mark is a write that overlaps every call,
 * so the call's writes must land between the two. Each write raises the store's revision by one, so the revisions show
 * the order. `before` and `after` are the revisions of the two marks. `start` and `end` come from two more marks, one
 * before all of this and one after it. For a call that writes once:
 *
 * - `start` 10, `before` 11, `after` 13, `end` 14: the call wrote revision 12, which is correct.
 * - `start` 10, `before` 12: the call wrote revision 11, which is too early.
 * - `after` 12, `end` 14: the call wrote revision 13, which is too late.
 *
 * A mark also waits for a call whose `touches` misses a key. So `overtakenKey` then tries each key that the call wrote.
 */
export async function checkOrder({ name, db }: Subject, samples: readonly CallSample[]): Promise<Breach[]> {
  const breaches: Breach[] = []
  for (const sample of samples.filter(({ isOrdered }) => isOrdered)) {
    const call = await sample.prepare(db)
    const start = await mark(db)
    const [before, [outcome], after] = await Promise.all([mark(db), Promise.allSettled([call()]), mark(db)])
    const end = await mark(db)
    const report = (text: string): void =>
      void breaches.push({ call: sample.name, message: `${sample.name} on ${name} ${text}` })
    if (outcome.status === 'rejected') {
      breaches.push(failure(sample, `on ${name}, between two writes`, outcome.reason))
      continue
    }
    const writtenKeys = [...(await changesAfter(db, start)).keys()].slice(0, MAX_RACED_KEYS)
    await dispose(outcome.value)
    if (before !== start + 1) report('overtakes an earlier write that overlaps it')
    else if (end !== after + 1) report('is overtaken by a later write that overlaps it')
    else if (writtenKeys.length > 0) {
      const key = await overtakenKey(db, call, writtenKeys)
      if (key !== undefined) report(`writes the key ${quote(key)}, but a later call on that key overtakes it`)
    }
  }
  return breaches
}

/**
 * Repeats the call, and at once starts one transaction for each key, which reads only that key. Returns a key that the
 * call has written after that key's transaction. The repeated call may be refused, or may write other keys this time.
 */
async function overtakenKey(
  db: Store,
  call: PreparedCall,
  keys: readonly string[],
): Promise<string | undefined> {
  const start = await mark(db)
  const follow = (key: string, at: number): Promise<{ readonly revision: number }> => {
    const ops = [{ op: 'put', key: `${MARK_KEY}/${at}`, value: 0 }] as const
    return db.txn({ compare: [{ key, revision: 0 }], success: ops, failure: ops })
  }
  const [result, ...followers] = await Promise.all([call().catch(() => undefined), ...keys.map(follow)])
  await mark(db)
  const revisions = await changesAfter(db, start)
  await dispose(result)
  return keys.find((key, at) => (revisions.get(key) ?? 0) > followers[at]!.revision)
}

const mark = (db: Store): Promise<number> => callByName(db, 'conformanceOrder.mark', []) as Promise<number>

const changesAfter = async (db: Store, after: number): Promise<ReadonlyMap<string, number>> =>
  new Map((await callByName(db, 'conformanceOrder.changes', [{ after }])) as [string, number][])

/**
 * Fills the store with ever smaller values until it refuses even one byte, and then makes the calls. The store should
 * have a small `limits.memoryBytes`, so that it is soon full.
 */
export async function checkFullStore(
  { name, db }: Subject,
  samples: readonly CallSample[],
): Promise<Breach[]> {
  const prepared = await prepareAll(db, samples)
  let keys = 0
  for (const bytes of FILLER_BYTES) {
    try {
      for (;;) await db.put(`conformance-filler/${keys++}`, randomBytes(bytes))
    } catch (error) {
      if (!hasCode(error, 'MEMORY_FULL')) throw error
    }
  }
  return callAll(prepared, `on ${name}, at the memory quota`)
}

export const hasCode = (error: unknown, ...codes: readonly string[]): boolean =>
  ConcordError.is(error) && codes.includes(error.code)

async function prepareAll(db: Store, samples: readonly CallSample[]): Promise<Prepared> {
  const prepared: [CallSample, PreparedCall][] = []
  for (const sample of samples) prepared.push([sample, await sample.prepare(db)])
  return prepared
}

/**
 * Makes the calls, and returns a breach for each one that rejects. All calls start synchronously, so the caller can
 * block the thread or close the store while they are in progress.
 */
async function callAll(prepared: Prepared, when: string): Promise<Breach[]> {
  const outcomes = await Promise.allSettled(prepared.map(([, call]) => call()))
  await Promise.all(outcomes.map((outcome) => dispose(outcome.status === 'fulfilled' && outcome.value)))
  return outcomes.flatMap((outcome, at) =>
    outcome.status === 'rejected' ? [failure(prepared[at]![0], when, outcome.reason)] : [],
  )
}

function failure({ name }: CallSample, when: string, error: unknown): Breach {
  const code = ConcordError.is(error) ? `${error.code}: ` : ''
  return { call: name, message: `${name} ${when}, rejects with ${code}${messageOf(error)}`, error }
}

async function dispose(result: unknown): Promise<void> {
  await (Object(result) as Partial<AsyncDisposable>)[Symbol.asyncDispose]?.()
}
