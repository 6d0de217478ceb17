/**
 * Lets the checks of `pluginConformance` run a plugin's slice directly, without a node, a log or a network.
 *
 * A slice is the code that every node runs to keep a plugin's replicated state. Its function `apply` gets the plugin's
 * commands, and its optional function `change` gets the writes of the application's keys. A slice runs inside the state
 * machine (`Machine`), which holds the store's data and applies the entries of the log one after another.
 *
 * The functions here make up such entries, one for each command or write, and apply them at once. An entry's time
 * depends only on its position. So two machines that get the same inputs must end in the same state, unless the slice
 * depends on something besides its inputs. `atDate` exposes such a slice by faking the system date and `Math.random`.
 */
import { inspect } from 'node:util'
import { Writer } from '../../../core/codec/bytes.ts'
import { messageOf } from '../../../core/errors.ts'
import {
  DEFAULT_SETTINGS,
  type Machine,
  type Slice as SliceCode,
  USERS,
  appendCommand,
  apply,
  createMachine,
  encodeDelete,
  encodePut,
  encodeSlice,
  encodeSliceConfigure,
  encodeSliceRegister,
  encodeTouch,
  pluginSpace,
  snapshotLoader,
  snapshotSource,
  stateHash,
} from '../../../core/machine/index.ts'
import type { Entry } from '../../../core/raft/types.ts'

/** The system dates of two runs that are compared. They differ in every part, from the year to the millisecond. */
export const FIRST_DATE = Date.UTC(2001, 0, 1)
export const SECOND_DATE = Date.UTC(2031, 5, 15, 13, 27, 41, 503)
/** How far the store's time advances with each entry. */
const STEP_MS = 1000
/** The size of the pieces in which a snapshot is read. */
const SNAPSHOT_BYTES = 64 * 1024

export interface Slice extends SliceCode {
  /** The settings, which are the replicated part of the plugin's options, as JSON text. Undefined if it has none. */
  readonly settings: string | undefined
}

/** What one command led to: the result that the slice returned, and a hash of the whole state afterwards. */
export interface Outcome {
  readonly answer: unknown
  readonly hash: string
}

/** Returns a new machine in which the slice is active. */
export function begin(slice: Slice): Machine {
  const machine = createMachine([slice])
  activate(machine, slice)
  return machine
}

/** Applies the entry that turns the slice on, with its settings if it has any. Until then the slice is not called. */
export function activate(machine: Machine, { name, version, settings }: Slice): void {
  commit(machine, (writer) =>
    settings === undefined
      ? encodeSliceRegister(writer, HEADER, name, version)
      : encodeSliceConfigure(writer, HEADER, name, version, settings),
  )
}

/** A write of an application's key. `what` describes it in messages, and `encode` writes it in the log's format. */
export interface Write {
  readonly what: string
  readonly encode: (writer: Writer) => void
}

/** Addresses a write to the application's keys. Each plugin has a separate set of keys, which is called its space. */
export const HEADER = { space: USERS }

export const putOf = (key: string, value: unknown, ttlMs?: number): Write => ({
  what: `a put of ${shown(value)} at the key ${shown(key)}`,
  encode: (writer) => encodePut(writer, HEADER, key, value, ttlMs, DEFAULT_SETTINGS.valueBytes),
})

export const deleteOf = (key: string, description = 'a delete'): Write => ({
  what: `${description} of the key ${shown(key)}`,
  encode: (writer) => encodeDelete(writer, HEADER, key),
})

/**
 * Returns writes that create a key, overwrite it, set its TTL, delete it, create it again and let it expire.
 *
 * Time advances only with entries, so the expiry takes two writes. The last put has a TTL of half of `STEP_MS`. The
 * final delete then advances the time by `STEP_MS`, and the key expires before the delete itself takes effect.
 */
export const lifeOf = (key: string, value: unknown): Write[] => [
  putOf(key, value),
  putOf(key, value),
  {
    what: `a touch of the key ${shown(key)}`,
    encode: (writer) => encodeTouch(writer, HEADER, key, 10 * STEP_MS),
  },
  deleteOf(key),
  putOf(key, value, STEP_MS / 2),
  deleteOf(key, 'the expiry'),
]

