/** Writes keys that the plugin concerns, and notes what `get` gives for them: the reference for all other reads. */
import type { Store } from '../../../../engine/api/store.ts'
import type { Value } from '../../../../core/api/types.ts'
import { isUint8Array } from 'node:util/types'
import type { Clock } from '../../../../engine/ports.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import type { OperationUse, Put, Step } from '../usage.ts'
import { type Checks, Inconclusive, expectValue, isSame, withDescription, shown } from './checks.ts'

const MAX_SAMPLES = 6
/** How long a repeated operation may wait. */
const MAX_WAIT_MS = 300
/** Tried at the keys of declared prefixes, and at one other key. The second is large enough to be compressed. */
const OWN_VALUES: readonly unknown[] = [
  { id: 1, name: 'first', isOn: false },
  { id: 2, name: 'second '.repeat(200), isOn: true },
]

/** One write of a key. */
export interface Version {
  readonly revision: number
  readonly written: unknown
  /** What `get` gave. */
  readonly value: unknown
}

export class Sample {
  readonly key: string
  /** Oldest first; never empty. */
  readonly versions: Version[] = []

  constructor(key: string) {
    this.key = key
  }

  get latest(): Version {
    return this.versions.at(-1)!
  }

  /** False if the plugin normalises values, perhaps differently each time. */
  get isReadAsWritten(): boolean {
    return this.versions.every(({ written, value }) => isSame(written, value))
  }

  /** False if the plugin refuses the write. */
  async write(db: Store, written: unknown, checks: Checks): Promise<boolean> {
    const done = await checks.unlessRefused(db.put(this.key, written as Value))
    if (done !== undefined) await this.note(db, written)
    return done !== undefined
  }

  /** Notes the version that another call has written. */
  async note(db: Store, written: unknown): Promise<void> {
    const entry = await withDescription(`a get of ${shown(this.key)}`, () => db.getEntry(this.key))
    if (entry === undefined) throw new Inconclusive(`the plugin has removed ${shown(this.key)}`)
    this.versions.push({ revision: entry.revision, written, value: entry.value })
  }

  /** Throws unless `read` gives the latest value. The plugin may have changed the key meanwhile, as by a short TTL. */
  async expect(db: Store, what: string, read: () => unknown): Promise<void> {
    try {
      await expectValue(`${what} of ${shown(this.key)}`, read, this.latest.value)
    } catch (error) {
      const isChanged = await db.getEntry(this.key).then(
        (entry) => entry?.revision !== this.latest.revision,
        () => false,
      )
      throw isChanged ? new Inconclusive(`the plugin has changed ${shown(this.key)}`) : error
    }
  }
}

export const callOperation = (
  db: Store,
  { operation, input, mayWait }: OperationUse,
  clock?: Clock,
): Promise<unknown> => repeatCall(db, operation, [input], mayWait, clock)

/**
 * Repeats a recorded call. A call that waits is aborted and resolves with undefined, because no other caller is there to end
 * it.
 */
export async function repeatCall(
  db: Store,
  name: string,
  given: readonly unknown[],
  mayWait: boolean,
  clock: Clock = systemPorts.clock,
): Promise<unknown> {
  if (!mayWait) return callByName(db, name, given)
  const waiting = new AbortController()
  const timer = clock.after(MAX_WAIT_MS, () => waiting.abort())
  try {
    return await callByName(db.with({ signal: waiting.signal }), name, given)
  } catch (error) {
    if (!waiting.signal.aborted) throw error
    return undefined
  } finally {
    clock.cancel(timer)
  }
}

/** Calls an operation or a method, such as `tickets.list`. */
export function callByName(db: Store, name: string, given: readonly unknown[]): Promise<unknown> {
  const path = name.split('.')
  const method = path.pop()!
  const group = path.reduce<object>((parent, word) => Reflect.get(parent, word) as object, db)
  return Reflect.apply(Reflect.get(group, method) as () => Promise<unknown>, group, given)
}

/** How the steps of `exercise` are repeated. */
export interface Repetition {
  readonly operation: (use: OperationUse) => Promise<unknown>
  readonly refused?: (put: Put) => Promise<void>
}

/** Repeats the steps, and returns a few of the keys, with two versions where the plugin accepts a second write. */
export async function writeSamples(
  db: Store,
  steps: readonly Step[],
  checks: Checks,
  repeat: Repetition,
): Promise<Sample[]> {
  const { prefixes, transformed } = checks.taps
  const ownKeys = [...new Set([...prefixes, ''])].map((prefix) => `${prefix}conformance`)
  const written = new Map<string, Sample>()
  const put = async ({ key, value }: Put): Promise<boolean> => {
    const sample = written.get(key) ?? new Sample(key)
    const isWritten = await sample.write(db, value, checks)
    if (isWritten) written.set(key, sample)
    return isWritten
  }
  for (const step of steps) {
    if ('operation' in step) await repeat.operation(step)
    else if ('command' in step) await checks.taps.propose(step.command).catch(() => {})
    else if (!(await put(step))) await repeat.refused?.(step)
  }
  for (const key of ownKeys) for (const value of OWN_VALUES) await put({ key, value })

  const concern = (sample: Sample): number => Number(transformed.has(sample.key) || !sample.isReadAsWritten)
  const samples: Sample[] = []
  for (const sample of [...written.values()].sort((a, b) => concern(b) - concern(a))) {
    if (samples.length === MAX_SAMPLES) break
    // An operation may have changed the key since, and a key needs a previous value.
    const last = sample.latest
    const isWritten = await sample.write(db, last.written, checks)
    if (isWritten || (await db.getEntry(sample.key))?.revision === last.revision) samples.push(sample)
  }
  if (samples.length === 0)
    throw new Inconclusive('it has refused every put; let `exercise` make one that it accepts')
  return samples
}

/**
 * A plugin may normalise what is written. If it wraps values and fails to unwrap them, a value grows each time that an
 * application writes back what it has read.
 */
export async function checkUnwrapping(db: Store, sample: Sample, checks: Checks): Promise<void> {
  if (sample.isReadAsWritten || !checks.taps.hasWriteTap) return
  const { written, value } = sample.latest
  let isGrowing = true
  for (let round = 0; round < 3 && isGrowing; round++) {
    const before = sample.latest.value
    isGrowing = (await sample.write(db, before, checks)) && extentOf(sample.latest.value) > extentOf(before)
  }
  if (!isGrowing) return
  throw new Error(
    `a get of ${shown(sample.key)} gave ${shown(value)}, expected ${shown(written)}: no read tap undoes the write tap`,
  )
}

/** Grows with nesting and with the length of text, but not with the number of items, as of a trail of changes. */
function extentOf(value: unknown): number {
  if (typeof value === 'string' || isUint8Array(value)) return value.length
  if (typeof value !== 'object' || value === null) return 0
  return 1 + Object.values(value).reduce((most: number, item) => Math.max(most, extentOf(item)), 0)
}
