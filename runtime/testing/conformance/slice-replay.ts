/**
 * Replays the writes and commands of `exercise` in their order: on two state machines with different system dates, and on one
 * that is loaded from a snapshot. This reaches code of a slice that runs only for certain keys, values or states.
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

/** Extreme values are tried in place of at most this many writes. */
const MAX_VARIED = 16

/** One entry of a replay. */
interface Action {
  readonly what: string
  /** Returns the answer; throws if the slice does. */
  readonly run: (machine: Machine) => unknown
}

/**
 * Checks the replays, and reports only the first violation, because it may cause all later ones.
 *
 * @param listed the option `commands`.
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
 * Returns the replays to run. The first is the whole history. The others follow it up to a write, and then try other values
 * at that key.
 */
function replaysOf(slice: Slice, history: readonly SliceInput[]): Action[][] {
  // A slice without settings sees no change before its first command.
  const activeAt = slice.settings === undefined ? history.findIndex((input) => 'command' in input) : 0
  if (activeAt < 0) return []
  const activation: Action = { what: 'the activation', run: (machine) => activate(machine, slice) }
  const actions = history.map(actionOf)
  const upTo = (end: number): Action[] => actions.slice(0, end).toSpliced(activeAt, 0, activation)
  const prefixes = slice.change === undefined ? [] : [slice.prefix ?? ''].flat()
  const seen = history.flatMap((input, at) =>
    at >= activeAt && 'key' in input && prefixes.some((prefix) => input.key.startsWith(prefix))
      ? [{ input, at }]
      : [],
  )
  const stride = Math.ceil(seen.length / MAX_VARIED)
  const varied = seen.filter((_, at) => (seen.length - 1 - at) % stride === 0)
  return [
    upTo(history.length),
    ...varied.map(({ input, at }) => [...upTo(at + 1), ...variationsOf(input).map(writing)]),
  ]
}

function variationsOf(input: UserWrite): Write[] {
  const { key } = input
  const own = input.op === 'put' ? [input.value] : []
  const modified = own.flatMap(withExtremeFields).filter((value) => isEncodable({ op: 'put', key, value }))
  return [
    ...modified.map((value) => putOf(key, value)),
    ...[...own, ...extremeValues()].flatMap((value) => lifeOf(key, value)),
  ]
}

function differenceIn(slice: Slice, actions: readonly Action[]): Finding | undefined {
  const half = Math.floor(actions.length / 2)
  const machine = createMachine([slice])
  const begun = outcomesOf(machine, actions.slice(0, half), FIRST_DATE)
  const snapshot = bytesOf(machine)
  const first = [...begun, ...outcomesOf(machine, actions.slice(half), FIRST_DATE)]
  const compare = (second: readonly Outcome[], rule: Finding['rule'], where: string): Finding | undefined => {
    const at = first.findIndex((outcome, index) => !isDeepStrictEqual(outcome, second[index]))
    if (at < 0) return undefined
    const what = first[at]!.hash === second[at]!.hash ? 'another answer' : 'another state'
    const why = 'a slice may depend on nothing but its arguments'
    return {
      rule,
      message: `in a replay of exercise, ${actions[at]!.what} leads to ${what} ${where}: ${why}`,
    }
  }
  const second = outcomesOf(createMachine([slice]), actions, SECOND_DATE)
  const resumed = outcomesOf(load(slice, snapshot), actions.slice(half), FIRST_DATE)
  return (
    compare(second, 'slice-deterministic', 'on a second node') ??
    compare([...begun, ...resumed], 'slice-snapshot', 'after a restart from a snapshot')
  )
}

const outcomesOf = (machine: Machine, actions: readonly Action[], date: number): Outcome[] =>
  atDate(date, () => actions.map(({ run }) => ({ answer: run(machine), hash: stateHash(machine) })))

const actionOf = (input: SliceInput): Action =>
  'command' in input
    ? { what: `the command ${shown(input.command)}`, run: (machine) => send(machine, input.command).answer }
    : writing(writeOf(input))

const writing = (one: Write): Action => ({ what: one.what, run: (machine) => write(machine, one) })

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

/** False for a write that the store refuses before a slice sees it, such as one of a function. */
function isEncodable(input: SliceInput): boolean {
  try {
    if ('op' in input) writeOf(input).encode(new Writer(256))
    return true
  } catch {
    return false
  }
}
