/**
 * Checks the four promises of every call: a stall delays it, `close()` finishes it, its writes keep their order, and a full
 * store still serves it. `pluginConformance` and the tests of the built-in plugins both run these checks, on their own samples.
 */
import { randomBytes } from 'node:crypto'
import type { Store } from '../../../engine/api/store.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'

/** Longer than the time after which a node takes silence for a loss of contact. */
const STALL_MS = 1500
const MARK_KEY = 'conformance-order'
/** The sizes of the values that fill a store, largest first. */
const FILLER_BYTES = [50_000, 2000, 100, 1]

/** One call that is ready to be made. What it resolves with is disposed of, if it can be. */
export type PreparedCall = () => Promise<unknown>

/** A way to call one operation or method. */
export interface CallSample {
  readonly name: string
  /** Calls of one kind are made together before a `close()`. `live`: it opens something that `close()` ends, such as a stream or a lock. */
  readonly kind: 'operation' | 'method' | 'live'
  /** Whether its writes have a place in the order. */
  readonly isOrdered: boolean
  /** Writes what the call needs. Called once for each call, which must not depend on any other. */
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

/** Blocks this thread once, while all calls are in progress on all stores. */
export async function checkStall(
  subjects: readonly Subject[],
  samples: readonly CallSample[],
): Promise<Breach[]> {
  const prepared = await Promise.all(subjects.map(({ db }) => prepareAll(db, samples)))
  const calls = subjects.map(({ name }, at) => callAll(prepared[at]!, `on ${name}, after a stall`))
  await new Promise<void>((resolve) => systemPorts.clock.soon(resolve))
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STALL_MS)
  return (await Promise.all(calls)).flat()
}

/** Closes a new store for each kind of call: while `close()` waits for one kind, another would end by chance. */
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

/** Makes each call between two puts, without waiting. Nothing else may write to the store meanwhile. */
export async function checkOrder({ name, db }: Subject, samples: readonly CallSample[]): Promise<Breach[]> {
  const breaches: Breach[] = []
  const revisionNow = async (): Promise<number> => (await db.put(MARK_KEY, 0)).revision
  for (const sample of samples.filter(({ isOrdered }) => isOrdered)) {
    const call = await sample.prepare(db)
    const start = await revisionNow()
    const [before, [outcome], after] = await Promise.all([
      revisionNow(),
      Promise.allSettled([call()]),
      revisionNow(),
    ])
    const end = await revisionNow()
    const breach = (text: string): Breach => ({
      call: sample.name,
      message: `${sample.name} on ${name} ${text}`,
    })
    if (outcome.status === 'rejected')
      breaches.push(failure(sample, `on ${name}, between two puts`, outcome.reason))
    else if (before !== start + 1) breaches.push(breach('overtakes a put that was called before it'))
    else if (end !== after + 1) breaches.push(breach('is overtaken by a put that was called after it'))
    if (outcome.status === 'fulfilled') await dispose(outcome.value)
  }
  return breaches
}

/** Fills the store with keys of the application until it refuses the smallest, so it needs a small `limits.memoryBytes`. */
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

/** Makes all calls before it returns. */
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
