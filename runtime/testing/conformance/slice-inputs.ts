/**
 * Supplies awkward inputs with which `pluginConformance` tries to make a plugin's slice throw.
 *
 * A slice is the code that every node runs to keep a plugin's replicated state. Its function `apply` gets the plugin's
 * commands, and its optional function `change` gets the writes of the application's keys. Both must return a result for
 * any input, but authors tend to test only the inputs that they expect.
 *
 * For `change`, this file offers values of many types and unusual keys. For `apply`, it offers values that are no
 * commands at all, and valid commands with one field missing, replaced or added. For example, `{ add: 1 }` leads to
 * `{}` and to `{ add: null }`, among others.
 */
import { kindOf } from '../../../core/codec/index.ts'
import { isNonArrayObject } from '../../../engine/plugin-host/definition-checks.ts'

/** At most this many valid commands are varied. The same limit applies to the fields of one command or value. */
const MAX_MODIFIED = 20

/** The store's limit for the length of a key in UTF-8. */
const MAX_KEY_BYTES = 1024
/** The store's limit for the nesting of a value. */
const MAX_DEPTH = 64
/** Just below the default size limit for a value, `limits.valueBytes`. */
const LARGE_VALUE_BYTES = 1024 * 1024 - 16

const SCALARS: readonly unknown[] = [
  null,
  true,
  0,
  -0,
  -1.5,
  Number.MAX_VALUE,
  Number.NaN,
  -Infinity,
  12n,
  '',
  'text',
  'lone surrogate \ud800',
]

/** Returns objects of various types. The last has fields whose names have a special meaning in JavaScript. */
const containers = (): unknown[] => [
  [],
  {},
  new Date(0),
  new Uint8Array(3),
  Buffer.from('bytes'),
  new Map([[1, 2]]),
  new Set([1]),
  JSON.parse('{ "__proto__": 1, "constructor": 2, "toString": 3, "toJSON": 4, "length": -1 }'),
]

/**
 * Returns each sample value on its own, as a field of an object, and as an item of an array. A very deep value and a
 * very large value follow.
 */
export function extremeValues(): unknown[] {
  const all = [...SCALARS, ...containers()]
  let deep: unknown = 1
  for (let depth = 0; depth < MAX_DEPTH; depth++) deep = [deep]
  const nested = [...all, undefined].map((value) => ({ id: value, name: value }))
  return [...all, ...nested, all, deep, 'x'.repeat(LARGE_VALUE_BYTES)]
}

/** Whether the fields of a value can be varied. A byte array does not count, although it has a field for each byte. */
const isPlain = (value: unknown): value is Readonly<Record<string, unknown>> =>
  isNonArrayObject(value) && kindOf(value) === 'object'

/** Returns copies of a plain object, each with one field replaced by an odd value. Returns none for other values. */
export function withExtremeFields(value: unknown): unknown[] {
  if (!isPlain(value)) return []
  const fields = Object.keys(value).slice(0, MAX_MODIFIED)
  return fields.flatMap((field) => REPLACEMENTS.map((replacement) => ({ ...value, [field]: replacement })))
}

/** Returns valid but unusual keys that begin with `prefix`, including keys of the maximum length. */
export function extremeKeys(prefix: string): string[] {
  const room = MAX_KEY_BYTES - Buffer.byteLength(prefix)
  // The emoji takes 4 bytes in UTF-8, so a quarter as many fit.
  const longest = ['k'.repeat(Math.max(0, room)), '😀'.repeat(Math.max(0, room >> 2))]
  const odd = ['', 'a', '/', '/a', 'a/', 'a//b', ' ', '\0', '\n', '%', '(*', '..', '__proto__', 'constructor']
  return [...new Set([...odd, ...longest].map((rest) => prefix + rest))].filter(
    (key) => key !== '' && key.isWellFormed() && Buffer.byteLength(key) <= MAX_KEY_BYTES,
  )
}

const INVALID_COMMANDS: readonly unknown[] = [
  null,
  true,
  0,
  -1.5,
  Number.NaN,
  12n,
  '',
  'no such command',
  [],
  [1, 2],
  {},
  { kind: 'no such command' },
  { type: 'no such command' },
  { op: 'no such command' },
  new Date(0),
  new Map([[1, 2]]),
  new Set([1]),
  new Uint8Array(3),
]
/** The values that are tried in place of a field of a valid command or value. */
const REPLACEMENTS: readonly unknown[] = [undefined, null, -1, 12n, 'odd', '', 'k'.repeat(1024), {}, []]

/** Yields `INVALID_COMMANDS`, and then variations of the valid `commands` that are plain objects. */
export function* unexpectedCommands(commands: readonly unknown[]): Generator<unknown> {
  yield* INVALID_COMMANDS
  for (const command of commands.slice(0, MAX_MODIFIED)) {
    if (!isPlain(command)) continue
    for (const field of Object.keys(command).slice(0, MAX_MODIFIED)) {
      const { [field]: _, ...others } = command
      yield others
      for (const value of REPLACEMENTS) yield { ...others, [field]: value }
    }
    yield { ...command, 'a field of a later version': 1 }
  }
}
