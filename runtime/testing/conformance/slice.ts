/**
 * Tests a slice on state machines without a node: runs the same commands on two of them and on one that is loaded from a
 * snapshot halfway, then malformed commands and extreme writes. The system dates of the two runs are thirty years apart.
 */
import { inspect, isDeepStrictEqual } from 'node:util'
import { Writer } from '../../../core/codec/bytes.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { AnyDefinition } from '../../../core/host/definition.ts'
import { isPlainObject } from '../../../core/host/definition-checks.ts'
import { slicesOf } from '../../../core/host/host.ts'
import { wantedSettingsOf } from '../../../core/host/state/wanted-settings.ts'
import {
  DEFAULT_SETTINGS,
  type Machine,
  type Slice as SliceCode,
  USERS,
  activeSlice,
  appendCommand,
  apply,
  createMachine,
  encodeDelete,
  encodeIncrement,
  encodePut,
  encodeSlice,
  encodeSliceConfigure,
  encodeSliceRegister,
  encodeSliceRetire,
  encodeTouch,
  pluginSpace,
  snapshotLoader,
  snapshotSource,
  stateHash,
} from '../../../core/machine/index.ts'
import type { Entry } from '../../../core/raft/types.ts'
import { extremeKeys, extremeValues, unexpectedCommands } from './slice-inputs.ts'
import type { Findings } from './findings.ts'
import type { Step } from './usage.ts'

const FIRST_DATE = Date.UTC(2001, 0, 1)
const SECOND_DATE = Date.UTC(2031, 5, 15)
/** Time between two entries. */
const STEP_MS = 1000
const SNAPSHOT_BYTES = 64 * 1024
/** A message that quotes its input differs for each one. */
const MAX_REPORTED = 10

/** Takes the place of a command: the settings take effect again, while the store has keys. */
const CONFIGURE = Symbol('configure')

interface Slice extends SliceCode {
  /** As JSON text; undefined if it has none. */
  readonly settings: string | undefined
}

/** @param options as `setup` got them; undefined if no node could be opened. */
export function checkSliceRules(
  definition: AnyDefinition,
  given: readonly unknown[],
  options: object | undefined,
  findings: Findings,
): void {
  const [code] = slicesOf([definition])
  if (code === undefined || (options === undefined && definition.slice?.settings !== undefined)) return
  const slice = { ...code, settings: options && wantedSettingsOf(definition, options) }
  const commands = slice.settings === undefined ? given : [...given, CONFIGURE]
  if (commands.length === 0) {
    const advice = 'give some as `commands`, or let `exercise` propose some'
    findings.add('slice-deterministic', `found no command that tests the slice: ${advice}`)
  }
  try {
    const half = Math.floor(commands.length / 2)
    const machine = begin(slice)
    const begun = run(machine, commands.slice(0, half), FIRST_DATE)
    const snapshot = bytesOf(machine)
    const first = [...begun, ...run(machine, commands.slice(half), FIRST_DATE)]
    compare(first, run(begin(slice), commands, SECOND_DATE), 'slice-deterministic', commands, findings)
    // State that the slice illegally keeps outside of its space is now that of the end, not of the snapshot.
    const rest = run(load(slice, snapshot), commands.slice(half), FIRST_DATE)
    const resumed = [...begun, ...rest]
    compare(first, resumed, 'slice-snapshot', commands, findings)
  } catch (error) {
    findings.add('slice-total', messageOf(error))
    return
  }
  checkUnexpectedCommands(slice, given, findings)
  checkExtremeWrites(slice, given, findings)
}

const firstPrefixOf = ({
  prefix = '',
}: {
  readonly prefix?: string | readonly string[] | undefined
}): string => [prefix].flat()[0]!

/** Properties that code reads from any object, as `JSON.stringify` and the codec do. They do not count as fields. */
const PROTOCOL_PROPERTIES: ReadonlySet<string> = new Set([
  'constructor',
  'toJSON',
  'then',
  'length',
  'byteLength',
])

