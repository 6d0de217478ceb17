/**
 * Watches: the cost of the change log for writers without an open watch, the cost of many watches, and how fast
 * events arrive. A slice of writes ends when every watch has received each of its events.
 */
import { reportOf } from '../child.ts'
import { lagOf } from '../events/lag.ts'
import type { PausedReport } from '../events/paused.ts'
import { watched, Watchers } from '../events/watchers.ts'
import type { Latency } from '../latencies.ts'
import { interleave } from '../measure.ts'
import { operations } from '../operations.ts'
import { absolute, compare, type Ratio } from '../ratios.ts'
import { openSubject, type Records, strings, type Subject } from '../subject.ts'
import { merge, type Settings, type Suite, type SuiteResult } from '../suite.ts'
import { randomKeys } from '../values.ts'

/** Events per second that each of the watches should receive. */
const RATE = 100_000
const WATCHES = 10
const PREFIXES = 1000
/** One minute of events at that rate, written as fast as possible. */
const MISSED = 60 * RATE
const MISSED_IF_QUICK = 50_000
/** Large enough that nothing is compacted while a slow machine catches up. */
const ON = { plugins: { 'event-stream': { retainBytes: 4 * 2 ** 30 } } } as const

export const eventsSuite: Suite = async (settings, say) =>
  merge([
    await unwatched(settings, say),
    await toEach(settings, say),
    await byPrefix(settings, say),
    await pausing(settings, say),
  ])

/** Durable puts with the plugin and without. */
async function unwatched({ plan, quick }: Settings, say: (line: string) => void): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say('durable puts, no watch open')
  const records = strings(100)
  const bare = await openSubject(stack, 'fsync', { ...records, kind: 'without event-stream' })
  const kept = await openSubject(stack, 'fsync', { ...records, kind: 'with event-stream' }, ON)
  const [without, including] = [operations.put(bare, 256), operations.put(kept, 256)]
  // To detect a difference of a twentieth, this needs more rounds than other suites.
  const patient = { ...plan, rounds: quick ? plan.rounds : plan.rounds * 3 }
  const measured = await interleave([without, including], patient)
  const ratios = compare(measured, [
    { id: 'put: event-stream, no watch / without', of: including.id, against: without.id },
    { id: 'put: event-stream, no watch / without, CPU', of: including.id, against: without.id, by: 'cpu' },
  ])
  say('from the answer to the event')
  const calls = quick ? 200 : 20_000
  const latencies: Record<string, Latency> = {
    'answer of a put to its event, 1 caller, fsync': await lagOf(kept.db, 1, calls / 10),
    'answer of a put to its event, 256 callers, fsync': await lagOf(kept.db, 256, calls),
  }
  return { measured, ratios, latencies }
}

/** Watches that each receive every event. */
async function toEach({ plan }: Settings, say: (line: string) => void): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say(`${WATCHES} watches of all keys`)
  const subject = await openSubject(stack, 'fsync', strings(100), ON)
  const alone = operations.putMany(subject, 16)
  const quiet = await openSubject(stack, 'fsync', { ...strings(100), kind: '100 B, no watch' }, ON)
  const watchers = stack.use(await Watchers.ofAll(subject.db, WATCHES))
  const each = { ...watched(alone, watchers), id: `events of putMany to each of ${WATCHES} watches, fsync` }
  const reference = operations.putMany(quiet, 16)
  const measured = await interleave([each, reference], plan)
  const ratios = compare(measured, [
    { id: `putMany: ${WATCHES} watches / none, CPU`, of: each.id, against: reference.id, by: 'cpu' },
  ])
  return { measured, ratios: [...ratios, atRate(measured[0]!)] }
}

/** Uses the CPU time of the main thread, which other load on the machine does not affect. */
function atRate({ id, cpuMicros }: { readonly id: string; readonly cpuMicros: readonly number[] }): Ratio {
  const reached = cpuMicros.map((micros) => 1e6 / micros / RATE).toSorted((a, b) => a - b)
  const [low, ratio, high] = [reached[0]!, reached[reached.length >> 1]!, reached.at(-1)!]
  return { id: 'events a second of CPU / 100,000', of: id, against: '100,000', ratio, low, high }
}

/** Puts among many watches: of keys that match none of them, and of keys that match one each, which adds an event. */
async function byPrefix({ plan }: Settings, say: (line: string) => void): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  say(`${PREFIXES} watches with a prefix each`)
  const prefixes = randomKeys(PREFIXES, 'user:')
  const all = strings(100)
  const keys = all.keys.map((key, i) => `${prefixes[i % PREFIXES]}:${key.slice(-8)}`)
  const records = (kind: string): Records => ({ ...all, keys, kind })
  const open = (kind: string): Promise<Subject> => openSubject(stack, 'memory', records(kind), ON)
  const quiet = await open('no watch')
  const unmatched = await open(`${PREFIXES} watches of other keys`)
  const matched = await open(`${PREFIXES} watches, one of the key`)
  const others = stack.use(await Watchers.ofPrefixes(unmatched.db, randomKeys(PREFIXES, 'user:')))
  const watchers = stack.use(await Watchers.ofPrefixes(matched.db, prefixes))
  const [alone, among] = [operations.put(quiet, 256), operations.put(unmatched, 256)]
  const measured = await interleave([alone, among, watched(operations.put(matched, 256), watchers)], plan)
  await others.complete()
  const id = `put that matches none of ${PREFIXES} watches / no watch`
  const ratios = compare(measured, [
    { id, of: among.id, against: alone.id },
    { id: `${id}, CPU`, of: among.id, against: alone.id, by: 'cpu' },
  ])
  const [, withoutEvent, withEvent] = measured.map(({ cpuMicros }) => cpuMicros)
  const eventMicros = withEvent!.map((micros, round) => micros - withoutEvent![round]!)
  return { measured, ratios: [...ratios, absolute('CPU time of an event, µs', eventMicros)] }
}

/** One watch is not read while events are written, and then receives all of them. */
async function pausing({ quick }: Settings, say: (line: string) => void): Promise<SuiteResult> {
  const missed = quick ? MISSED_IF_QUICK : MISSED
  say(`a watch that is not read for ${missed} events`)
  const file = new URL('../events/paused.ts', import.meta.url)
  const { events, writtenMs, heldBytes, caughtUpMs } = await reportOf<PausedReport>(file, [String(missed)])
  const facts = {
    'watch not read: events written meanwhile': events,
    'watch not read: written in, s': writtenMs / 1000,
    'watch not read: memory held for it, MiB': heldBytes / 2 ** 20,
    'watch read again: events a second until it has all': Math.round((events * 1000) / caughtUpMs),
  }
  return { measured: [], ratios: [], facts }
}
