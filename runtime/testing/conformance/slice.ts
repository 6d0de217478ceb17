/**
 * Tests a slice on state machines without a node: runs the same commands on two of them and on one that is loaded from a
 * snapshot halfway, then malformed commands and extreme writes. The system dates of the two runs are thirty years apart.
 */
import { isDeepStrictEqual } from 'node:util'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { isNonArrayObject } from '../../../engine/plugin-host/definition-checks.ts'
import { slicesOf } from '../../../engine/plugin-host/host.ts'
import { wantedSettingsOf } from '../../../engine/plugin-host/state/wanted-settings.ts'
import {
  type Machine,
  activeSlice,
  encodeIncrement,
  encodeSliceConfigure,
  encodeSliceRetire,
  stateHash,
} from '../../../core/machine/index.ts'
import { extremeKeys, extremeValues, unexpectedCommands } from './slice-inputs.ts'
import type { Findings } from './findings.ts'
import type { Step } from './usage.ts'
import type { Observed } from './observed.ts'
import {
  FIRST_DATE,
  HEADER,
  SECOND_DATE,
  atDate,
  begin,
  bytesOf,
  commit,
  deleteOf,
  lifeOf,
  load,
  putOf,
  send,
  shown,
  type Outcome,
  type Slice,
  type Write,
  write,
} from './slice-machine.ts'
import { checkReplay } from './slice-replay.ts'

/** A message that quotes its input differs for each one. */
const MAX_REPORTED = 10

/** Takes the place of a command: the settings take effect again, while the store has keys. */
const CONFIGURE = Symbol('configure')

/**
 * @param listed the option `commands`.
 * @param observed undefined if no node could be opened.
 */
export function checkSliceRules(
  definition: AnyDefinition,
  listed: readonly unknown[],
  observed: Observed | undefined,
  findings: Findings,
): void {
  const { options, commands: proposed = [], history = [] } = observed ?? {}
  const given = [...listed, ...proposed]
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
  // The replay would report the same bug again.
  if (!findings.all.some(({ rule }) => rule.startsWith('slice-')))
    checkReplay(slice, listed, history, findings)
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
    if (!isNonArrayObject(value)) return value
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