/** Applies a write and returns its results. If the slice fails, throws an error with advice for the author. */
export function write(machine: Machine, { what, encode }: Write): unknown {
  try {
    return commit(machine, encode)
  } catch (error) {
    const advice = 'the caller would get PLUGIN_FAILED; accept the change, or return the reason to refuse it'
    throw new Error(`change throws for ${what}: ${messageOf(error)}: ${advice}`, { cause: error })
  }
}

/** Passes a command to the machine's only slice. If the slice fails, throws an error with advice for the author. */
export function send(machine: Machine, command: unknown): Outcome {
  const [slice] = machine.slices.values()
  const { name, version } = slice!
  const { id } = pluginSpace(machine, name)!
  try {
    const [result] = commit(machine, (writer) =>
      encodeSlice(writer, { space: id }, version, command, machine.settings.valueBytes),
    )
    const { answer } = result as { readonly answer: unknown }
    return { answer, hash: stateHash(machine) }
  } catch (error) {
    const advice = 'the caller would get PLUGIN_FAILED; to refuse a command, return a result that says so'
    throw new Error(`apply throws for ${shown(command)}: ${messageOf(error)}: ${advice}`, { cause: error })
  }
}

/**
 * Applies whatever `encode` writes as the next entry of the log, and returns the results. If the slice throws, the
 * machine only lists the error in `sliceFailures`. This function rethrows the first such error.
 */
export function commit(machine: Machine, encode: (writer: Writer) => void) {
  const command = new Writer(256)
  encode(command)
  const data = new Writer(256)
  appendCommand(data, command.take())
  const index = machine.appliedIndex + 1
  const clusterTime = index * STEP_MS
  const stamps = { clusterTime, wallTime: FIRST_DATE + clusterTime }
  const entry: Entry = { index, term: 1, kind: 'commands', ...stamps, data: data.take() }
  const { results, sliceFailures = [] } = apply(machine, entry, true)
  if (sliceFailures[0] !== undefined) throw sliceFailures[0].error
  return results
}

/** Takes a snapshot of the machine, as a list of pieces that `load` accepts. */
export function bytesOf(machine: Machine): Uint8Array[] {
  const source = snapshotSource(machine)
  const pieces: Uint8Array[] = []
  for (let bytes = source.next(SNAPSHOT_BYTES); bytes !== undefined; bytes = source.next(SNAPSHOT_BYTES)) {
    // Copy the bytes, because the source writes the next piece into the same memory.
    pieces.push(Buffer.from(bytes))
  }
  return pieces
}

/** Creates a machine from a snapshot, as a node does when it restarts. */
export function load(slice: Slice, snapshot: readonly Uint8Array[]): Machine {
  const loader = snapshotLoader([slice])
  for (const bytes of snapshot) loader.push(bytes)
  return loader.finish()
}

/** Formats a value for a message, shortened and on one line. */
export const shown = (command: unknown): string =>
  inspect(command, { depth: 2, breakLength: Infinity, maxStringLength: 60, maxArrayLength: 5 })

/**
 * Runs the synchronous function `work` while `Date` reports `date`, in ms since 1970.
 *
 * Also makes `Math.random()` return numbers near 0 for `FIRST_DATE`, and near 1 for any other date. So even a rare
 * branch, such as `Math.random() < 0.001`, is taken in one run and not in the other.
 */
export function atDate<T>(date: number, work: () => T): T {
  const RealDate = Date
  const { random } = Math
  let draws = 0
  // From the 10,000th draw on, the numbers spread between 0 and 1. Otherwise a loop that draws until it gets a number
  // in some other range would never end.
  const fixed = (): number =>
    ++draws < 10_000 ? draws * 1e-10 + (date === FIRST_DATE ? 0 : 0.999_998) : (draws * Math.SQRT2) % 1
  Object.assign(Math, { random: fixed })
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args: unknown[], newTarget) =>
      Reflect.construct(target, args.length === 0 ? [date] : args, newTarget) as Date,
    apply: () => String(new RealDate(date)),
    get: (target, property) => (property === 'now' ? () => date : (Reflect.get(target, property) as unknown)),
  })
  try {
    return work()
  } finally {
    globalThis.Date = RealDate
    Object.assign(Math, { random })
  }
}