/** A stored value may be ciphertext, so a slice that declares `storedValues` must not ask it for a field by name. */
export function checkStoredValues(
  definition: AnyDefinition,
  commands: readonly unknown[],
  options: object | undefined,
  steps: readonly Step[],
  findings: Findings,
): void {
  const { slice: declared, name } = definition
  if (declared?.change === undefined || declared.storedValues !== true) return
  const fields = new Set<string>()
  const spied = (value: unknown): unknown => {
    if (!isPlainObject(value)) return value
    // Code that lists the fields, to copy or to measure the value, works with any.
    let isListed = false
    return new Proxy(value, {
      ownKeys: (target) => {
        isListed = true
        return Reflect.ownKeys(target)
      },
      get: (target, field) => {
        if (typeof field === 'string' && !isListed && !PROTOCOL_PROPERTIES.has(field)) fields.add(field)
        return Reflect.get(target, field) as unknown
      },
    })
  }
  const change: typeof declared.change = (space, given, ...rest) => {
    const get = (_: object, field: string | symbol): unknown =>
      field === 'value' || field === 'previous' ? spied(given[field]) : Reflect.get(given, field)
    return declared.change!(space, new Proxy<typeof given>({ ...given }, { get }), ...rest)
  }
  const [code] = slicesOf([{ ...definition, slice: { ...declared, change } }])
  const machine = begin({ ...code!, settings: options && wantedSettingsOf(definition, options) })
  run(machine, commands, FIRST_DATE)
  const keys = steps.flatMap((step) => ('key' in step ? [step.key] : []))
  for (const key of new Set([...keys, `${firstPrefixOf(code!)}key`])) {
    try {
      for (const one of lifeOf(key, { id: 1 })) write(machine, one)
    } catch (error) {
      findings.add('slice-total', messageOf(error))
    }
  }
  if (fields.size === 0) return
  const advice = 'beside a plugin that encrypts values it would find none; remove storedValues'
  findings.add(
    'slice-stored-values',
    `the slice of ${name} reads the fields ${shown([...fields])} of values: ${advice}`,
  )
}

/** The result of one command. */
interface Outcome {
  readonly answer: unknown
  readonly hash: string
}

function begin(slice: Slice): Machine {
  const machine = createMachine([slice])
  const { name, version, settings } = slice
  commit(machine, (writer) =>
    settings === undefined
      ? encodeSliceRegister(writer, HEADER, name, version)
      : encodeSliceConfigure(writer, HEADER, name, version, settings),
  )
  return machine
}

function configureAgain(machine: Machine): Outcome {
  const [slice] = machine.slices.values()
  const { name, version, settings } = activeSlice(machine, slice!.name)!
  commit(machine, (writer) => encodeSliceRetire(writer, HEADER, name))
  for (const [at, value] of USERS_VALUES.entries())
    write(machine, putOf(`${firstPrefixOf(slice!)}old/${at}`, value))
  commit(machine, (writer) => encodeSliceConfigure(writer, HEADER, name, version, settings!.text))
  return { answer: undefined, hash: stateHash(machine) }
}

const run = (machine: Machine, commands: readonly unknown[], date: number): Outcome[] =>
  commands.map((command) =>
    atDate(date, () => {
      const { answer } = command === CONFIGURE ? configureAgain(machine) : send(machine, command)
      const seen = writeAsUser(machine)
      return { answer: seen === undefined ? answer : [answer, seen], hash: stateHash(machine) }
    }),
  )

/** Typical values of applications. A slice with `change` must accept them all. */
const USERS_VALUES: readonly unknown[] = ['text', 5, null, { name: 'a', list: [1] }, [], { name: undefined }]

/** Makes some changes of the users' keys for a slice with `change`, and returns their results. */
function writeAsUser(machine: Machine): unknown {
  const [slice] = machine.slices.values()
  if (slice?.change === undefined) return undefined
  const key = `${firstPrefixOf(slice)}key`
  const writes = [...USERS_VALUES.map((value) => putOf(key, value)), deleteOf(key)]
  return writes.map((one) => write(machine, one))
}

interface Write {
  readonly what: string
  readonly encode: (writer: Writer) => void
}

const HEADER = { space: USERS }

const putOf = (key: string, value: unknown, ttlMs?: number): Write => ({
  what: `a put of ${shown(value)} at the key ${shown(key)}`,
  encode: (writer) => encodePut(writer, HEADER, key, value, ttlMs, DEFAULT_SETTINGS.valueBytes),
})

const deleteOf = (key: string, what = 'a delete'): Write => ({
  what: `${what} of the key ${shown(key)}`,
  encode: (writer) => encodeDelete(writer, HEADER, key),
})

