/** Runs a slice on a state machine without a node: each command or write is one entry. */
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

export const FIRST_DATE = Date.UTC(2001, 0, 1)
export const SECOND_DATE = Date.UTC(2031, 5, 15, 13, 27, 41, 503)
/** Time between two entries. */
const STEP_MS = 1000
const SNAPSHOT_BYTES = 64 * 1024

export interface Slice extends SliceCode {
  /** The settings as JSON text; undefined if the slice has none. */
  readonly settings: string | undefined
}

/** The result of one command. */
export interface Outcome {
  readonly answer: unknown
  readonly hash: string
}

export function begin(slice: Slice): Machine {
  const machine = createMachine([slice])
  activate(machine, slice)
  return machine
}

export function activate(machine: Machine, { name, version, settings }: Slice): void {
  commit(machine, (writer) =>
    settings === undefined
      ? encodeSliceRegister(writer, HEADER, name, version)
      : encodeSliceConfigure(writer, HEADER, name, version, settings),
  )
}

export interface Write {
  readonly what: string
  readonly encode: (writer: Writer) => void
}

export const HEADER = { space: USERS }

export const putOf = (key: string, value: unknown, ttlMs?: number): Write => ({
  what: `a put of ${shown(value)} at the key ${shown(key)}`,
  encode: (writer) => encodePut(writer, HEADER, key, value, ttlMs, DEFAULT_SETTINGS.valueBytes),
})

export const deleteOf = (key: string, what = 'a delete'): Write => ({
  what: `${what} of the key ${shown(key)}`,
  encode: (writer) => encodeDelete(writer, HEADER, key),
})

/** Creates, changes and removes the key in every way. Each write is an entry, so the TTL ends before the last one. */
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

export function write(machine: Machine, { what, encode }: Write): unknown {
  try {
    return commit(machine, encode)
  } catch (error) {
    const advice = 'the caller would get PLUGIN_FAILED; accept the change, or return the reason to refuse it'
    throw new Error(`change throws for ${what}: ${messageOf(error)}: ${advice}`, { cause: error })
  }
}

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

/** Throws the error of a slice that fails. */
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

export function bytesOf(machine: Machine): Uint8Array[] {
  const source = snapshotSource(machine)
  const pieces: Uint8Array[] = []
  for (let bytes = source.next(SNAPSHOT_BYTES); bytes !== undefined; bytes = source.next(SNAPSHOT_BYTES)) {
    pieces.push(bytes.slice())
  }
  return pieces
}

export function load(slice: Slice, snapshot: readonly Uint8Array[]): Machine {
  const loader = snapshotLoader([slice])
  for (const bytes of snapshot) loader.push(bytes)
  return loader.finish()
}

export const shown = (command: unknown): string =>
  inspect(command, { depth: 2, breakLength: Infinity, maxStringLength: 60, maxArrayLength: 5 })

/**
 * Runs `work` while `new Date()` returns `date`, in ms since 1970. `Math.random()` is near 0 at the first date and near 1 at the
 * second, so that even a rare chance shows.
 */
export function atDate<T>(date: number, work: () => T): T {
  const RealDate = Date
  const { random } = Math
  let draws = 0
  // Only the first draws stay near 0 or 1, because a loop may draw until it gets another number.
  const fixed = (): number =>
    ++draws < 10_000 ? draws * 1e-10 + (date === FIRST_DATE ? 0 : 0.999_998) : (draws * Math.SQRT2) % 1
  Object.assign(Math, { random: fixed })
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args: unknown[], asked) =>
      Reflect.construct(target, args.length === 0 ? [date] : args, asked) as Date,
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
