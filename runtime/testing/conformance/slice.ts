/**
 * Checks that a plugin's slice cannot make the nodes of a cluster disagree, and does not throw. This is part of
 * `pluginConformance`, which collects the broken rules in `findings`.
 *
 * A slice is the code that every node runs to keep a plugin's replicated state. Its function `apply` gets the plugin's
 * commands, and its optional function `change` gets the writes of the application's keys. The checks run the slice on
 * state machines, which are copies of the store without a node around them. There are three main rules:
 *
 * - `slice-deterministic`: The same commands give the same answers and states on two machines, although their system
 *   dates are thirty years apart.
 * - `slice-snapshot`: A third machine starts from a snapshot that the first took halfway. It must also give the same
 *   answers and states.
 * - `slice-total`: The slice does not throw, even for malformed commands and for extreme keys and values.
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

/**
 * An upper bound on the findings from one call of `reportFailures`. Merging equal messages is not enough, because a
 * slice's message may quote the input, and then differs each time.
 */
const MAX_REPORTED = 10

/** A marker in a list of commands. At this marker, `run` calls `configureAgain` instead of sending a command. */
const CONFIGURE = Symbol('configure')

/**
 * Checks the three rules. Does nothing if the plugin has no slice.
 *
 * @param listed the commands that the author gave in the option `commands`.
 * @param observed what the plugin did on a real node: its options, the commands that it proposed, and the history of
 * commands and writes. Undefined if no node got as far as the plugin's `setup`.
 */
export function checkSliceRules(
  definition: AnyDefinition,
  listed: readonly unknown[],
  observed: Observed | undefined,
  findings: Findings,
): void {
  // `slicesOf` would return an empty slice for a plugin with `everyMember`.
  if (definition.slice === undefined) return
  const { options, commands: proposed = [], history = [] } = observed ?? {}
  const pluginCommands = [...listed, ...proposed]
  const [code] = slicesOf([definition])
  // A slice's settings are the replicated part of the plugin's options. If the slice needs settings and the options are
  // unknown, it cannot be run.
  if (code === undefined || (options === undefined && definition.slice?.settings !== undefined)) return
  const slice = { ...code, settings: options && wantedSettingsOf(definition, options) }
  const commands = slice.settings === undefined ? pluginCommands : [...pluginCommands, CONFIGURE]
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
    // Resume from the snapshot only after both full runs. If the slice wrongly keeps state in its own variables, the
    // variables now hold the final state, while the snapshot holds the halfway state. That mismatch can make the
    // outcomes differ, and so reveal the bug.
    const rest = run(load(slice, snapshot), commands.slice(half), FIRST_DATE)
    const resumed = [...begun, ...rest]
    compare(first, resumed, 'slice-snapshot', commands, findings)
  } catch (error) {
    findings.add('slice-total', messageOf(error))
    return
  }
  checkUnexpectedCommands(slice, pluginCommands, findings)
  checkExtremeWrites(slice, pluginCommands, findings)
  // Replay the real node's history only if the slice has passed so far. Otherwise the same bug would be reported again.
  if (!findings.all.some(({ rule }) => rule.startsWith('slice-')))
    checkReplay(slice, listed, history, findings)
}

/** Returns a prefix of keys whose writes reach the slice's `change`. A slice without `prefix` sees all keys. */
const firstPrefixOf = ({
  prefix = '',
}: {
  readonly prefix?: string | readonly string[] | undefined
}): string => [prefix].flat()[0]!

/**
 * Properties that generic code, such as `JSON.stringify` or the store's encoder, reads from any object. Reading one of
 * them does not count as reading a field in `checkStoredValues`.
 */
const PROTOCOL_PROPERTIES: ReadonlySet<string> = new Set([
  'constructor',
  'toJSON',
  'then',
  'length',
  'byteLength',
])