/** Creates, changes and removes the key in every way. Each write is an entry, so the TTL ends before the last one. */
const lifeOf = (key: string, value: unknown): Write[] => [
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

function write(machine: Machine, { what, encode }: Write): unknown {
  try {
    return commit(machine, encode)
  } catch (error) {
    const advice = 'the caller would get PLUGIN_FAILED; accept the change, or return the reason to refuse it'
    throw new Error(`change throws for ${what}: ${messageOf(error)}: ${advice}`, { cause: error })
  }
}

/** Writes every type of value, and then ordinary values at extreme keys. */
function checkExtremeWrites(slice: Slice, commands: readonly unknown[], findings: Findings): void {
  if (slice.change === undefined) return
  const prefix = firstPrefixOf(slice)
  const key = `${prefix}key`
  const increment: Write = {
    what: `an increment of the key ${shown(key)} by a bigint`,
    encode: (writer) => encodeIncrement(writer, HEADER, key, 1n, undefined),
  }
  const writes = [
    ...extremeValues().flatMap((value) => lifeOf(key, value)),
    increment,
    ...extremeKeys(prefix).flatMap((one) => USERS_VALUES.flatMap((value) => lifeOf(one, value))),
  ]
  reportFailures(slice, commands, findings, writes, write)
}

function send(machine: Machine, command: unknown): Outcome {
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
function commit(machine: Machine, encode: (writer: Writer) => void) {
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

function bytesOf(machine: Machine): Uint8Array[] {
  const source = snapshotSource(machine)
  const pieces: Uint8Array[] = []
  for (let bytes = source.next(SNAPSHOT_BYTES); bytes !== undefined; bytes = source.next(SNAPSHOT_BYTES)) {
    pieces.push(bytes.slice())
  }
  return pieces
}

function load(slice: Slice, snapshot: readonly Uint8Array[]): Machine {
  const loader = snapshotLoader([slice])
  for (const bytes of snapshot) loader.push(bytes)
  return loader.finish()
}

/** Reports only the first difference, because it may cause all later ones. */
function compare(
  first: readonly Outcome[],
  second: readonly Outcome[],
  rule: 'slice-deterministic' | 'slice-snapshot',
  commands: readonly unknown[],
  findings: Findings,
): void {
  const at = first.findIndex(({ hash, answer }, index) => {
    const other = second[index]!
    return hash !== other.hash || !isDeepStrictEqual(answer, other.answer)
  })
  if (at < 0) return
  const what = first[at]!.hash === second[at]!.hash ? 'another answer' : 'another state'
  const where = rule === 'slice-snapshot' ? 'after a restart from a snapshot' : 'on a second node'
  const command = `command ${at + 1} of ${commands.length}, ${shown(commands[at])}`
  const why = 'apply may depend on nothing but space, command and meta'
  findings.add(rule, `${command}, leads to ${what} ${where}: ${why}`)
}

/** A command of another version, of another program or of random content must have a result. */
function checkUnexpectedCommands(slice: Slice, commands: readonly unknown[], findings: Findings): void {
  reportFailures(slice, commands, findings, unexpectedCommands(commands), send)
}

/** Tries each input on the state that `commands` lead to. */
function reportFailures<Input>(
  slice: Slice,
  commands: readonly unknown[],
  findings: Findings,
  inputs: Iterable<Input>,
  attempt: (machine: Machine, input: Input) => unknown,
): void {
  const machine = begin(slice)
  const reported = new Set<string>()
  for (const input of inputs) {
    try {
      if (machine.appliedIndex === 1) run(machine, commands, FIRST_DATE)
      attempt(machine, input)
    } catch (error) {
      // The same bug fails with many inputs, and is reported once.
      const { cause: failure } = error as Error
      const thrown = (failure as Error | undefined)?.cause ?? failure
      const why = ConcordError.is(thrown) && thrown !== failure ? thrown.code : messageOf(thrown)
      if (!reported.has(why) && reported.size < MAX_REPORTED) findings.add('slice-total', messageOf(error))
      reported.add(why)
    }
  }
}

const shown = (command: unknown): string =>
  inspect(command, { depth: 2, breakLength: Infinity, maxStringLength: 60, maxArrayLength: 5 })

/** Runs `work` while `new Date()` returns `date`, in ms since 1970; restores `Date` afterwards. */
function atDate<T>(date: number, work: () => T): T {
  const RealDate = Date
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
  }
}
