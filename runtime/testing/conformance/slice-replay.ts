/**
 * Tests a plugin's slice with the inputs of a realistic run, for `pluginConformance`.
 *
 * A slice is the code that every node runs to keep a plugin's replicated state. Its function `apply` gets the plugin's
 * commands, and its optional function `change` gets the writes of the application's keys. Invented inputs miss code
 * that runs only for certain keys, values or states. So this file replays the history: the writes and commands that
 * were recorded while the author's function `exercise` used the plugin.
 *
 * Each replay runs on three state machines, which are copies of the store without a node around them. The second has
 * another system date than the first, and the third starts from a snapshot that the first took halfway. All three must
 * give the same answers and reach the same states, and the slice must not throw.
 */
import { isDeepStrictEqual } from 'node:util'
import { Writer } from '../../../core/codec/bytes.ts'
import { messageOf } from '../../../core/errors.ts'
import {
  type Machine,
  createMachine,
  encodeIncrement,
  encodeTouch,
  stateHash,
} from '../../../core/machine/index.ts'
import { extremeValues, withExtremeFields } from './slice-inputs.ts'
import type { Finding, Findings } from './findings.ts'
import type { Write as UserWrite } from '../../../engine/plugin.ts'
import type { SliceInput } from './observed.ts'
import {
  FIRST_DATE,
  HEADER,
  SECOND_DATE,
  activate,
  atDate,
  bytesOf,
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

/** The maximum number of extra replays. Each tries extreme values at the key of one write in the history. */
const MAX_VARIED = 16

/** One step of a replay. `what` describes it in messages. */
interface Action {
  readonly what: string
  /** Applies the step and returns its answer. Throws if the slice throws. */
  readonly run: (machine: Machine) => unknown
}

/**
 * Runs the replays. Adds only the first violation to `findings`, because it may be the cause of all later ones.
 *
 * @param listed the commands that the author gave in the option `commands`. If there are any, the history is replayed
 * both alone and after these commands.
 */
export function checkReplay(
  slice: Slice,
  listed: readonly unknown[],
  history: readonly SliceInput[],
  findings: Findings,
): void {
  const valid = history.filter(isEncodable)
  const histories =
    listed.length === 0 ? [valid] : [valid, [...listed.map((command) => ({ command })), ...valid]]
  try {
    for (const actions of histories.flatMap((inputs) => replaysOf(slice, inputs))) {
      const finding = differenceIn(slice, actions)
      if (finding === undefined) continue
      findings.add(finding.rule, finding.message)
      return
    }
  } catch (error) {
    findings.add('slice-total', messageOf(error))
  }
}

/**
 * Returns the replays to run. The first is the whole history. Each of the others follows the history up to and
 * including one write, and then tries other values at the key of that write.
 */
function replaysOf(slice: Slice, history: readonly SliceInput[]): Action[][] {
  // Find the point at which a real node would turn the slice on. A slice with settings (replicated options) or with
  // `change` is on from the start. Any other slice is turned on by its first command.
  const isOnFromStart = slice.settings !== undefined || slice.change !== undefined
  const activeAt = isOnFromStart ? 0 : history.findIndex((input) => 'command' in input)
  if (activeAt < 0) return []
  const activation: Action = { what: 'the activation', run: (machine) => activate(machine, slice) }
  const actions = history.map(actionOf)
  const upTo = (end: number): Action[] => actions.slice(0, end).toSpliced(activeAt, 0, activation)
  const prefixes = slice.change === undefined ? [] : [slice.prefix ?? ''].flat()
  // The writes that reach `change`: those whose key has one of the slice's prefixes.
  const seen = history.flatMap((input, at) =>
    'key' in input && prefixes.some((prefix) => input.key.startsWith(prefix)) ? [{ input, at }] : [],
  )
  // Pick at most `MAX_VARIED` evenly spaced writes, counting back from the last. Of 40 writes, for example, every third
  // is picked.
  const stride = Math.ceil(seen.length / MAX_VARIED)
  const varied = seen.filter((_, at) => (seen.length - 1 - at) % stride === 0)
  return [
    upTo(history.length),
    ...varied.map(({ input, at }) => [...upTo(at + 1), ...variationsOf(input).map(writing)]),
  ]
}

/**
 * Returns the writes to try at the key of `input`. First come puts of its value with one field replaced. Then the key
 * is created, changed and removed (`lifeOf`) with its own value and with each extreme value.
 */
function variationsOf(input: UserWrite): Write[] {
  const { key } = input
  const writtenValues = input.op === 'put' ? [input.value] : []
  const modified = writtenValues
    .flatMap(withExtremeFields)
    .filter((value) => isEncodable({ op: 'put', key, value }))
  return [
    ...modified.map((value) => putOf(key, value)),
    ...[...writtenValues, ...extremeValues()].flatMap((value) => lifeOf(key, value)),
  ]
}

/** Runs one replay on the three machines, and describes the first difference. Returns undefined if they agree. */
function differenceIn(slice: Slice, actions: readonly Action[]): Finding | undefined {
  const half = Math.floor(actions.length / 2)
  const machine = createMachine([slice])
  const begun = outcomesOf(machine, actions.slice(0, half), FIRST_DATE)
  const snapshot = bytesOf(machine)
  const first = [...begun, ...outcomesOf(machine, actions.slice(half), FIRST_DATE)]
  const compare = (second: readonly Outcome[], rule: Finding['rule'], where: string): Finding | undefined => {
    const at = first.findIndex((outcome, index) => !isDeepStrictEqual(outcome, second[index]))
    if (at < 0) return undefined
    const difference = first[at]!.hash === second[at]!.hash ? 'another answer' : 'another state'
    const reason = 'a slice may depend on nothing but its arguments'
    return {
      rule,
      message: `in a replay of exercise, ${actions[at]!.what} leads to ${difference} ${where}: ${reason}`,
    }
  }
  const second = outcomesOf(createMachine([slice]), actions, SECOND_DATE)
  const resumed = outcomesOf(load(slice, snapshot), actions.slice(half), FIRST_DATE)
  return (
    compare(second, 'slice-deterministic', 'on a second node') ??
    compare([...begun, ...resumed], 'slice-snapshot', 'after a restart from a snapshot')
  )
}

/** Runs the actions under a faked system date. Returns the answer of each, and a hash of the state after it. */
const outcomesOf = (machine: Machine, actions: readonly Action[], date: number): Outcome[] =>
  atDate(date, () => actions.map(({ run }) => ({ answer: run(machine), hash: stateHash(machine) })))

const actionOf = (input: SliceInput): Action =>
  'command' in input
    ? { what: `the command ${shown(input.command)}`, run: (machine) => send(machine, input.command).answer }
    : writing(writeOf(input))

const writing = (keyWrite: Write): Action => ({
  what: keyWrite.what,
  run: (machine) => write(machine, keyWrite),
})

/** Converts a recorded write into one that can be applied to a machine. */
function writeOf(input: UserWrite): Write {
  const { key } = input
  if (input.op === 'put') return putOf(key, input.value, input.ttlMs)
  if (input.op === 'delete') return deleteOf(key)
  return {
    what: `the ${input.op} of the key ${shown(key)}`,
    encode: (writer) =>
      input.op === 'touch'
        ? encodeTouch(writer, HEADER, key, input.ttlMs)
        : encodeIncrement(writer, HEADER, key, input.by, input.ttlMs),
  }
}

/** Returns false for a write that the store refuses before a slice can see it, such as a put of a function. */
function isEncodable(input: SliceInput): boolean {
  try {
    if ('op' in input) writeOf(input).encode(new Writer(256))
    return true
  } catch {
    return false
  }
}