/**
 * Checks a slice that declares `storedValues`. With that flag, the slice promises that it also works on values that
 * another plugin has transformed, for example encrypted. Such a value no longer has its original fields, so the slice
 * must not read a field by name.
 *
 * The check passes the values to `change` in proxies that note such reads. It writes to the keys in `steps`, which are
 * the recorded calls of the author's function `exercise`, and to one key of its own.
 */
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
    // Stop noting reads once the slice has listed the value's fields. Code that lists them, to copy or to measure the
    // value, does not depend on particular names.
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
  const change: typeof declared.change = (space, keyChange, ...rest) => {
    const get = (_: object, field: string | symbol): unknown =>
      field === 'value' || field === 'previous' ? spied(keyChange[field]) : Reflect.get(keyChange, field)
    return declared.change!(space, new Proxy<typeof keyChange>({ ...keyChange }, { get }), ...rest)
  }
  const [code] = slicesOf([{ ...definition, slice: { ...declared, change } }])
  const machine = begin({ ...code!, settings: options && wantedSettingsOf(definition, options) })
  run(machine, commands, FIRST_DATE)
  const keys = steps.flatMap((step) => ('key' in step ? [step.key] : []))
  for (const key of new Set([...keys, `${firstPrefixOf(code!)}key`])) {
    try {
      for (const keyWrite of lifeOf(key, { id: 1 })) write(machine, keyWrite)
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

/**
 * Makes the slice's settings take effect in a store that already has keys, as when a plugin is added to an existing
 * application. Turns the slice off, writes some keys that it does not see, and turns it on with the same settings.
 */
function configureAgain(machine: Machine): Outcome {
  const [slice] = machine.slices.values()
  const { name, version, settings } = activeSlice(machine, slice!.name)!
  commit(machine, (writer) => encodeSliceRetire(writer, HEADER, name))
  for (const [at, value] of USERS_VALUES.entries())
    write(machine, putOf(`${firstPrefixOf(slice!)}old/${at}`, value))
  commit(machine, (writer) => encodeSliceConfigure(writer, HEADER, name, version, settings!.text))
  return { answer: undefined, hash: stateHash(machine) }
}

/**
 * Applies the commands under a faked system date. Each command is followed by some writes, so that `change` is compared
 * too. Returns for each command the answers, and a hash of the state afterwards.
 */
const run = (machine: Machine, commands: readonly unknown[], date: number): Outcome[] =>
  commands.map((command) =>
    atDate(date, () => {
      const { answer } = command === CONFIGURE ? configureAgain(machine) : send(machine, command)
      const seen = writeAsUser(machine)
      return { answer: seen === undefined ? answer : [answer, seen], hash: stateHash(machine) }
    }),
  )

/** Typical values of applications. `change` must not throw for any of them. */
const USERS_VALUES: readonly unknown[] = ['text', 5, null, { name: 'a', list: [1] }, [], { name: undefined }]

/** If the slice has `change`, puts each typical value at one key and deletes the key. Returns the results. */
function writeAsUser(machine: Machine): unknown {
  const [slice] = machine.slices.values()
  if (slice?.change === undefined) return undefined
  const key = `${firstPrefixOf(slice)}key`
  const writes = [...USERS_VALUES.map((value) => putOf(key, value)), deleteOf(key)]
  return writes.map((keyWrite) => write(machine, keyWrite))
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
    ...extremeKeys(prefix).flatMap((extremeKey) =>
      USERS_VALUES.flatMap((value) => lifeOf(extremeKey, value)),
    ),
  ]
  reportFailures(slice, commands, findings, writes, write)
}

/** Compares the outcomes of two runs. Reports only the first difference, because it may cause all later ones. */
function compare(
  first: readonly Outcome[],
  second: readonly Outcome[],
  rule: 'slice-deterministic' | 'slice-snapshot',
  commands: readonly unknown[],
  findings: Findings,
): void {
  const at = first.findIndex(({ hash, answer }, index) => {
    const secondOutcome = second[index]!
    return hash !== secondOutcome.hash || !isDeepStrictEqual(answer, secondOutcome.answer)
  })
  if (at < 0) return
  const difference = first[at]!.hash === second[at]!.hash ? 'another answer' : 'another state'
  const where = rule === 'slice-snapshot' ? 'after a restart from a snapshot' : 'on a second node'
  const command = `command ${at + 1} of ${commands.length}, ${shown(commands[at])}`
  const reason = 'apply may depend on nothing but space, command and meta'
  findings.add(rule, `${command}, leads to ${difference} ${where}: ${reason}`)
}

/** Sends malformed commands. They could come from another version or program, and `apply` must not throw for them. */
function checkUnexpectedCommands(slice: Slice, commands: readonly unknown[], findings: Findings): void {
  reportFailures(slice, commands, findings, unexpectedCommands(commands), send)
}

/**
 * Applies the valid `commands` to a new machine, and then tries the inputs on it one after another. Reports the inputs
 * for which the slice throws.
 */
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
      // Apply the valid commands before the first input. Until then, the machine has applied only entry 1, which turned
      // the slice on.
      if (machine.appliedIndex === 1) run(machine, commands, FIRST_DATE)
      attempt(machine, input)
    } catch (error) {
      // One bug fails for many inputs, so report each distinct reason once. The errors form a chain of causes:
      // - `error` names the input, so it differs each time.
      // - `failure` is the machine's error.
      // - `thrown` is what the slice threw, or else `failure` again.
      // The reason is the error code if the slice threw a `ConcordError`, and otherwise the message of `thrown`.
      const { cause: failure } = error as Error
      const thrown = (failure as Error | undefined)?.cause ?? failure
      const reason = ConcordError.is(thrown) && thrown !== failure ? thrown.code : messageOf(thrown)
      if (!reported.has(reason) && reported.size < MAX_REPORTED) findings.add('slice-total', messageOf(error))
      reported.add(reason)
    }
  }
}
