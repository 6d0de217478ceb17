/**
 * Writes the keys on which `pluginConformance`, the test for plugin authors, tries a plugin together with others.
 *
 * The test cannot simply invent keys and values, because a plugin may act on only some keys, and may refuse values that
 * it does not expect. So the author supplies a function `exercise` that uses the plugin, and its calls are recorded as
 * "steps". `writeSamples` repeats the steps, adds a few writes of its own, and picks some of the written keys as
 * "samples".
 *
 * The test also cannot know what a read should return, because a plugin may change values. It does so with "taps",
 * which are functions that it registers on the `write` and `read` hooks. So after each write, a `Sample` notes what
 * `get` returns, and every other way to read must agree with that. For example, if 'Ada' is written and `get` returns
 * 'ada', then a watch and a query must return 'ada' too.
 *
 * A check that cannot be made throws `Inconclusive`, and then counts as skipped instead of failed.
 */
import type { Store } from '../../../../engine/api/store.ts'
import type { Value } from '../../../../core/api/types.ts'
import { isUint8Array } from 'node:util/types'
import type { Clock } from '../../../../engine/ports.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import type { OperationUse, Put, Step } from '../usage.ts'
import { type Checks, Inconclusive, expectValue, isSame, withDescription, shown } from './checks.ts'

const MAX_SAMPLES = 6
/** How long a repeated call may wait for another caller before it is aborted. */
const MAX_WAIT_MS = 300
/**
 * The test's own values. They are written to one key under each prefix that the plugin has declared, and to the key
 * `conformance`. The second value is large enough to be compressed.
 */
const OWN_VALUES: readonly unknown[] = [
  { id: 1, name: 'first', isOn: false },
  { id: 2, name: 'second '.repeat(200), isOn: true },
]

/** One write of a key. */
export interface Version {
  /** The number that the store has given to this write. */
  readonly revision: number
  readonly written: unknown
  /** What `get` gave. */
  readonly value: unknown
}

/** One key, with the writes of it that the test has noted. */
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

  /**
   * Whether `get` has returned exactly what was written, for every version. If not, the plugin changes values, and may
   * do so differently each time, as with a timestamp.
   */
  get isReadAsWritten(): boolean {
    return this.versions.every(({ written, value }) => isSame(written, value))
  }

  /** Puts a value, and notes the new version. Returns false if the write is refused. */
  async write(db: Store, written: unknown, checks: Checks): Promise<boolean> {
    const done = await checks.unlessRefused(db.put(this.key, written as Value))
    if (done !== undefined) await this.note(db, written)
    return done !== undefined
  }

  /** Reads the key, and adds the result as a new version. Call this after the key was written with `written`. */
  async note(db: Store, written: unknown): Promise<void> {
    const entry = await withDescription(`a get of ${shown(this.key)}`, () => db.getEntry(this.key))
    if (entry === undefined) throw new Inconclusive(`the plugin has removed ${shown(this.key)}`)
    this.versions.push({ revision: entry.revision, written, value: entry.value })
  }

  /**
   * Throws unless `read` gives the latest version's value. The error is `Inconclusive` if the key has been changed or
   * deleted in the meantime, because a plugin is allowed to do that, for example by giving keys a short TTL.
   */
  async expect(db: Store, description: string, read: () => unknown): Promise<void> {
    try {
      await expectValue(`${description} of ${shown(this.key)}`, read, this.latest.value)
    } catch (error) {
      const isChanged = await db.getEntry(this.key).then(
        (entry) => entry?.revision !== this.latest.revision,
        () => false,
      )
      throw isChanged ? new Inconclusive(`the plugin has changed ${shown(this.key)}`) : error
    }
  }
}

/** Repeats a recorded call of an operation, which is a function that the plugin adds to the store. */
export const callOperation = (
  db: Store,
  { operation, input, mayWait }: OperationUse,
  clock?: Clock,
): Promise<unknown> => repeatCall(db, operation, [input], mayWait, clock)

/**
 * Repeats a recorded call. `mayWait` marks a call that can wait for another caller, such as a take from an empty queue.
 * No other caller exists here, so such a call is aborted after `MAX_WAIT_MS`, and then resolves with undefined.
 */
export async function repeatCall(
  db: Store,
  name: string,
  args: readonly unknown[],
  mayWait: boolean,
  clock: Clock = systemPorts.clock,
): Promise<unknown> {
  if (!mayWait) return callByName(db, name, args)
  const waiting = new AbortController()
  const timer = clock.after(MAX_WAIT_MS, () => waiting.abort())
  try {
    return await callByName(db.with({ signal: waiting.signal }), name, args)
  } catch (error) {
    if (!waiting.signal.aborted) throw error
    return undefined
  } finally {
    clock.cancel(timer)
  }
}

/** Calls a function of the store by its dotted name. For example, `tickets.list` calls `db.tickets.list(...args)`. */
export function callByName(db: Store, name: string, args: readonly unknown[]): Promise<unknown> {
  const path = name.split('.')
  const method = path.pop()!
  const group = path.reduce<object>((parent, word) => Reflect.get(parent, word) as object, db)
  return Reflect.apply(Reflect.get(group, method) as () => Promise<unknown>, group, args)
}

/** How the steps of `exercise` are repeated. */
export interface Repetition {
  /** Repeats a call of one of the plugin's operations. */
  readonly operation: (use: OperationUse) => Promise<unknown>
  /** Is called when a repeated put was refused. */
  readonly refused?: (put: Put) => Promise<void>
}

/**
 * Repeats the steps, and returns up to `MAX_SAMPLES` of the written keys. Each sample has at least two versions, unless
 * a second write of its key was refused.
 */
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
  // A step is a call of an operation, a command for the plugin's own replicated state, or a put.
  for (const step of steps) {
    if ('operation' in step) await repeat.operation(step)
    else if ('command' in step) await checks.taps.propose(step.command).catch(() => {})
    else if (!(await put(step))) await repeat.refused?.(step)
  }
  for (const key of ownKeys) for (const value of OWN_VALUES) await put({ key, value })

  // Prefer the keys whose values the plugin has changed, because those are the most likely to show a fault.
  const concern = (sample: Sample): number => Number(transformed.has(sample.key) || !sample.isReadAsWritten)
  const samples: Sample[] = []
  for (const sample of [...written.values()].sort((a, b) => concern(b) - concern(a))) {
    if (samples.length === MAX_SAMPLES) break
    // Write the key once more, for two reasons:
    // - An operation may have changed the key, so that its last noted version is out of date.
    // - The check of a watch needs a previous value.
    // If the write is refused, keep the key only if its last noted version is still current.
    const last = sample.latest
    const isWritten = await sample.write(db, last.written, checks)
    if (isWritten || (await db.getEntry(sample.key))?.revision === last.revision) samples.push(sample)
  }
  if (samples.length === 0)
    throw new Inconclusive('it has refused every put; let `exercise` make one that it accepts')
  return samples
}

/**
 * Throws if the plugin wraps a value when it is written, but does not unwrap it when it is read.
 *
 * A difference between the written and the read value does not prove this, because a plugin may normalise values on
 * purpose. So this writes back what it has read, three times, and throws if the value grows each time. For example, 'a'
 * comes back as `{ data: 'a' }`, and that comes back as `{ data: { data: 'a' } }`.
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

/**
 * Returns a size that grows when a value is wrapped. A string or byte array counts as its length. An array or object
 * counts as 1 plus its largest item, so `'abc'` gives 3 and `{ data: 'abc' }` gives 4.
 *
 * The items are not summed, because a plugin that appends to a list at each write would then seem to wrap the value.
 */
function extentOf(value: unknown): number {
  if (typeof value === 'string' || isUint8Array(value)) return value.length
  if (typeof value !== 'object' || value === null) return 0
  return 1 + Object.values(value).reduce((most: number, item) => Math.max(most, extentOf(item)), 0)
}
